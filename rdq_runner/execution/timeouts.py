"""Timeouts of attempts, and handlers that run on after theirs.

Python cannot end a thread. So when a handler hangs in one, the runner records the timeout in time,
ignores the handler's late result, and uses another thread in its place.
"""

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from rdq_runner.database.timers import Timers
from rdq_runner.tasks.attempts import timed_out
from rdq_runner.tasks.executors import Finish
from rdq_runner.tasks.leases import Lease
from rdq_runner.text.logs import say

# A runner tolerates this many overdue handlers for each of its slots.
OVERDUE_PER_SLOT: Final = 4


class TooManyOverdue(Exception):
    """Handlers hang so that the process has to be restarted.

    Too many run on after their timeout, or one keeps blocking the event loop of all async handlers.

    Too many means 64, or four times the runner's concurrency if that is more. A blocked loop is
    first logged as ``an async handler blocks the event loop``. If other handlers are waiting, and
    it stays blocked for 30 seconds and beyond the handler's timeout, the runner releases their
    tasks and exits.
    """


class Overdue:
    """Counts the handlers that run on after their timeout, and reports when there are too many.

    :param concurrency: the number of slots of the runner. It tolerates four times as many overdue
        handlers, and at least `least_limit`.
    :param give_up: called once, with the error, when the limit is reached.
    """

    def __init__(
        self, concurrency: int, least_limit: int, give_up: Callable[[TooManyOverdue], None]
    ) -> None:
        self._limit = max(least_limit, OVERDUE_PER_SLOT * concurrency)
        self._give_up = give_up
        self._lock = threading.Lock()
        self._watched: set[Lease] = set()
        self._overdue: set[Lease] = set()
        self._given_up = False

    @property
    def count(self) -> int:
        """How many handlers run on now."""
        return len(self._overdue)

    @contextmanager
    def watch(self, lease: Lease) -> Iterator[None]:
        """Let `add` count the handler of an attempt for as long as the block lasts."""
        self._watched.add(lease)
        try:
            yield
        finally:
            with self._lock:
                self._watched.discard(lease)
                self._overdue.discard(lease)

    def add(self, lease: Lease) -> None:
        """Count and log a handler whose timeout has passed, unless it has ended meanwhile."""
        with self._lock:
            if lease not in self._watched:
                return
            self._overdue.add(lease)
            count = len(self._overdue)
            too_many = count >= self._limit and not self._given_up
            self._given_up = self._given_up or too_many
        say(logging.WARNING, "handler runs on after its timeout", **lease.labels, overdue=count)
        if too_many:
            self._give_up(
                TooManyOverdue(
                    f"{count} handlers run on after their timeout and hold a thread each: restart"
                    " the runner, and run handlers that can hang with isolation='process'"
                )
            )


class TimeLimits:
    """Records a timeout as the outcome of an attempt, even while its handler runs on."""

    def __init__(self, timers: Timers, finish: Finish) -> None:
        self.timers = timers
        self._finish = finish

    @contextmanager
    def limit(
        self, lease: Lease, seconds: float | None, late: Callable[[], object]
    ) -> Iterator[None]:
        """Limit the time of the block. After `seconds` the attempt ends and the task is cancelled.

        :param seconds: None means no limit.
        :param late: called after the timeout in the thread of the timers, so it must not block.
        """
        if seconds is None:
            yield
            return

        def end() -> None:
            if self._finish(lease, timed_out(seconds)):
                lease.cancel()
                late()

        timer = self.timers.after(seconds, end)
        try:
            yield
        finally:
            self.timers.cancel(timer)
