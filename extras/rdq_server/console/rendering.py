"""Turns a view into an answer: a whole page, its frame first, or a stream of its updates."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final
from urllib.parse import unquote

import msgspec
from starlette.datastructures import QueryParams
from starlette.responses import HTMLResponse, Response

from rdq_server.console.assets import TEMPLATES
from rdq_server.console.page import MESSAGE_COOKIE, Handler, Page, View
from rdq_server.console.refill import Form
from rdq_server.console.sent import Mistake, Sent, without_secrets
from rdq_server.core.database import Row
from rdq_server.core.errors import Error
from rdq_server.http.problems import Problem, explained
from rdq_server.http.streams import EVENTS, Chunks, Stream

# The browser then connects again, with its newest cookies, and through the proxy's own check.
STREAM_SECONDS: Final = 60
_THREAD: Final = ThreadPoolExecutor(1, "rdq-console")
_STALE: Final = {
    "57014": "too slow",
    401: "signed out",
    403: "no rights",
    429: "too many tabs",
    503: "database away",
}
_TITLES: Final = {
    "57014": "That is too much at once",
    "read_only": "This console is read-only",
    "not_ready": "The server is not ready",
    "RD010": "Somebody else is working on this",
    401: "You are signed out",
    403: "You may not do this",
    404: "Not found",
    409: "Things have changed",
    500: "The server has failed",
    503: "The database is away",
}


async def aside[Value](work: Callable[[], Value]) -> Value:
    """Work on text outside of the event loop, which also serves claims. It can take seconds."""
    return await asyncio.wrap_future(_THREAD.submit(work))


def failure(problem: Problem) -> View:
    """Return the page that explains a problem."""
    title = _TITLES.get(problem.code) or _TITLES.get(problem.status, "That did not work")
    return View("problem.html", title, http_status=problem.status, problem=problem)


def macros(page: Page) -> Any:
    """Return the macros of ui.html."""
    return TEMPLATES.get_template("ui.html").make_module({"page": page})


async def answer(page: Page, handler: Handler, result: View | Response | Problem) -> Response:
    """Answer with what a handler has returned or raised."""
    if isinstance(result, Problem):
        page, result = await _despite(result, page, handler)
    return await document(page, result, handler) if isinstance(result, View) else result


async def document(page: Page, view: View, handler: Handler | None = None) -> Response:
    """Answer with a page. A problem in its slow part comes too late to change the status."""
    status = view.http_status
    if status == 200 and page.mistake:
        status = page.mistake.status
    message, _, warn = page.cookie(MESSAGE_COOKIE).partition(":")
    values = {"page": page, "view": view, "message": unquote(message), "warn": warn}
    frame = TEMPLATES.get_template("base.html").render(values)
    head, foot = frame.split("<!-- content -->")

    async def rest() -> Chunks:
        try:
            content = await _filled(page, view)
        except Exception as error:
            content = await _filled(*await _despite(explained(error), page, handler))
        yield (content + foot).encode()

    response: Response
    if view.later:
        response = Stream(head.encode(), rest(), "text/html", lambda _: b"", {})
        response.status_code = status
    else:
        response = HTMLResponse(head + await _filled(page, view) + foot, status)
    if message:
        page.set_cookie(response, MESSAGE_COOKIE, "", 0)
    return response


async def updates(page: Page, handler: Handler) -> Response:
    """Send the content of a page again and again, as server-sent events.

    The clock sets the pace. Notifications would tell, by their timing, of other people's queues.
    """

    async def events() -> Chunks:
        stopping, ends_at = page.service.wakeups.stopping, time.monotonic() + STREAM_SECONDS
        while (began := time.monotonic()) < ends_at and not stopping.is_set():
            page.person = await page.sign_in.who(page.request)
            await page.begin()
            view = await handler(page)
            if not (isinstance(view, View) and view.live):
                yield _event("end", "")
                return
            event, pause = _event("page", await _content(page, view)), view.live
            pause = max(pause, min(3 * (time.monotonic() - began), 15))  # spares a slow database
            yield event
            with suppress(TimeoutError):
                await asyncio.wait_for(stopping.wait(), pause)
            yield b""  # lets the answer notice that its client has gone
        yield _event("again", "")

    try:
        person = await page.sign_in.who(page.request)
        return await page.service.streams.answer(person, events(), EVENTS, _stale)
    except Error as error:
        return Response(_stale(explained(error)), media_type=EVENTS)


def _stale(problem: Problem) -> bytes:
    return _event("stale", _STALE.get(problem.code) or _STALE.get(problem.status, "reload"))


def _event(name: str, text: str) -> bytes:
    return b"event: %b\ndata: %b\n\n" % (name.encode(), msgspec.json.encode(text))


async def _despite(problem: Problem, page: Page, handler: Handler | None) -> tuple[Page, View]:
    """Return the page with the form that has a mistake, or else one that explains the problem.

    The handler cannot work with the wrong value. So it runs without that, or else without any.
    """
    given = page.form if page.sent and problem.field not in page.query else page.query
    if not handler or not (
        problem.field in given or (given is page.form and given and problem.status < 500)
    ):
        return page, failure(problem)
    others = QueryParams([pair for pair in given.multi_items() if pair[0] != problem.field])
    for values in (others, QueryParams()) if others else (others,):
        other = page.with_scope(page.request.scope)
        other.own_address = page.own_address
        if page.sent and given is page.form:
            mistake = page.sent.mistake or Mistake.of(problem)
            other.form, other.sent = values, msgspec.structs.replace(page.sent, mistake=mistake)
        else:
            other.query = values
        with suppress(Error):
            if isinstance(view := await handler(other), View):
                view.values |= await view.later() if view.later else {}
                view.later = None
                if other.sent:
                    return other, view
                typed = without_secrets(given.multi_items())
                sent = Sent("GET", page.url(page.path), typed, Mistake.of(problem))
                form = await aside(partial(Form.find, await _content(other, view), sent))
                if form and form.has_the_field:
                    shown: Row = {"form": form.alone(), "http_status": problem.status}
                    return page, View("refused.html", view.title, **shown)
                break
    return page, failure(problem)


async def _filled(page: Page, view: View) -> str:
    """Return the content of a page, with the form that was sent, or with what is left of it."""
    html, sent = await _content(page, view), page.sent

    def fill(sent: Sent) -> str:
        if form := Form.find(html, sent):
            return form.in_its_page()
        problem, mistake = view.values.get("problem"), sent.mistake
        if problem and mistake and problem.detail == mistake.detail:
            mistake = None
        elif not (problem or mistake):
            return html
        above = TEMPLATES.get_template("formless.html")
        return above.render(sent=sent, mistake=mistake, is_beside=False) + html

    return await aside(partial(fill, sent)) if sent else html


async def _content(page: Page, view: View) -> str:
    values = {"title": view.title, **view.values, **(await view.later() if view.later else {})}
    template = TEMPLATES.get_template("content.html")
    return await aside(lambda: template.render(values, page=page, view=view, ui=macros(page)))
