"""Enters the hooks of `Handlers.around`.

They behave like nested ``with`` statements, except that a hook cannot suppress an exception.
Otherwise a hook that logs errors and forgets to raise them again would complete every failed task.
"""

from collections.abc import Callable, Sequence
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    ExitStack,
)
from types import TracebackType
from typing import Any

from rdq_runner.tasks.calls import Fence
from rdq_runner.tasks.task import Task

Hook = Callable[[Task], AbstractContextManager[object] | AbstractAsyncContextManager[object]]


def enter(hooks: Sequence[Hook], task: Task) -> AbstractContextManager[object]:
    """Enter the hooks of a plain handler; return a context manager that leaves them."""
    with ExitStack() as stack:
        for hook in hooks:
            with Fence():
                stack.enter_context(_plain(hook, hook(task)))
        return stack.pop_all()


async def enter_async(hooks: Sequence[Hook], task: Task) -> AbstractAsyncContextManager[object]:
    """Enter the hooks of an async handler; return a context manager that leaves them."""
    async with AsyncExitStack() as stack:
        for hook in hooks:
            with Fence():
                manager = hook(task)
                if isinstance(manager, AbstractAsyncContextManager):
                    await stack.enter_async_context(_Transparent(manager))
                else:
                    stack.enter_context(_plain(hook, manager))
        return stack.pop_all()


def name_of(hook: object) -> str:
    """Return the name of a hook, for messages."""
    return getattr(hook, "__name__", type(hook).__name__)


def _plain(hook: Hook, manager: object) -> "_Transparent":
    if not isinstance(manager, AbstractContextManager):
        raise TypeError(
            f"hook {name_of(hook)!r} returned {type(manager).__name__}: return a context manager,"
            " and an async one only for an async handler"
        )
    return _Transparent(manager)


class _Transparent:
    """Wraps a context manager so that an exception passes through it with its stack unchanged."""

    def __init__(self, manager: Any) -> None:
        self._manager = manager

    def __enter__(self) -> None:
        self._manager.__enter__()

    def __exit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        with Fence():
            self._manager.__exit__(kind, error, traceback)
        if error is not None:
            BaseException.with_traceback(error, traceback)

    async def __aenter__(self) -> None:
        await self._manager.__aenter__()

    async def __aexit__(
        self, kind: object, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        with Fence():
            await self._manager.__aexit__(kind, error, traceback)
        if error is not None:
            BaseException.with_traceback(error, traceback)
