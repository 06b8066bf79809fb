"""What the default retries of other queues make of an outage. It is computed, and nothing runs.

Each attempt starts exactly when it is due and takes no time, which is the best case for a ladder.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Final

from bench.outage.story import Fate, Outage, Result


@dataclass(frozen=True)
class Ladder:
    """The retries of a queue, which are the same for every error.

    :param attempts: that a task has, with the first.
    :param delay: the seconds that follow the failure of that number, which begins at 1.
    """

    name: str
    attempts: int
    delay: Callable[[int, Random], float]

    def fate(self, arrival: float, end: float, random: Random) -> Fate:
        """Follow a task that arrives while the service is down, which it is until `end`."""
        due = arrival
        for failures in range(1, self.attempts):
            due += self.delay(failures, random)
            if due >= end:
                return Fate(failures, due - end)
        return Fate(self.attempts, None)

    def result(self, outage: Outage) -> Result:
        """Follow all tasks of an outage, with the same jitter each time."""
        random = Random(0)
        arrivals = map(outage.arrival, range(outage.tasks))
        return Result.of([self.fate(arrival, outage.end, random) for arrival in arrivals])


# 0.18.1: the page "Exponential backoff", and dist/sql/failJobs.js.
GRAPHILE_WORKER: Final = Ladder("Graphile Worker", 25, lambda n, _: math.exp(min(n, 10)))
# 0.53.0: internal/retrypolicy/default.go, and MaxAttemptsDefault.
RIVER: Final = Ladder("River", 25, lambda n, random: n**4 * random.uniform(0.9, 1.1))
# 8.1.7: lib/sidekiq/job_retry.rb, which counts from 0 and allows 25 retries after the first run.
SIDEKIQ: Final = Ladder(
    "Sidekiq", 26, lambda n, random: (n - 1) ** 4 + 15 + random.randrange(10 * n)
)
LADDERS: Final = (GRAPHILE_WORKER, RIVER, SIDEKIQ)
