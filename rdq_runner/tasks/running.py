"""Knows the tasks whose handlers run in this process, for the guards that they call."""

import os
import threading
from contextvars import ContextVar
from typing import Final

from rdq_runner.tasks.task import Task

_RUNNER_PID: Final = "_RDQ_RUNNER_PID"
_tasks: Final[dict[object, Task]] = {}
_current: Final[ContextVar[object]] = ContextVar("rdq_attempt", default=None)


class Running:
    """The block in which a task's handler runs."""

    __slots__ = ("_key", "_outer", "_task")

    def __init__(self, task: Task) -> None:
        self._key = object()
        self._task = task

    def __enter__(self) -> None:
        self._task.cancellation.begin()
        self._task.cancellation.is_in_handler = True
        _tasks[self._key] = self._task
        self._outer = _current.get()
        _current.set(self._key)

    def __exit__(self, *_: object) -> None:
        self._task.cancellation.is_in_handler = False
        del _tasks[self._key]
        # Without an outer attempt, the key may stay: it names no task any more. The collector may
        # close an abandoned coroutine in any context.
        if self._outer is not None and _current.get() is self._key:
            _current.set(self._outer)


def current_task() -> Task | None:
    """Return the task of the caller's context, unless its handler has ended."""
    return _tasks.get(_current.get())


def possible_tasks() -> list[Task]:
    """Return the tasks for which the caller may be working.

    The thread of a pool has no context that tells, so it may work for any.
    """
    if task := current_task():
        return [task]
    return (
        [] if threading.current_thread() is threading.main_thread() else [*_tasks.copy().values()]
    )


def tell_children() -> None:
    """Let the processes that handlers will start know that a runner is above them."""
    os.environ[_RUNNER_PID] = str(os.getpid())


def is_child_of_runner() -> bool:
    """Whether this process may work for a task that only the database can name."""
    return os.environ.get(_RUNNER_PID) not in (None, str(os.getpid()))
