"""Signing in and out. Only these pages are served to anybody.

A form that arrives without a session travels through them in the hidden field `kept`. It is never
run from here: the person sees it again, and sends it to its own address with another click.
"""

import base64
from typing import Final, NoReturn

import msgspec
from starlette.datastructures import QueryParams
from starlette.responses import RedirectResponse, Response

from rdq_server.console.page import Again, Page, Routes, View
from rdq_server.console.sent import without_secrets
from rdq_server.core.errors import Error
from rdq_server.core.memory import SMALL_BYTES
from rdq_server.http.problems import Problem, explained
from rdq_server.signin import origins

MOST_KEPT_BYTES: Final = 2 * 2**20


def most_bytes(page: Page) -> int:
    """Limit the form of somebody who is signed out. Only a former session allows a large one."""
    return MOST_KEPT_BYTES if page.sign_in.cookie.read(page.request) else SMALL_BYTES


def keep(page: Page) -> NoReturn:
    """Ask the sender of a form to sign in. Raise a 413 if the form could not come back."""
    fields = without_secrets(page.form.multi_items())
    kept = base64.urlsafe_b64encode(msgspec.json.encode(fields)).decode()
    if len(kept) > most_bytes(page) - SMALL_BYTES // 2:
        raise Problem(413, "the form is too large to be kept")
    page.form = QueryParams(kept=kept, next=page.here())
    raise Again(page.url("/sign-in"))


async def ask(page: Page) -> View | Response:
    """Show the ways to sign in. Somebody who is signed in goes on to the page they wanted."""
    if not page.mistake and (person := page.person or await page.sign_in.who(page.request)):
        if not (page.form.get("kept") or page.own_address):
            return RedirectResponse(_next(page), 303)
        page.person = person
        # The script puts the page of a large form back.
        return _confirmation(page) if page.form.get("kept") else _form(page)
    if "check" in page.query:
        hint = "Allow cookies for this site. Safari needs HTTPS for that, even on localhost."
        return _refusal(page, Problem(403, "your browser did not keep the cookie", hint))
    is_first_sight = page.form.get("kept") and not page.mistake
    return _form(page, 401 if is_first_sight else 200)


async def sign_in(page: Page) -> Response:
    """Check a password, or whether the person has signed in in another tab."""
    if "resume" in page.form:
        page.person = await page.sign_in.who(page.request)
    elif origins.can_keep_cookies(page.request):
        name, password = page.form.get("name", ""), page.form.get("password", "")
        page.person = await page.sign_in.with_password(page.request, name, password)
    if page.person is None:
        raise Problem(403, "you are not signed in yet")
    # The name of a refused sign-in may be a password that was typed into the wrong field.
    page.kept_forms = [form for form in page.kept_forms if form.owner]
    if page.form.get("kept"):
        raise Again
    return RedirectResponse(page.url("/sign-in", next=_next(page), check=1), 303)


async def to_provider(page: Page) -> View | Response:
    """Send the person to the identity provider."""
    if not (page.sign_in.provider and origins.can_keep_cookies(page.request)):
        return _form(page, 404)
    way_back = origins.own_origin(page.request) + page.url("/sign-in/callback")
    try:
        return await page.sign_in.provider.begin(way_back, _next(page))
    except Error as error:
        return _refusal(page, error)


async def from_provider(page: Page) -> View | Response:
    """Take the answer of the identity provider."""
    if not (provider := page.sign_in.provider):
        return _form(page, 404)
    try:
        person, wanted = await provider.finish(page.request)
        await page.sign_in.begin(page.request, "oidc", person)
    except Error as error:
        return _refusal(page, error)
    response = RedirectResponse(wanted, 303)
    provider.cookie.delete(response)
    return response


async def sign_out(page: Page) -> Response:
    """End the session. The browser forgets its cookie even if the database cannot be told."""
    message = "You are signed out."
    if not (is_recorded := await page.sign_in.end(page.request)):
        message += " The database could not record that, so a copy of your cookie may still work."
    page.kept_forms = []
    response = page.done(message, page.url("/sign-in"), warn=not is_recorded)
    page.sign_in.cookie.delete(response)
    return response


def _next(page: Page) -> str:
    return origins.inside(page.request, page.get("next") or "")


def _form(page: Page, status: int = 200, problem: Problem | None = None) -> View:
    return View(
        "sign_in.html",
        "Sign in",
        http_status=status,
        problem=problem,
        # Never from the query, or a link could put a form into somebody's hands.
        carried={"next": _next(page), "kept": page.form.get("kept")},
        is_secure=origins.can_keep_cookies(page.request),
    )


def _refusal(page: Page, error: Error) -> View:
    problem = explained(error)
    return _form(page, problem.status, problem)


def _confirmation(page: Page) -> View:
    try:
        text = base64.urlsafe_b64decode(page.form["kept"])
        fields = msgspec.json.decode(text, type=list[tuple[str, str]])
    except ValueError, msgspec.DecodeError:
        raise Problem(400, "the form cannot be read") from None
    return View("send_again.html", "Send your form again?", fields=fields, action=_next(page))


ROUTES: Routes = {
    "GET /sign-in": ask,
    "POST /sign-in": sign_in,
    "GET /sign-in/oidc": to_provider,
    "GET /sign-in/callback": from_provider,
    "POST /sign-out": sign_out,
}
