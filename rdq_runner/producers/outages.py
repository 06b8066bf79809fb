"""Lets a failed call wait for a database that is down or read-only.

A call often fails because its own write did, so the database is away just when rdq needs it.

- The patience is counted once for each database, from its first refusal. When it is used up, each
  call tries once. It renews after a commit, or after a minute without a refusal.
- Calls that wait take turns to try again, so the server sees the same load from ten or a thousand.
  They hold no connection in between, and a coroutine holds no thread. One commit releases them all.
- Where tries hang, only a few are under way. The other calls wait for what those find out.

The statement must be safe to repeat, because the answer to a commit may be lost.
"""

import asyncio
import logging
import math
import os
import random
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Final

import psycopg

from rdq_runner.producers.libraries import database_of, getter_key
from rdq_runner.producers.outage_errors import is_outage, is_pool_timeout
from rdq_runner.text.logs import LogThrottle, log
from rdq_runner.tuning import DEFAULTS

PATIENCE_SECONDS: Final = DEFAULTS.answer_seconds
RENEWAL_SECONDS: Final = 60.0
PAUSE_SECONDS: Final = 0.2
"""The least time between two repeated tries on one database."""
HUNG_SECONDS: Final = 1.0
"""In an outage, a try that takes longer than this counts as hanging."""
_CROWD: Final = 500
"""If more calls than this wait in the background, each pauses longer, to spare the event loop."""


@dataclass
class _Database:
    """What this process has seen of a database since its last commit there."""

    tries: dict["FailedCall", float] = field(default_factory=dict)
    """When each try that is under way began, oldest first."""
    away_since: float = math.inf
    refused_at: float = -math.inf
    repeated_at: float = -math.inf
    was_refusal_slow: bool = False
    has_committed: bool = False

    def outage_began(self, now: float, longest_try: float) -> float:
        """Return when the outage began; infinity if there is none."""
        if now - self.refused_at >= RENEWAL_SECONDS:
            self.away_since = math.inf
        # A driver without a timeout may hang for minutes before it reports a refusal.
        oldest = next(iter(self.tries.values()), now)
        return min(self.away_since, oldest if now - oldest > longest_try else math.inf)

    def admits(self, now: float, is_repeat: bool) -> bool:
        """Whether another try may begin during an outage."""
        if is_repeat and now < self.repeated_at + PAUSE_SECONDS:
            return False
        if not self.tries:
            return True
        oldest, newest = next(iter(self.tries.values())), next(reversed(self.tries.values()))
        if not self.was_refusal_slow and now - oldest < HUNG_SECONDS:
            return True
        # A try may hang on although the database is back, so others follow at growing intervals.
        return now - newest >= HUNG_SECONDS * math.sqrt(len(self.tries))


@dataclass
class _Process:
    lock: threading.Lock = field(default_factory=threading.Lock)
    databases: dict[Hashable, _Database] = field(default_factory=dict)

    def database(self, key: Hashable, now: float) -> _Database:
        if key not in self.databases:
            self.databases = {
                other: known
                for other, known in self.databases.items()
                if known.tries or now - known.refused_at < RENEWAL_SECONDS
            }
        return self.databases.setdefault(key, _Database())


# By process id, so that a fork inherits neither a held lock nor the tries of other threads.
_processes: Final[dict[int, _Process]] = {}
# An event loop keeps only weak references to its tasks.
_storing: Final[set[asyncio.Task[Any]]] = set()
_log_throttle: Final = LogThrottle()


def _process() -> _Process:
    return _processes.get(os.getpid()) or _processes.setdefault(os.getpid(), _Process())


def source_key(source: object) -> Hashable:
    """Return what the sources that share an outage have in common."""
    return database_of(source) or getter_key(source)


def note_commit(source: object) -> None:
    """End the outage of a database, if it has one."""
    if (process := _process()).databases:
        key = source_key(source)
        with process.lock:
            if database := process.databases.pop(key, None):
                database.has_committed = True


class FailedCall:
    """The tries to store one failed call.

    A `source` is a connection string, or the function that is called for a connection. If that
    function returns a pool or a string, `store` is entered again, and only the inner one repeats.
    So each tenant's database has its own patience.

    :param patience: seconds, in place of `PATIENCE_SECONDS`.
    :param is_cancelled: the call's caller was cancelled, so its work may be half done.
    :param on_outage: lets the caller go on, if the database is away or a try there hangs; or
        raises to end the call. Such a call holds up nobody. So its patience counts from its own
        start, and even its first try waits for its turn.
    """

    def __init__(
        self,
        patience: float | None = None,
        *,
        is_cancelled: bool = False,
        on_outage: Callable[[], None] | None = None,
    ) -> None:
        self.is_cancelled = is_cancelled
        self._on_outage = on_outage
        self._is_unhurried = on_outage is not None
        self.may_repeat = True
        """Cleared if the transaction turns out to be the caller's, whose other work is lost too."""
        self.is_connected = False
        """Whether the current try has got a connection."""
        self.is_accepted = False
        """Whether a try has got as far as its commit, so that the task may exist."""
        self.seconds_left = self._patience = PATIENCE_SECONDS if patience is None else patience
        """How long the current try may wait for a connection."""
        self.is_in_outage = False
        """Whether the database was known to be away when the current try began."""
        self._asked_at = self._began_at = time.monotonic()
        self._first_reading = time.perf_counter()
        self._deadline = math.inf
        self._database = _Database()
        self._error: Exception | None = None

    @property
    def may_begin_transaction(self) -> bool:
        """False after PgBouncer has refused one, as it does in its statement mode."""
        return "statement pooling" not in f"{self._error} {self._error and self._error.__cause__}"

    def store[R](self, source: object, commit: Callable[[], R]) -> R:
        """Call `commit` until it succeeds, or raise its last error."""
        key = self._turn_to(source)
        while True:
            while not self._begin(key):
                time.sleep(_pause())
            with self._trying(source, key):
                return commit()

    async def store_async[R](self, source: object, commit: Callable[[], Awaitable[R]]) -> R:
        """Do the same as `store`, and go on waiting if the caller is cancelled."""

        async def keep_trying() -> R:
            while True:
                while not self._begin(key):
                    await asyncio.sleep(_pause() * max(1, len(_storing) / _CROWD))
                with self._trying(source, key):
                    return await commit()
                # A driver can swallow the cancel with which the event loop ends.
                if self._is_unhurried and (task := asyncio.current_task()) and task.cancelling():
                    raise asyncio.CancelledError

        key = self._turn_to(source)
        if asyncio.current_task() in _storing:
            return await keep_trying()
        # The first try is made here. A function may return the session of the current asyncio task,
        # and the submit on a connection string must reach its thread before the event loop ends.
        if (isinstance(source, str) or not database_of(source)) and self._begin(key):
            database = self._database
            try:
                with self._trying(source, key):
                    return await commit()
            except asyncio.CancelledError:
                if not self.may_repeat:
                    _log_lost(asyncio.CancelledError())
                elif self._database is database:  # no inner call has taken over
                    in_background(keep_trying()).add_done_callback(_log_if_lost)
                raise
        return await _shielded(keep_trying())

    def _turn_to(self, source: object) -> Hashable:
        with _process().lock:
            self._database.tries.pop(self, None)
        self._database, self._error = _Database(), None
        return source_key(source)

    def _begin(self, key: Hashable) -> bool:
        """Begin a try if it is this call's turn. Raise if it has waited long enough."""
        with (process := _process()).lock:
            now, is_repeat = time.monotonic(), self._error is not None or self._is_unhurried
            is_back = self._database.has_committed
            self._database = database = process.database(key, now)
            if self._on_outage and database.outage_began(now, HUNG_SECONDS) < math.inf:
                self._on_outage()
                self._on_outage = None
            began = database.outage_began(now, max(self._patience, HUNG_SECONDS))
            deadline = self._deadline_after(began)
            if is_back or deadline == math.inf or database.admits(now, is_repeat):
                database.tries[self] = self._began_at = now
                database.repeated_at = now if is_repeat else database.repeated_at
                self.is_in_outage = not is_back and deadline < math.inf
                # After the deadline a try gets the full time, or a slow server would never be back.
                is_waiting = self.is_in_outage and now < deadline
                self.seconds_left = deadline - now if is_waiting else self._patience
                self.is_connected = False
                return True
            if now < max(deadline, self._asked_at + HUNG_SECONDS):
                return False
        self.may_repeat = False
        raise self._error or psycopg.OperationalError(
            f"nothing was submitted: the database has been away for {self._patience:g} s or more,"
            " and other submits are still waiting for its answer"
        )

    @contextmanager
    def _trying(self, source: object, key: Hashable) -> Iterator[None]:
        """Run one try, and swallow its error if there should be another."""
        database = self._database
        try:
            yield
        except Exception as error:
            # In an outage, the application's own attempts to connect may fill its pool.
            is_crowded = database.away_since < math.inf and is_pool_timeout(error)
            is_away = self.may_repeat and (is_crowded or is_outage(error, source))
            self.may_repeat = is_away and self._note_refusal(key)
            if not self.may_repeat:
                raise
            self._error = error
            if _log_throttle.allows(key):
                kind = type(error).__name__
                log(logging.WARNING, "failed calls wait for the database", error_type=kind)
        finally:
            with _process().lock:
                database.tries.pop(self, None)

    def _note_refusal(self, key: Hashable) -> bool:
        """Return whether there is patience left."""
        # An application's test may have frozen the clocks, so that a wait would never end. This
        # clock is fine enough to move during any try.
        if time.perf_counter() == self._first_reading:
            return False
        with (process := _process()).lock:
            now = time.monotonic()
            # The time spent in vain on connecting is a part of the outage.
            since = now if self.is_connected or self._database.has_committed else self._began_at
            self._database = database = process.database(key, now)
            database.away_since = min(database.away_since, since)
            database.refused_at = now
            database.was_refusal_slow = now - self._began_at >= HUNG_SECONDS
            self._deadline = self._deadline_after(database.away_since)
            return now < self._deadline

    def _deadline_after(self, outage_began: float) -> float:
        began = max(outage_began, self._asked_at) if self._is_unhurried else outage_began
        # Others' commits do not extend it, or a call that alone is refused would never end.
        return min(self._deadline, began + self._patience)


def _pause() -> float:
    return PAUSE_SECONDS * random.uniform(0.5, 1.5)


def in_background[R](storing: Coroutine[Any, Any, R]) -> asyncio.Task[R]:
    """Start a task that goes on if nobody waits for it."""
    task = asyncio.create_task(storing, name="rdq-store")
    _storing.add(task)
    task.add_done_callback(_storing.discard)
    return task


async def _shielded[R](storing: Coroutine[Any, Any, R]) -> R:
    task = in_background(storing)
    try:
        await asyncio.wait([task])  # which, if it is cancelled, leaves the task alone
    except asyncio.CancelledError:
        task.add_done_callback(_log_if_lost)
        raise
    return task.result()


def _log_if_lost(task: asyncio.Task[Any]) -> None:
    if error := asyncio.CancelledError() if task.cancelled() else task.exception():
        _log_lost(error)


def _log_lost(error: BaseException) -> None:
    log(logging.ERROR, "failed call may not be stored", error_type=type(error).__name__)
