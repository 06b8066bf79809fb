"""What a runner claims, and how many tasks of each queue it may run at once."""

import random
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta

from rdq_runner.tasks.leases import Lease


@dataclass(frozen=True, kw_only=True)
class ClaimPlan:
    """The options of a runner that concern its claims.

    :param queues: the queues to claim from; None means all that the role may work on.
    :param bounds: how many tasks of a queue may run at once, for the queues that have such a bound.
    :param runner: the runner's name in the history.
    :param code_version: recorded with each attempt.
    :param concurrency: how many tasks may run at once in total.
    :param lease: None means each queue's own lease.
    :param poll_seconds: the longest time without a claim while the runner is idle.
    :raises ValueError: a bound is less than 1.
    """

    queues: Sequence[str] | None
    bounds: Mapping[str, int]
    runner: str
    code_version: str | None
    concurrency: int
    lease: timedelta | None
    poll_seconds: float

    def __post_init__(self) -> None:
        for queue, bound in self.bounds.items():
            if bound < 1:
                raise ValueError(f"queue {queue!r} may run {bound} tasks at once: give at least 1")

    def rooms(
        self, queues: Sequence[str] | None, running: Iterable[Lease]
    ) -> list[tuple[Sequence[str] | None, int]]:
        """Return groups of queues to claim from, and how many more tasks of each group may run.

        :param queues: those of the plan's queues that are served now.
        """
        if queues is None or (queues and not self.bounds):
            return [(queues, self.concurrency)]
        counts = Counter(lease.claim.queue for lease in running)
        rooms: list[tuple[Sequence[str] | None, int]] = [
            ([queue], self.bounds[queue] - counts[queue])
            for queue in queues
            if queue in self.bounds
        ]
        if unbounded := [queue for queue in queues if queue not in self.bounds]:
            rooms.append((unbounded, self.concurrency))
        random.shuffle(rooms)  # with a fixed order, the last group could starve
        return rooms
