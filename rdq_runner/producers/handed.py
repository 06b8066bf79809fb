"""What a caller gets when its failed call has become a task."""

import logging
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from rdq_runner.text.logs import log

_warned: Final[set[str]] = set()


class _Returned:
    # No field, so that it shows in no comparison, `repr` or `asdict`.
    __slots__ = ("_returned_by",)


@dataclass(frozen=True, slots=True)
class Handed(_Returned):
    """A failure or a `Snooze` that was submitted, and the id of its task.

    It is true, so ``if pay(order): ship()`` would ship an unpaid order. Use ``isinstance`` on a
    function's result. If you test that for truth, rdq logs a warning, once for each handler.
    """

    task_id: UUID
    error: Exception

    def __bool__(self) -> bool:
        handler = getattr(self, "_returned_by", None)
        if handler and handler not in _warned:
            _warned.add(handler)
            hint = "Handed is true although the call has failed; use isinstance(result, Handed)"
            log(logging.WARNING, "failed call tested for truth", handler=handler, hint=hint)
        return True


def in_place_of_result(handed: Handed, handler: str) -> Handed:
    """Mark it as what a function returns, which a caller may take for a success."""
    object.__setattr__(handed, "_returned_by", handler)
    return handed
