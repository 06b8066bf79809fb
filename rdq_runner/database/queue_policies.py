"""The settings of queues that runners apply themselves."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Policy:
    """The settings of one queue; the timeout is in seconds, and None means no timeout."""

    handler_timeout: float | None = None
    on_version_mismatch: Literal["run", "dead"] = "run"


class Policies:
    """The settings of all queues that a runner works on, as last read from the database."""

    def __init__(self) -> None:
        self._by_queue: Mapping[str, Policy] = {}

    def refresh(self, by_queue: Mapping[str, Policy]) -> None:
        """Replace the settings of all queues."""
        self._by_queue = by_queue

    def of(self, queue: str) -> Policy:
        """Return the settings of a queue, or the defaults if they have not been read yet."""
        return self._by_queue.get(queue) or Policy()

    def queues(self) -> list[str]:
        """Return the names of all queues."""
        return list(self._by_queue)
