"""What a handler saves beside its task: a checkpoint, or the return value of a task of Django.

Both are users' data, so no message quotes them. That is also why they are checked before they are
sent: PostgreSQL's parser would quote what it refuses in the server's log.
"""

import asyncio
import json
import os
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NoReturn

from rdq_runner.database.functions import SavedValueCall
from rdq_runner.tasks.outcomes import CheckpointRefused
from rdq_runner.text import storable

# The limits of rdq.save_checkpoint.
MOST_BYTES: Final = 64 * 1024
MOST_DEPTH: Final = 64

# The SQLSTATEs with which a save is refused.
LOST_CLAIM: Final = "RD004"
BAD_VALUE: Final = ("RD002", "RD006")


@dataclass(frozen=True, repr=False)
class Result:
    """A return value as JSON, or the `problem` with it."""

    text: str | None
    problem: str | None


class Store(ABC):
    """Where one attempt keeps its values. They travel as the text of JSON."""

    result: Result | None = None
    """What the runner has yet to save, if the attempt succeeds."""

    @abstractmethod
    def call(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Do what this SQL function does; the arguments are those after the claim token.

        :raises Cancelled, CheckpointRefused, Transient: as `Task.save_checkpoint`.
        """

    async def call_async(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Do the same without blocking the event loop."""
        return self.call(function, *arguments)

    def _turn(self) -> asyncio.Lock:
        """Return the lock that keeps the calls of this event loop's coroutines in their order."""
        return self._turns.setdefault(asyncio.get_running_loop(), asyncio.Lock())

    @cached_property
    def _turns(self) -> dict[asyncio.AbstractEventLoop, asyncio.Lock]:
        return {}  # a plain handler may run several loops, and a lock serves only one


class MemoryStore(Store):
    """The store of a task that nobody has claimed, as in a unit test. It drops a result."""

    checkpoint: str | None = None

    def call(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Keep or return the checkpoint."""
        if function == "save_checkpoint":
            [self.checkpoint] = arguments
        return self.checkpoint if function == "load_checkpoint" else None


class RefusingStore(Store):
    """The store of an attempt that can have no checkpoint."""

    def __init__(self, reason: str) -> None:
        self._reason = reason

    def call(self, function: SavedValueCall, *arguments: str | None) -> NoReturn:
        """Raise `CheckpointRefused` with the reason."""
        raise CheckpointRefused(self._reason)


IN_TRANSACTION: Final = RefusingStore(
    "a transactional handler has no checkpoint, because a failure rolls back all its work: leave"
    " out transactional=True, and commit each part before you save"
)


def refuse_fork(pid: int) -> None:
    """Refuse a caller outside the process `pid`. A fork would write to its parent's sockets."""
    if os.getpid() != pid:
        raise CheckpointRefused("a fork cannot use the checkpoint: leave that to the handler")


def as_json(value: object, what: str = "checkpoint") -> str:
    """Return a value as JSON that the database can store.

    :raises CheckpointRefused: there is none. The message calls the value `what`.
    """
    try:
        # With these separators, the text is as long as that of a jsonb, except for exponents.
        text = json.dumps(value, ensure_ascii=False, allow_nan=False, default=_refuse_type)
        problem = _too_large(text) or _unstorable(value)
    except TypeError as error:  # it names only a type
        problem = f"is not JSON: {error}"
    except ValueError, RecursionError:
        problem = "is not JSON: it has NaN, an infinite or huge number, or nesting without end"
    if problem:
        raise CheckpointRefused(f"the {what} {problem}")
    return text


def _refuse_type(part: object) -> NoReturn:
    raise TypeError(f"convert the {type(part).__name__} in it, for example to a str")


def _too_large(text: str) -> str | None:
    size = len(text.encode(errors="replace"))
    if size <= MOST_BYTES:
        return None
    return f"has {size} bytes, and the limit is {MOST_BYTES}: keep the data elsewhere"


def _unstorable(value: object, depth: int = 0) -> str | None:
    """Return what is wrong with a value that `json.dumps` has accepted, or None."""
    if depth > MOST_DEPTH:
        return f"is nested more than {MOST_DEPTH} deep"
    if isinstance(value, str) and storable.text(value, MOST_BYTES) != value:
        return "has a NUL or a lone surrogate, which PostgreSQL cannot store"
    if isinstance(value, Mapping):
        if not all(isinstance(key, str) for key in value):
            return "has a key that is no str, but would come back as one"
        value = [*value, *value.values()]
    parts = value if isinstance(value, list | tuple) else ()
    return next(filter(None, (_unstorable(part, depth + 1) for part in parts)), None)
