"""Runs async handlers, all on one event loop.

The loop is never replaced, because the handlers' pools and sessions are bound to it. If a handler
blocks it, the others wait: their leases are renewed, and the wait does not count towards their
timeouts. If it stays blocked, only a new process helps.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import Any, Final

from rdq_runner.database.sessions import Database
from rdq_runner.execution.event_loops import EventLoop, OwnEventLoop
from rdq_runner.execution.timeouts import Limit, Overdue, TimeLimits, TooManyOverdue
from rdq_runner.tasks.attempts import attempt_async
from rdq_runner.tasks.executors import Finish
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Outcome, Release
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.shortages import handed_back, shortage
from rdq_runner.text.logs import log

# After how many checks without an answer the runner gives up. They are counted instead of timed, so
# that a process that was suspended is not taken for blocked.
MOST_MISSED_CHECKS: Final = 6
# How often to look who blocks the loop, while a handler has a timeout.
SAMPLE_SECONDS: Final = 0.05
_BLOCKED: Final = "the event loop is blocked"


@dataclass(eq=False, slots=True)
class Attempt:
    """One call of an async handler; the timeout is in seconds."""

    handler: Registration
    lease: Lease
    timeout: float | None
    limit: Limit | None = None


class Coroutines:
    """Runs async handlers.

    :param finish: takes the outcome of each attempt.
    :param give_up: called when the loop stays blocked.
    """

    def __init__(
        self,
        database: Database,
        limits: TimeLimits,
        overdue: Overdue,
        finish: Finish,
        give_up: Callable[[TooManyOverdue], None],
    ) -> None:
        self.given_loop: asyncio.AbstractEventLoop | None = None
        """The application's loop, if the handlers are to run on that."""
        self._database = database
        self._limits = limits
        self._overdue = overdue
        self._finish = finish
        self._give_up = give_up
        self._lock = threading.Lock()
        self._loop: EventLoop | None = None
        self._waiting: set[Attempt] = set()
        self._running: dict[asyncio.Task[Any], Attempt] = {}
        self._is_sampling = False

    def run(self, attempts: Sequence[Attempt]) -> None:
        """Start attempts and return at once."""
        if self._loop is None:
            try:
                self._loop = self._new_loop()
            except (OSError, RuntimeError) as error:  # the system allows no new loop or thread
                short = shortage(error)
                if short is None:
                    raise
                for attempt in attempts:
                    self._finish(attempt.lease, handed_back(short))
                return
            self._watch(self._loop, missed=0)
        loop = self._loop
        with self._lock:
            self._waiting.update(attempts)
            if not self._is_sampling and any(each.timeout is not None for each in attempts):
                self._is_sampling = True
                self._sample(loop)
        loop.submit(self._attempt(attempt, loop) for attempt in attempts)

    def stop(self) -> None:
        """Hand back the tasks whose handlers still run, and cancel these handlers."""
        self._hand_back_waiting(Release("shutdown"))
        with self._lock:
            running = list(self._running.values())
        for attempt in running:
            # A handler that swallows its CancelledError must not commit before the release.
            attempt.lease.task.cancellation.note_told()
            if attempt.lease.outcome is None:
                self._finish(attempt.lease, Release("shutdown"))
        if self._loop:
            self._loop.stop()

    def _new_loop(self) -> EventLoop:
        if self.given_loop:
            return EventLoop(self._database, self.given_loop)
        return OwnEventLoop(self._database)

    def _hand_back_waiting(self, release: Release) -> None:
        with self._lock:
            waiting, self._waiting = self._waiting, set()
        for attempt in waiting:
            self._finish(attempt.lease, release)

    async def _attempt(self, attempt: Attempt, loop: EventLoop) -> None:
        task = asyncio.current_task()
        assert task
        with self._lock:
            if attempt not in self._waiting:
                return  # it was handed back
            self._waiting.discard(attempt)
            self._running[task] = attempt
        handler, lease = attempt.handler, attempt.lease
        lease.task.cancellation.shares_loop = self.given_loop is not None
        outcome: Outcome
        try:
            if lease.lost:
                outcome = Release("the lease was lost before the handler began")
            elif not handler.transactional:
                with self._limit(attempt, loop, task):
                    outcome = await attempt_async(handler, lease.task)
            elif isinstance(connection := await loop.transactions.take(), Release):
                outcome = connection
            else:  # the time to connect does not count towards the handler's timeout
                with self._limit(attempt, loop, task):
                    outcome = await loop.transactions.attempt(handler, lease, connection)
        finally:
            with self._lock:
                del self._running[task]
        self._finish(lease, outcome)

    def _limit(self, attempt: Attempt, loop: EventLoop, task: asyncio.Task[Any]) -> Limit:
        interrupt = partial(self._interrupt, attempt.lease, loop, task)
        attempt.limit = self._limits.limit(attempt.lease, attempt.timeout, interrupt)
        return attempt.limit

    def _interrupt(self, lease: Lease, loop: EventLoop, task: asyncio.Task[Any]) -> None:
        lease.task.cancellation.note_told()
        loop.call(task.cancel)
        seconds = self._database.tuning.cancel_seconds
        self._limits.timers.after(seconds, lambda: self._overdue.add(lease))

    def _sample(self, loop: EventLoop) -> None:
        """Add the time in which one handler keeps the loop to the timeouts of the others."""
        answered, task, began_at = threading.Event(), loop.current_task, time.monotonic()
        loop.call(answered.set)

        def check() -> None:
            is_blocked = task is loop.current_task and not answered.is_set()
            with self._lock:
                if is_blocked and (blocker := task and self._running.get(task)):
                    for attempt in self._running.values():
                        if attempt.limit and attempt is not blocker:
                            attempt.limit.excused += time.monotonic() - began_at
                attempts = chain(self._waiting, self._running.values())
                self._is_sampling = any(attempt.timeout is not None for attempt in attempts)
                if self._is_sampling:
                    self._sample(loop)

        self._limits.timers.after(SAMPLE_SECONDS, check)

    def _watch(self, loop: EventLoop, missed: int) -> None:
        """Check again and again that the loop responds; it has missed so many checks in a row."""
        answered = threading.Event()
        loop.call(answered.set)

        def check() -> None:
            is_counting = not answered.is_set() and self._bear(loop, missed + 1)
            self._watch(loop, missed + 1 if is_counting else 0)

        self._limits.timers.after(self._database.tuning.blocked_loop_seconds, check)

    def _bear(self, loop: EventLoop, missed: int) -> bool:
        """Log that the loop is blocked; return False after giving up.

        A handler may block for as long as its timeout allows, or as nobody waits behind it.
        """
        task = loop.current_task
        with self._lock:
            blocker = self._running.get(task) if task else None
            delays_others = bool(self._waiting) or len(self._running) > 1
        seconds = round(missed * self._database.tuning.blocked_loop_seconds, 3)
        if self.given_loop and not blocker:
            # The application's own code is no reason to give up, but other runners can help out.
            log(logging.WARNING, "the application blocks the event loop", seconds=seconds)
            if missed >= MOST_MISSED_CHECKS:
                self._hand_back_waiting(handed_back(_BLOCKED))
            return True
        labels = blocker.lease.labels if blocker else {}
        log(logging.WARNING, "an async handler blocks the event loop", **labels, seconds=seconds)
        has_time = blocker and blocker.timeout is not None and blocker.lease.outcome is None
        if missed < MOST_MISSED_CHECKS or has_time or not delays_others:
            return True
        who = f"handler {blocker.handler.name!r}" if blocker else "an async handler"
        self._give_up(
            TooManyOverdue(
                f"{who} has blocked the event loop for {seconds:g} s: restart the runner, and make"
                " blocking calls in a plain handler or with asyncio.to_thread"
            )
        )
        self._hand_back_waiting(handed_back(_BLOCKED))
        return False
