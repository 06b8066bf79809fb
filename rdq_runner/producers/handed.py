"""What a caller gets when its failed call has become a task."""

from dataclasses import dataclass
from uuid import UUID


class _Marked:
    # No field, so that it shows in no comparison, `repr` or `asdict`.
    __slots__ = ("_is_state",)


@dataclass(frozen=True, slots=True)
class Handed(_Marked):
    """A failure or a `Snooze` that was submitted, and the id of its task.

    In place of a function's result it is false, so ``if pay(order): ship()`` ships no unpaid order.
    ``isinstance`` tells it from a result that is false itself. As the ``state.handed`` of a `guard`
    it is true, because that asks whether the call was stored.
    """

    task_id: UUID
    error: Exception

    def __bool__(self) -> bool:
        return hasattr(self, "_is_state")


def as_state(handed: Handed | None) -> Handed | None:
    """Mark it as the ``handed`` of a guarded block."""
    if handed is not None:
        object.__setattr__(handed, "_is_state", True)
    return handed
