"""Keeps a wait for the database from timing out the other tasks of Celery's prefork pool.

That pool reads results and enforces time limits in one event loop, which stands still while rdq
stores a failure. Afterwards the loop would fire its overdue timers first, and so fail tasks that
had succeeded in time.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from weakref import WeakSet

from kombu.asynchronous import get_event_loop

GRACE_SECONDS: Final = 1.0
_NOTICEABLE_SECONDS: Final = 0.1
# Celery has no public way to a task's timer. Only the prefork pool has timers with these functions.
_TIME_LIMITS: Final = ("_on_soft_timeout", "_on_hard_timeout")
# Each is postponed only once, or a task that hangs would outlast the outage.
_postponed: Final[WeakSet[Any]] = WeakSet()


@contextmanager
def results_first() -> Iterator[None]:
    """Postpone the time limits that run out during the block, so that results are read before."""
    began = time.monotonic()
    yield
    now, loop = time.monotonic(), get_event_loop()
    if loop is None or now - began < _NOTICEABLE_SECONDS:
        return
    timers = loop.timer.queue
    overdue = {
        entry
        for due, _, entry in timers
        if due <= now and getattr(entry.fun, "__name__", None) in _TIME_LIMITS
    }.difference(_postponed)
    if overdue:
        _postponed.update(overdue)
        # The pool cancels a timer by its entry, so the same entries must go back.
        loop.timer.clear()
        for due, priority, entry in timers:
            loop.timer.enter_at(entry, now + GRACE_SECONDS if entry in overdue else due, priority)
