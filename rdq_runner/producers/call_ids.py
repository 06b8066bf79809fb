"""Gives each call of a plain function an id, which its task takes if the call fails."""

import secrets
import time
from contextvars import ContextVar
from typing import Final
from uuid import UUID

_current: Final[ContextVar["Calling | None"]] = ContextVar("rdq_call", default=None)


def call_id() -> UUID:
    """Return the id of the call that a function of `Handlers.function` is running.

    It is the same in the first call and in every retry and redrive, so it can be an idempotency
    key. If the call fails, it becomes the id of the task. ``using(task_id=…)`` chooses it.

    - Every call has a new id, also one inside a handler or another function. If the outer work is
      retried, the inner call is made again with another id. To keep it, derive it from the outer
      one: ``charge.using(task_id=uuid5(task.id, "charge"))``.
    - A failed call that joins another task by its ``dedupe_key`` is not retried itself. That task
      runs instead, with its own id and arguments.
    - It is a context variable. An asyncio task and ``asyncio.to_thread`` inherit it. Pass it to
      other threads yourself.

    :raises LookupError: no such function is running.
    """
    if (call := _current.get()) is None:
        raise LookupError(
            "call_id() works only inside a function of @handlers.function, and not in another"
            " thread; a handler has task.id, and a guard takes a task_id"
        )
    return UUID(str(call.id))


class Calling:
    """The block in which a function runs one call."""

    def __init__(self, its_id: UUID | str) -> None:
        self.id = its_id

    def __enter__(self) -> None:
        self._outer = _current.get()
        _current.set(self)

    def __exit__(self, *_: object) -> None:
        # The collector may close an abandoned coroutine in any context.
        if _current.get() is self:
            _current.set(self._outer)


def new_id() -> UUID:
    """Return a UUID of version 7, as the database makes them.

    The fraction of the millisecond stands where `uuid.uuid7` has a counter.
    """
    milliseconds, nanoseconds = divmod(time.time_ns(), 10**6)
    fraction = (nanoseconds << 12) // 10**6
    variant_and_chance = 0b10 << 62 | secrets.randbits(62)
    return UUID(f"{milliseconds:012x}7{fraction:03x}{variant_and_chance:016x}")
