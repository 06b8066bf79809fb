"""What all requests of one server share, and the work that runs beside them."""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from prometheus_client import CollectorRegistry, Gauge, ProcessCollector

from rdq_server.core import errors
from rdq_server.core.database import Database, Token
from rdq_server.core.group_commit import GroupCommit
from rdq_server.core.memory import Memory
from rdq_server.core.streams import OpenStreams
from rdq_server.core.upkeep import keep_counts, keep_up
from rdq_server.core.wakeups import Wakeups
from rdq_server.core.workers import Recent, Workers
from rdq_server.settings import Settings


class Runtime:
    """The parts of a server. It lives on one event loop, and cannot start again after `aclose`."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.database = Database(settings)
        self.wakeups = Wakeups()
        self.group_commit = GroupCommit()
        self.memory = Memory()
        self.open_streams = OpenStreams()
        self.roles: Recent[Token, str] = Recent()  # the role of a token never changes
        self.registry = CollectorRegistry()
        """Everybody can read the metrics, so no label may come from a request or the database."""
        self.workers = Workers(settings, self.registry)
        # A read-only server must still be able to record that somebody has signed out.
        self.sign_outs = self.database
        if settings.read_only:
            self.sign_outs = Database(replace(settings, read_only=False, pool_size=1))
        self._pools = {self.database.pool, self.workers.database.pool, self.sign_outs.pool}
        self.other_works: list[Callable[[], Awaitable[None]]] = []
        """Further background work, which the parts of a server add before `start`."""
        self._background: list[asyncio.Task[None]] = []

        def pools(figure: str) -> Callable[[], int]:
            return lambda: sum(pool.get_stats()[figure] for pool in self._pools)

        ProcessCollector(registry=self.registry)
        self.gauge("pool_connections", "Connections in the pools.", pools("pool_size"))
        self.gauge("pool_idle", "Connections that are free.", pools("pool_available"))
        self.gauge("pool_waiting", "Requests without a connection.", pools("requests_waiting"))
        self.gauge("waiting_claims", "Long polls that wait for a task.", self.workers.waiting.total)
        self.gauge(
            "listening", "1 with notifications, 0 if only polling.", lambda: self.wakeups.listening
        )

    def gauge(self, name: str, meaning: str, read: Callable[[], float]) -> None:
        """Add a metric that is read at each scrape."""
        Gauge(f"rdq_server_{name}", meaning, registry=self.registry).set_function(read)

    async def start(self) -> None:
        """Open the pools and begin the background work, unless that has been done."""
        if self._background:
            return
        for pool in self._pools:
            await pool.open()
        ticks = self.settings.upkeep and not self.settings.read_only
        works: list[Callable[[], Awaitable[None]]] = [
            partial(self.wakeups.run, self.database.connector),
            partial(keep_up, self.database, ticks),
            *([partial(keep_counts, self.database)] if ticks else []),
            *self.other_works,
        ]
        # A mounted server has no block that could own these tasks; aclose waits for them.
        self._background = self._background or [
            asyncio.create_task(_insist(work), context=contextvars.Context()) for work in works
        ]

    async def aclose(self) -> None:
        """End all waits and the background work, and close all connections to the database."""
        self.wakeups.stop()
        # Again and again, because psycopg's pool can swallow a cancellation.
        while running := [task for task in self._background if task.cancel()]:
            await asyncio.wait(running, timeout=1)
        for pool in self._pools:
            await pool.close(timeout=1)


async def _insist(work: Callable[[], Awaitable[None]]) -> None:
    while True:
        try:
            return await work()
        except Exception as error:
            cause = error.exceptions[0] if isinstance(error, ExceptionGroup) else error
            errors.log_failure("the background work failed", cause)
            await asyncio.sleep(5)
