"""What happens around every page: who asks, from where, and what the browser may do with it.

A POST is answered with a redirect, also if it is refused, so that Back and a reload send nothing.
"""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.routing import Match, Route
from starlette.types import Receive, Scope, Send

from rdq_admin.operations.filter_keys import LISTS
from rdq_admin.operations.parsing.pairs import conflicts
from rdq_server.api.calls import PREFIX
from rdq_server.console import addresses, forms, rendering, sent
from rdq_server.console.counts import Counts
from rdq_server.console.directory import Directory
from rdq_server.console.page import Again, Handler, Page, Preview, View
from rdq_server.console.pages import sessions
from rdq_server.console.sent import Mistake, Sent
from rdq_server.console.text import clip
from rdq_server.core.errors import Error
from rdq_server.core.memory import MOST_BYTES
from rdq_server.http.problems import Problem, explained
from rdq_server.http.service import Service
from rdq_server.signin import SignIn, check_origin

HEADERS: Final = {
    "content-security-policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self';"
        " connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"
    ),
    "referrer-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}


@dataclass
class Endpoint:
    """A page or an action as an ASGI application. A public one runs without a person."""

    service: Service
    sign_in: SignIn
    counts: Counts
    directory: Directory
    name: str
    handler: Handler
    public: bool = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request."""
        scope["rdq.route"] = self.name
        page = Page(Request(scope, receive), self.service, self.sign_in, self.counts)
        try:
            check_origin(page.request)
            answer = await self._respond(page)
        except Exception as error:
            answer = await rendering.document(page, rendering.failure(explained(error)))
        for name, value in HEADERS.items():
            answer.headers.setdefault(name, value)
        self.sign_in.renew(page.request, answer)
        await answer(scope, receive, send)

    async def _respond(self, page: Page) -> Response:
        try:
            answer = await self._answer(page)
        except Preview as preview:
            return HTMLResponse(rendering.macros(page).same(preview.args), 202)
        except Again as again:
            return await self._give_back(page, again.address or page.here())
        except Error as error:
            return await self._refuse(page, explained(error))
        if page.request.method == "POST" and isinstance(answer, Response):
            page.forget_forms(answer)
        return await rendering.answer(page, self.handler, answer)

    async def _refuse(self, page: Page, problem: Problem) -> Response:
        if page.request.method == "POST":
            # The script's question needs no page, and a form that is signed out must be sent again.
            if "preview" in page.query or problem.status == 401:
                raise problem
            return await self._give_back(page, self.directory.home_of_form(page), problem)
        # The address lacks what the page before it has asked for, such as a tick.
        if problem.field and problem.field not in page.query and not page.sent:
            before = self.directory.open(page, page.back(), public=False)
            if before and before[0].path not in (page.path, "/"):
                return await self._give_back(page, before[0].here(), problem)
        return await rendering.answer(page, self.handler, problem)

    async def _give_back(
        self, page: Page, address: str, refusal: Problem | None = None
    ) -> Response:
        """Lead to the page that shows the form of this request again."""
        method = page.request.method
        if not (found := self.directory.open(page, address)):
            raise refusal or Problem(404, "there is no page at this address")
        home, handler = found
        is_public = self.directory.open(page, address, public=False) is None
        form = Sent(
            method,
            page.here() if method == "POST" and home.path != page.path else page.url(page.path),
            sent.without_secrets((page.form if method == "POST" else page.query).multi_items()),
            Mistake.of(refusal) if refusal else None,
            None if is_public else page.owner(),
        )
        home.own_address = home.here(**{sent.PARAMETER: form.id})
        response: Response = RedirectResponse(home.own_address, 303)
        if cookie := sent.cookie([form, *page.kept_forms], response):
            page.set_cookie(response, sent.COOKIE, cookie, sent.KEEP_SECONDS)
            return response
        # No cookie holds so much. So the page is the answer to the POST, and the script keeps it.
        # Without the script, a browser asks before a reload, which is refused or reviewed again.
        home.kept_forms = [form.stub(), *page.kept_forms]
        home.take_back(form)
        answer: View | Response | Problem
        try:
            if refusal and not (is_public or home.may("viewer")):
                raise refusal  # the visitor may see no page, or the database has not said so
            answer = await handler(home)
        except Error as error:
            answer = explained(error)
        response = await rendering.answer(home, handler, answer)
        cookie = sent.cookie(home.kept_forms, response)
        page.set_cookie(response, sent.COOKIE, cookie, sent.KEEP_SECONDS)
        return response

    async def _answer(self, page: Page) -> View | Response:
        request = page.request
        if not self.public:
            if request.method != "POST" and request.headers.get("accept") == "text/event-stream":
                return await rendering.updates(page, self.handler)
            await self._identify(page)
            if page.person is None:
                return await self._signed_out(page)
        if request.method == "POST":
            page.form = await self._form(page)
        else:
            page.recall()
        _refuse_repeats(page)
        is_plain_visit = request.method == "GET" and page.person and not page.sent
        if is_plain_visit and (address := await addresses.settled(page)):
            return RedirectResponse(address, 303)
        return await self.handler(page)

    async def _identify(self, page: Page) -> None:
        try:
            page.person = await self.sign_in.who(page.request)
            if page.person:
                await page.begin()
        except Error:
            with suppress(Problem):  # the page that explains the problem gives typed text back
                page.form = await self._form(page)
            page.recall()
            raise

    async def _signed_out(self, page: Page) -> View | Response:
        if page.request.method != "POST":
            return RedirectResponse(page.url("/sign-in", next=page.here()), 303)
        with suppress(Problem):  # a form that cannot be kept is still in the browser
            page.form = await self._form(page)
            sessions.keep(page)
        raise Problem(401, "nothing was changed")

    async def _form(self, page: Page) -> QueryParams:
        request, limit = (
            page.request,
            MOST_BYTES if page.may("operator") else sessions.most_bytes(page),
        )
        body = await self.service.bodies.read(request.scope, request.receive, limit, page.person)
        return QueryParams(await rendering.aside(lambda: forms.fields(body)))


def _refuse_repeats(page: Page) -> None:
    """`Page.get` takes one value of the form or the query, and would ignore the others."""
    given = [*page.form.multi_items(), *page.query.multi_items()]
    for name in conflicts(pair for pair in given if pair[0] not in (*LISTS, "keep")):
        raise Problem(
            400, f'"{clip(name, 30)}" is repeated with another value', "Give it only once."
        )


class Unknown(Route):
    """Takes every address outside the API that a browser asks for."""

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        """Leave other clients to the API's own answer."""
        match, found = super().matches(scope)
        wants_page = b"text/html" in dict(scope["headers"]).get(b"accept", b"")
        if wants_page and found and not f"/{found['path_params']['path']}".startswith(PREFIX):
            return match, found
        return Match.NONE, {}

    @staticmethod
    async def page(_: Page) -> View:
        """Say that there is no such page."""
        raise Problem(404, "there is no page at this address")
