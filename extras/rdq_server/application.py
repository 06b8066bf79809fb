"""The ASGI application: its routes, its start and its end."""

import asyncio
import re
import signal
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, aclosing, asynccontextmanager, contextmanager
from functools import partial
from typing import Final

from starlette.middleware.cors import CORSMiddleware
from starlette.routing import Router
from starlette.types import ASGIApp, Receive, Scope, Send

from rdq_server import api, console
from rdq_server.api.calls import PREFIX
from rdq_server.http.middleware import Middleware
from rdq_server.http.service import Service
from rdq_server.settings import Settings

_EXPOSED: Final = ("Link", "Location", "Retry-After", "Rdq-Content-Type", "Rdq-Redacted")


class Application:
    """The server. It lives on one event loop, and cannot be started again after `aclose`."""

    def __init__(self, settings: Settings) -> None:
        if not re.fullmatch(r"(/[\w-]+)*", settings.prefix, re.ASCII):
            raise ValueError("the prefix must be a path like /rdq, without a slash at its end")
        self.service = Service(settings)
        routes = api.routes(self.service)
        if settings.console:
            routes += console.routes(self.service)
        self._router = Router(routes, redirect_slashes=False, lifespan=self._running)
        self._answer = Middleware(self._router, self.service)
        self._api: ASGIApp = self._answer
        if settings.cors_origins:
            self._api = CORSMiddleware(
                self._answer,
                allow_origins=settings.cors_origins,
                allow_methods=["GET", "HEAD", "POST", "DELETE"],
                allow_headers=["*"],
                expose_headers=_EXPOSED,
            )

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request or a lifespan."""
        root = scope.get("root_path", "") + self.service.settings.prefix
        handle: ASGIApp = self._router
        if scope["type"] == "http":
            # CORS is not for the console: a proxy may know a person without any cookie.
            is_api = scope["path"].removeprefix(root).startswith(PREFIX)
            handle = self._api if is_api else self._answer
        await handle({**scope, "app": self, "root_path": root}, receive, send)

    @asynccontextmanager
    async def lifespan(self, _app: object = None) -> AsyncIterator[None]:
        """Start at once and close after the block, as in ``FastAPI(lifespan=rdq.lifespan)``.

        An ASGI server ends a lifespan only after the last request, so it would wait for every long
        poll and event stream. Therefore SIGTERM and SIGINT also call `stop`.
        """
        with _also_at_signals(self.stop):
            async with self._running():
                yield

    @asynccontextmanager
    async def _running(self, _app: object = None) -> AsyncIterator[None]:
        await self.service.start()
        async with aclosing(self):
            yield

    def stop(self) -> None:
        """Begin the shutdown: long polls and event streams end, and ``/readyz`` answers 503."""
        self.service.wakeups.stop()

    async def aclose(self) -> None:
        """End the background work, and close all connections to the database."""
        self._answer.flush_log()
        await self.service.aclose()


@contextmanager
def _also_at_signals(action: Callable[[], None]) -> Iterator[None]:
    """Add an action to the handlers that the ASGI server has installed for its shutdown."""
    loop = asyncio.get_running_loop()

    def handle(theirs: Callable[..., object], *arguments: object) -> None:
        loop.call_soon_threadsafe(action)
        theirs(*arguments)

    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM):
            theirs = signal.getsignal(number)
            if callable(theirs) and threading.current_thread() is threading.main_thread():
                signal.signal(number, partial(handle, theirs))
                stack.callback(signal.signal, number, theirs)
        yield
