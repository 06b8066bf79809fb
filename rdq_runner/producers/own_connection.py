"""The connection that rdq keeps for a producer that has given it a connection string.

In an outage every request fails at once, and each may hold a connection of the application's pool.
So a failed call cannot count on that pool, and it cannot open a connection each without filling the
server. The submits of a process take turns on one connection instead.

A submit may wait for a lock, even for one of a caller that waits for its turn. And one connection
may be too slow for a burst. So while callers wait, another is opened each second. Only one is kept.

No statement is sent twice here. The kept connection is checked before each, and replaced if the
server has restarted, or is no longer the primary.
"""

import asyncio
import atexit
import math
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from typing import Any, Final

import psycopg
from psycopg.pq import TransactionStatus

from rdq_runner.database import conninfo
from rdq_runner.database.connector import Connector
from rdq_runner.database.sessions import CHECK_SECONDS, CONNECT_SECONDS, LEAST_CONNECT_SECONDS
from rdq_runner.database.timers import Timer, Timers
from rdq_runner.database.watchdog import PATIENCE_SECONDS, Connection, Watch
from rdq_runner.producers.libraries import without_password
from rdq_runner.producers.outages import FailedCall

STUCK_SECONDS: Final = 1.0
IDLE_SECONDS: Final = 60.0
MOST_CONNECTIONS: Final = 8
_DEFAULTS: Final = {"connect_timeout": CONNECT_SECONDS, "fallback_application_name": "rdq-producer"}


class _Process:
    """What the connections of one process share. It starts no thread until one is used."""

    def __init__(self) -> None:
        self.id = os.getpid()
        self.connections: dict[str, OwnConnection] = {}
        self.timers = Timers("rdq-watchdog")


# By process id, so that a fork neither uses nor closes the sockets and locks of its parent.
_processes: Final[dict[int, _Process]] = {}


class OwnConnection:
    """The way to one database, for all threads and event loops of a process."""

    def __init__(self, dsn: str, process: _Process) -> None:
        self._dsn = dsn
        self._connector = Connector(lambda: conninfo.current(self._dsn), _DEFAULTS)
        self._process = process
        self._changed = threading.Condition()
        self._idle: tuple[Connection, Timer] | None = None
        self._threads = _new_threads()
        self._lent = 0
        self._opened_at = self._committed_at = float("-inf")

    @classmethod
    def to(cls, dsn: str) -> "OwnConnection":
        """Return that of this process, without connecting.

        :raises psycopg.ProgrammingError: `dsn` is malformed.
        """
        process = _processes.get(os.getpid()) or _processes.setdefault(os.getpid(), _Process())
        known, key = process.connections, without_password(str(dsn))
        own = known.get(key) or known.setdefault(key, cls(dsn, process))
        own._dsn = dsn
        return own

    def commit[R](self, work: Callable[[Connection], R], call: FailedCall | None = None) -> R:
        """Call `work` in a transaction of its own. A failed call limits the wait for that."""
        return self._commit(work, call, time.monotonic())

    async def commit_async[R](
        self, work: Callable[[Connection], R], call: FailedCall | None = None
    ) -> R:
        """Do the same as `commit` in a thread, which goes on if the caller is cancelled."""
        done = self._threads.submit(self._commit, work, call, time.monotonic())
        return await asyncio.shield(asyncio.wrap_future(done))

    def close(self) -> None:
        """Close the connection, unless it is in use."""
        if self._process.id != os.getpid():  # under gevent, a timer survives a fork
            return
        with self._changed:
            if connection := self._take_idle():
                connection.close()
                self._threads = _new_threads()  # those of the old one end when it is collected

    def _commit[R](
        self, work: Callable[[Connection], R], call: FailedCall | None, asked_at: float
    ) -> R:
        def seconds_left() -> float:
            waited = time.monotonic() - max(asked_at, self._committed_at)
            return max(patience - waited, LEAST_CONNECT_SECONDS) if call else math.inf

        patience = max(call.seconds_left, LEAST_CONNECT_SECONDS) if call else PATIENCE_SECONDS
        timers = self._process.timers
        timers.start()
        while True:
            connection = self._await_turn(asked_at, patience)
            try:
                if connection := self._checked(connection) or self._connect(seconds_left()):
                    # A pooler that has lost its server accepts a connection, and holds up "begin".
                    connection.watch = Watch(timers, min(seconds_left(), PATIENCE_SECONDS))
                    with connection.transaction():
                        connection.watch = Watch(timers, PATIENCE_SECONDS)
                        result = work(connection)
                    self._committed_at = time.monotonic()
                    return result
            finally:
                self._end_turn(connection)

    def _await_turn(self, asked_at: float, patience: float) -> Connection | None:
        """Return the kept connection, or None if the caller may open one."""
        with self._changed:
            while (now := time.monotonic()) < max(asked_at, self._committed_at) + patience:
                is_stuck = now >= max(asked_at, self._opened_at) + STUCK_SECONDS
                if self._idle or not self._lent or (is_stuck and self._lent < MOST_CONNECTIONS):
                    self._lent += 1
                    self._opened_at = self._opened_at if self._idle else now
                    return self._take_idle()
                self._changed.wait(STUCK_SECONDS)
        raise psycopg.OperationalError(
            f"nothing was submitted: for {patience:.3g} s, rdq's connection was busy with"
            " other submits that wait for the database"
        )

    def _end_turn(self, connection: Connection | None) -> None:
        with self._changed:
            self._lent -= 1
            if connection and self._idle:
                connection.close()
            elif connection:
                self._idle = connection, self._process.timers.after(IDLE_SECONDS, self.close)
            self._changed.notify()

    def _take_idle(self) -> Connection | None:
        if not self._idle:
            return None
        (connection, closing), self._idle = self._idle, None
        self._process.timers.cancel(closing)
        return connection

    def _checked(self, connection: Connection | None) -> Connection | None:
        """Return the connection if it can still commit; otherwise close it."""
        if connection:
            connection.watch = Watch(self._process.timers, CHECK_SECONDS)
            with suppress(psycopg.Error):
                can_write = connection.execute("show transaction_read_only").fetchone() == ("off",)
                # In a transaction that an interrupt has left open, ours would be only a savepoint.
                if can_write and connection.info.transaction_status is TransactionStatus.IDLE:
                    return connection
            connection.close()
        return None

    def _connect(self, seconds: float) -> Connection | None:
        """Return a new connection, or None if the caller should wait for that of another."""
        try:
            with self._connector.connecting():
                parameters = self._connector.parameters()
                # A timeout from the connection string is a text, and stays.
                if seconds < CONNECT_SECONDS == parameters["connect_timeout"]:
                    parameters["connect_timeout"] = math.ceil(seconds)
                connection = Connection.connect(**parameters)
        except psycopg.OperationalError as error:
            if seconds < math.inf and isinstance(error, psycopg.errors.ConnectionTimeout):
                raise  # a failed call tries again by itself, and tells the others of the outage
            if self._lent > 1 or self._idle:  # the server may only be full
                return None
            raise
        connection.isolation_level = conninfo.ISOLATION
        return connection


class LastingExecutor(ThreadPoolExecutor):
    """Executors end with the main thread, but its process may not. This one then calls directly."""

    def submit[R](self, function: Callable[..., R], /, *args: Any, **kwargs: Any) -> Future[R]:
        """Return the future of a call."""
        try:
            return super().submit(function, *args, **kwargs)
        except RuntimeError as error:
            if "cannot schedule" not in str(error):
                raise
        done: Future[R] = Future()
        done.set_result(function(*args, **kwargs))
        return done


def _new_threads() -> ThreadPoolExecutor:
    # Not the loop's own executor, whose threads may all be waiting for the partner. Each database
    # has one, so that a database that hangs does not hold up the others.
    return LastingExecutor(MOST_CONNECTIONS, "rdq-submit")


@atexit.register
def _close_all() -> None:
    if process := _processes.get(os.getpid()):
        for connection in [*process.connections.values()]:
            connection.close()
