"""Turns a view into an answer: a whole page, its frame first, or a stream of its updates."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote

import msgspec
from starlette.responses import HTMLResponse, Response

from rdq_server.console.assets import TEMPLATES
from rdq_server.console.page import MESSAGE_COOKIE, Handler, Page, View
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


async def document(page: Page, view: View) -> Response:
    """Answer with a page. A problem in its slow part comes too late to change the status."""
    message, _, warn = page.request.cookies.get(MESSAGE_COOKIE, "").partition(":")
    values = {"page": page, "view": view, "message": unquote(message), "warn": warn}
    frame = TEMPLATES.get_template("base.html").render(values)
    head, foot = frame.split("<!-- content -->")

    async def rest() -> Chunks:
        try:
            content = await _content(page, view)
        except Exception as error:
            content = await _content(page, failure(explained(error)))
        yield (content + foot).encode()

    response: Response
    if view.later:
        response = Stream(head.encode(), rest(), "text/html", lambda _: b"", {})
    else:
        response = HTMLResponse(head + await _content(page, view) + foot, view.http_status)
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


async def _content(page: Page, view: View) -> str:
    values = {"title": view.title, **view.values, **(await view.later() if view.later else {})}
    template = TEMPLATES.get_template("content.html")
    return await aside(lambda: template.render(values, page=page, view=view, ui=macros(page)))
