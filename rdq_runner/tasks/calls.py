"""Calls a handler's function so that a return means: the work is done, and this is our process."""

import asyncio
import inspect
import logging
import os
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial, update_wrapper
from types import CoroutineType
from typing import Final, cast

from rdq_runner.tasks.outcomes import Snooze, Unfinished
from rdq_runner.tasks.running import Running
from rdq_runner.tasks.task import Task
from rdq_runner.text.logs import log

_UNFINISHED: Final = "the handler returned after it was told to stop"

# How many forks have led to this process. Asking for its id would be two system calls an attempt.
_forks = 0


def _count_fork() -> None:
    global _forks
    _forks += 1


os.register_at_fork(after_in_child=_count_fork)


class Fence:
    """A block that only the process which entered it can leave. A fork ends there.

    A fork shares the pipes and connections of its parent. If it went on, it would report a second
    outcome, or end the parent's transaction.
    """

    __slots__ = ("_forks",)

    def __enter__(self) -> None:
        self._forks = _forks

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if _forks != self._forks:
            _end_fork(error)


def call(function: Callable[..., object], task: Task, *arguments: object) -> None:
    """Call a plain function, and wait for a future that it returns.

    :raises TypeError: it returned work that cannot be run here, such as a coroutine.
    :raises Unfinished: it returned after it was told to stop.
    """
    with Fence(), Running(task):
        answer = function(task, *arguments)
        while isinstance(answer, Future):
            answer = answer.result()
    if answer is not None and (inspect.isawaitable(unless_snooze(answer)) or _is_generator(answer)):
        raise not_run(answer)
    if task.cancellation.was_told:
        raise Unfinished(_UNFINISHED)


async def call_async(function: Callable[..., object], task: Task, *arguments: object) -> None:
    """Call an async function, and wait for any awaitable or future that it returns.

    :raises TypeError: it returned a generator.
    :raises Unfinished: as for `call`.
    """
    with Fence(), Running(task):
        answer = function(task, *arguments)
        while answer is not None:
            awaited = answer if type(answer) is CoroutineType else _awaitable(answer)
            if awaited is None:
                break
            answer = await awaited
            if answer is awaited:  # as with a pool of asyncpg
                break
    if answer is not None and _is_generator(unless_snooze(answer)):
        raise not_run(answer)
    if task.cancellation.was_told or (task.cancellation.shares_loop and _has_swallowed_cancel()):
        raise Unfinished(_UNFINISHED)


def _has_swallowed_cancel() -> bool:
    current = asyncio.current_task()
    return current is not None and current.cancelling() > 0


def unless_snooze[T](answer: T) -> T:
    """Pass on what a function has returned, but raise a `Snooze`, since its work is not done."""
    if issubclass(type(answer), Snooze):  # isinstance would evaluate lazy objects
        raise cast(Snooze, answer)
    return answer


def named_after(function: Callable[..., object], wrapper: partial[object]) -> Callable[..., object]:
    """Give a wrapper the names of a function, but not its annotations, which may defeat pickle."""
    return update_wrapper(wrapper, function, ("__module__", "__name__", "__qualname__"), ())


def _awaitable(answer: object) -> Awaitable[object] | None:
    if isinstance(answer, Future):
        return asyncio.wrap_future(answer)
    return answer if inspect.isawaitable(answer) else None


def _is_generator(answer: object) -> bool:
    return inspect.isgenerator(answer) or inspect.isasyncgen(answer)


def not_run(answer: object) -> TypeError:
    """Return the error for work that a function has returned instead of doing it."""
    if inspect.iscoroutine(answer):
        answer.close()  # or Python would warn of it too
    return TypeError(f"the handler returned a {type(answer).__name__}, which nobody runs")


def _end_fork(error: BaseException | None) -> None:
    """End this process with the status that the interpreter would give it."""
    status = 1
    try:
        code = error.code if isinstance(error, SystemExit) else error
        if code is None or isinstance(code, int):
            status = (code or 0) & 0xFF
        else:
            log(logging.ERROR, "fork of a handler failed", error_type=type(error).__name__)
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError, ValueError):
                stream.flush()
    finally:
        os._exit(status)
