"""Makes a plain function its own handler and guard, for `Handlers.function`."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from functools import wraps
from traceback import walk_stack
from typing import Any, Protocol, Self, Unpack, overload
from uuid import UUID

from rdq_runner.producers import cancelled_calls
from rdq_runner.producers.call_ids import Calling, new_id
from rdq_runner.producers.guard import submit_failed, submit_failed_async
from rdq_runner.producers.guarded_work import GuardedWork
from rdq_runner.producers.handed import Handed
from rdq_runner.producers.submit import (
    JSON,
    Submission,
    TaskOptions,
    check_names,
    patience_of,
    with_unset,
)
from rdq_runner.tasks.arguments import TypedArguments
from rdq_runner.tasks.calls import not_run, unless_snooze
from rdq_runner.tasks.outcomes import Failure
from rdq_runner.tasks.task import Task


class GuardedFunction[**P, R](Protocol):
    """What `Handlers.function` makes of a function.

    A call returns the function's result, or a false `Handed` if it has failed and is now a task. If
    that task cannot be stored, the call raises, as a `guard` does. So does a call that the function
    makes of itself in the same thread or asyncio task: only the outermost is stored.
    ``__wrapped__`` is the function without its guard: it has a `call_id`, and raises its errors.
    An async call that is cancelled is kept as a ``CANCELLED`` dead letter, and raises as usual.

    Arguments follow the rules of a `QueuedHandler`'s payload. One that would not come back equal is
    a `ValueError` before the function runs, so that you do not first learn of it in an outage.
    Bytes are stored as URL-safe Base64, and ``*args`` and ``**kwargs`` under their own names.
    A datetime keeps its offset, but not the name of its zone.
    """

    __name__: str
    __qualname__: str
    __wrapped__: Callable[P, Any]

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R: ...

    def submit(self, connection: object, /, *args: P.args, **kwargs: P.kwargs) -> UUID:
        """Leave the call to a runner: submit it in the connection's transaction."""
        ...

    async def submit_async(self, connection: object, /, *args: P.args, **kwargs: P.kwargs) -> UUID:
        """Submit the call like `submit`, on an asynchronous connection."""
        ...

    def using(self, **options: Unpack[TaskOptions]) -> Self:
        """Return a copy whose tasks have these options, whether they are submitted or have failed.

        A call still runs at once, whatever its delay, its dedupe key or the state of its lane.
        """
        ...


class FunctionDecorator(Protocol):
    """Tells type checkers that a coroutine function gives its `Handed` when it is awaited."""

    @overload
    def __call__[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]], /
    ) -> GuardedFunction[P, Coroutine[Any, Any, R | Handed]]: ...

    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> GuardedFunction[P, R | Handed]: ...


@dataclass(frozen=True)
class Calls:
    """The calls of one function: now, later, and in a runner."""

    function: Callable[..., Any]
    is_async: bool
    arguments: TypedArguments
    queue: str
    name: str
    connection: object
    describe: Callable[[Exception], Failure]
    options: TaskOptions

    def guarded(self) -> Any:
        """Return the `GuardedFunction`. It is a real function, because frameworks inspect those."""

        def call(*args: Any, **kwargs: Any) -> object:
            work = self._work(GuardedWork, args, kwargs, its_id := self._new_id())
            try:
                with Calling(its_id):
                    result = unless_snooze(self.function(*args, **kwargs))
            except Exception as error:
                if work.belongs_to_attempt(error) or self._is_recursive():
                    raise
                handed = submit_failed(self.connection, work, error, self.describe(error))
                if handed is None:
                    raise
                return handed
            if inspect.iscoroutine(result):  # it would fail outside the guard
                raise not_run(result)
            return result

        async def call_async(*args: Any, **kwargs: Any) -> object:
            work = self._work(GuardedWork, args, kwargs, its_id := self._new_id())
            try:
                with Calling(its_id):
                    return unless_snooze(await self.function(*args, **kwargs))
            except asyncio.CancelledError as cancel:
                if not (work.belongs_to_attempt(cancel) or self._is_recursive()):
                    await cancelled_calls.keep(self.connection, work, cancel)
                raise
            except Exception as error:
                if work.belongs_to_attempt(error) or self._is_recursive():
                    raise
                failure = self.describe(error)
                handed = await submit_failed_async(self.connection, work, error, failure)
                if handed is None:
                    raise
                return handed

        guarded = wraps(self._unguarded())(call_async if self.is_async else call)
        vars(guarded).update(submit=self.submit, submit_async=self.submit_async, using=self.using)
        return guarded

    def handler(self, guarded: Any) -> Callable[[Task], object]:
        """Return the handler. A child process imports it as an attribute of `guarded`."""

        def run(task: Task) -> Any:
            call = self.arguments.read(task)
            with Calling(task.id):
                return self.function(*call.args, **call.kwargs)

        async def run_async(task: Task) -> object:
            with Calling(task.id):
                return await run(task)

        guarded._handler = handler = run_async if self.is_async else run
        handler.__module__ = guarded.__module__
        handler.__qualname__ = f"{guarded.__qualname__}._handler"
        return handler

    def submit(self, connection: object, /, *args: Any, **kwargs: Any) -> UUID:
        """See `GuardedFunction.submit`."""
        return self._work(Submission, args, kwargs).send(connection)

    async def submit_async(self, connection: object, /, *args: Any, **kwargs: Any) -> UUID:
        """See `GuardedFunction.submit_async`."""
        return await self._work(Submission, args, kwargs).send_async(connection)

    def using(self, **options: Unpack[TaskOptions]) -> Any:
        """See `GuardedFunction.using`."""
        check_names(options, TaskOptions)
        patience_of(options.get("wait_for_database"))
        given: Any = {name: value for name, value in options.items() if value is not None}
        return replace(self, options=self.options | given).guarded()

    def _unguarded(self) -> Callable[..., object]:
        """Return the function with ids of its own. The bare one would get that of an outer call."""

        def call(*args: Any, **kwargs: Any) -> object:
            with Calling(self._new_id()):
                return self.function(*args, **kwargs)

        async def call_async(*args: Any, **kwargs: Any) -> object:
            with Calling(self._new_id()):
                return await self.function(*args, **kwargs)

        return wraps(self.function)(call_async if self.is_async else call)

    def _new_id(self) -> UUID | str:
        return self.options.get("task_id") or new_id()

    def _is_recursive(self) -> bool:
        # Not a context variable: an asyncio task that nobody awaits inherits it, and would be lost.
        code = getattr(inspect.unwrap(self.function), "__code__", None)
        return any(frame.f_code is code for frame, _ in walk_stack(inspect.currentframe()))

    def _work[S: Submission](
        self,
        kind: type[S],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        its_id: UUID | str | None = None,
    ) -> S:
        payload, unset = self.arguments.written(args, kwargs)
        options: TaskOptions = {"content_type": JSON, "task_id": its_id, **self.options}
        options["headers"] = with_unset(options.get("headers"), unset)
        return kind(self.queue, self.name, payload, options)
