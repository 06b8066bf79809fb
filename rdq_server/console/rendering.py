"""Turns a view into an answer: a whole page, its frame first, or a stream of its updates."""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote

import msgspec
from starlette.responses import HTMLResponse, Response, StreamingResponse

from rdq_server.console.assets import TEMPLATES
from rdq_server.console.page import MESSAGE_COOKIE, Handler, Page, View
from rdq_server.problems import Problem, explained

# The browser then connects again, with its newest cookies, and through the proxy's own check.
STREAM_SECONDS: Final = 60
_UNBUFFERED: Final = {"x-accel-buffering": "no"}
_STALE: Final = {"57014": "too slow", 401: "signed out", 403: "no rights", 503: "database away"}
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


def failure(problem: Problem) -> View:
    """Return the page that explains a problem."""
    title = _TITLES.get(problem.code) or _TITLES.get(problem.status, "That did not work")
    return View("problem.html", title, http_status=problem.status, problem=problem)


def macros(page: Page) -> Any:
    """Return the macros of ui.html."""
    return TEMPLATES.get_template("ui.html").make_module({"page": page})


async def document(page: Page, view: View) -> Response:
    """Answer with a page. A problem in its slow part comes too late to change the status."""
    message = unquote(page.request.cookies.get(MESSAGE_COOKIE, ""))
    frame = TEMPLATES.get_template("base.html").render(page=page, view=view, message=message)
    head, foot = frame.split("<!-- content -->")

    async def parts() -> AsyncIterator[str]:
        yield head
        try:
            yield await _content(page, view) + foot
        except Exception as error:
            yield await _content(page, failure(explained(error))) + foot

    response: Response
    if view.later:
        response = StreamingResponse(parts(), view.http_status, _UNBUFFERED, "text/html")
    else:
        response = HTMLResponse(head + await _content(page, view) + foot, view.http_status)
    if message:
        page.set_cookie(response, MESSAGE_COOKIE, "", 0)
    return response


def updates(page: Page, handler: Handler) -> Response:
    """Send the content of a page again and again, as server-sent events.

    The clock sets the pace. Notifications would tell, by their timing, of other people's queues.
    """

    async def events() -> AsyncIterator[bytes]:
        stopping, ends_at = page.service.hub.stopping, time.monotonic() + STREAM_SECONDS
        while (began := time.monotonic()) < ends_at and not stopping.is_set():
            try:
                page.person = await page.sign_in.who(page.request)
                await page.begin()
                view = await handler(page)
                if not (isinstance(view, View) and view.live):
                    yield _event("end", "")
                    return
                event, pause = _event("page", await _content(page, view)), view.live
            except Problem as problem:
                yield _event(
                    "stale", _STALE.get(problem.code) or _STALE.get(problem.status, "reload")
                )
                return
            pause = max(pause, min(3 * (time.monotonic() - began), 15))  # spares a slow database
            yield event
            with suppress(TimeoutError):
                await asyncio.wait_for(stopping.wait(), pause)
        yield _event("again", "")

    return StreamingResponse(events(), 200, _UNBUFFERED, "text/event-stream")


def _event(name: str, text: str) -> bytes:
    return b"event: %b\ndata: %b\n\n" % (name.encode(), msgspec.json.encode(text))


async def _content(page: Page, view: View) -> str:
    values = {"title": view.title, **view.values, **(await view.later() if view.later else {})}
    return TEMPLATES.get_template("content.html").render(
        values, page=page, view=view, ui=macros(page)
    )
