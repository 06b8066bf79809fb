"""Takes the checkpoints of running handlers to the database.

A call is one statement in autocommit, on a small pool of sessions that nothing else uses. So it
delays no heartbeat, claim or report. A session connects only when all others are busy, and an
attempt uses one at a time, so a task that somebody has locked holds up no other.

Each call can be repeated, and the claim token fences it. So it waits through an outage: a handler
that failed instead would repeat the item that it has just done.
"""

import asyncio
import logging
import os
import threading
import time
import weakref
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Final

import psycopg

from rdq_runner.database.configuration_errors import remedy
from rdq_runner.database.functions import SavedValueCall
from rdq_runner.database.rows import Claim
from rdq_runner.database.sessions import Database, Session, is_outage
from rdq_runner.tasks.outcomes import Cancelled, CheckpointRefused, Transient
from rdq_runner.tasks.saved_values import BAD_VALUE, LOST_CLAIM, Store, refuse_fork
from rdq_runner.tasks.shortages import DatabaseUnavailable
from rdq_runner.tasks.task import Cancellation
from rdq_runner.text.logs import LogThrottle, log

MOST_SESSIONS: Final = 8


class SessionPool:
    """The sessions on which the handlers of one runner save. Safe for threads."""

    def __init__(self, database: Database) -> None:
        self.pid = os.getpid()
        self.threads = ThreadPoolExecutor(MOST_SESSIONS, "rdq-checkpoint")
        """For coroutines, which may be using all threads of their loop's own executor."""
        self._database = database
        self._idle = database.pools.new(Session.close)
        self._free = threading.Semaphore(MOST_SESSIONS)
        self.stopped = threading.Event()
        self._log_throttle = LogThrottle()

    def call(
        self, function: SavedValueCall, claim: Claim, arguments: Sequence[str | None]
    ) -> str | None:
        """Call a function, and try again while the database is unavailable or the task is locked.

        :raises psycopg.Error: waiting would not help.
        :raises Cancelled: it has not helped, or the runner has stopped.
        """
        until = time.monotonic() + self._database.tuning.checkpoint_seconds
        failures, pause = 0, 0.0
        while not self.stopped.wait(pause):
            try:
                with self._session() as session:
                    return _call_or_reconnect(session, function, claim, arguments)
            except psycopg.Error as error:
                if not is_outage(error):
                    raise
                failures += 1
                pause = self._database.pause(failures)
                reason = ". ".join(filter(None, (str(error).partition("\n")[0], remedy(error))))
            if time.monotonic() >= until:
                raise DatabaseUnavailable(f"rdq.{function} did not get through: {reason}")
            if self._log_throttle.allows(function):
                fields = {"task": claim.task_id, "function": function, "reason": reason}
                log(logging.WARNING, "handler waits for the database", **fields)
        raise Cancelled("the runner has stopped")

    def stop(self) -> None:
        """End the waits, and close each session as soon as it is idle."""
        self.stopped.set()
        self._idle.stop()
        self.threads.shutdown(wait=False)

    @contextmanager
    def _session(self) -> Iterator[Session]:
        """Lend a session, and prefer a connected one: the server may admit no more."""
        with self._free:
            if self.stopped.is_set():  # no watchdog would limit the call
                raise Cancelled("the runner has stopped")
            session = self._idle.take() or Session(self._database, "checkpoints", quiet=True)
            try:
                yield session
            except BaseException as error:
                if not isinstance(error, psycopg.Error):
                    session.close()  # as after gevent's Timeout, an answer may be outstanding
                raise
            finally:
                if session.is_connected:
                    self._idle.put(session)


class DatabaseStore(Store):
    """The store of a claimed task. It has no `Lease`, since that cycle would keep the payload."""

    def __init__(self, pool: SessionPool, claim: Claim, cancellation: Cancellation) -> None:
        self._pool = pool
        self._claim = claim
        self._cancellation = weakref.ref(cancellation)  # which holds this store
        self._lock = threading.Lock()

    def call(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Make the call in this thread."""
        refuse_fork(self._pool.pid)
        try:
            with self._lock:
                return self._pool.call(function, self._claim, arguments)
        except psycopg.Error as error:
            if error.sqlstate == LOST_CLAIM and (cancellation := self._cancellation()):
                cancellation.set()
            refusal = _for_handler(function, error)
        raise refusal  # without the error as its context, which may quote the value

    async def call_async(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Make the call in another thread, after those that this attempt has begun earlier."""
        refuse_fork(self._pool.pid)
        async with self._turn():
            if self._pool.stopped.is_set():
                raise Cancelled("the runner has stopped")
            return await asyncio.wrap_future(
                self._pool.threads.submit(self.call, function, *arguments)
            )


def _call_or_reconnect(
    session: Session, function: SavedValueCall, claim: Claim, arguments: Sequence[str | None]
) -> str | None:
    """Call a function, and again at once if the connection may have broken while it was idle."""
    was_connected = session.is_connected
    try:
        with session.functions() as rdq:
            return rdq.saved_value(function, claim, arguments)
    except psycopg.Error:
        if session.is_connected or not was_connected:
            raise
    return _call_or_reconnect(session, function, claim, arguments)


def _for_handler(function: SavedValueCall, error: psycopg.Error) -> Exception:
    """Return the exception that a handler gets if the database refuses a call."""
    if error.sqlstate == LOST_CLAIM:
        return Cancelled("this attempt no longer holds the task")
    if isinstance(error, psycopg.DataError):  # such as a character that its encoding lacks
        return CheckpointRefused(f"the database cannot store the value: {type(error).__name__}")
    kind = CheckpointRefused if error.sqlstate in BAD_VALUE else Transient
    return kind(". ".join(filter(None, (error.diag.message_primary, error.diag.message_hint))))
