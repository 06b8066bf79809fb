"""An outage, what becomes of each task in it, and the figures that sum those up."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

MINUTE: Final = 60
HOUR: Final = 60 * MINUTE


@dataclass(frozen=True)
class Outage:
    """A service is down from second 0, and a task for it arrives in the middle of each gap.

    So the service never returns just as a task arrives, which would show its return at once.

    :param tasks: that arrive while it is down. Only these count, but more follow.
    :param gap: the seconds from one task to the next.
    """

    tasks: int
    gap: float

    @property
    def end(self) -> float:
        """The second at which the service returns."""
        return self.tasks * self.gap

    def arrival(self, number: int) -> float:
        """Return the second at which a task arrives; the first has the number 0."""
        return (number + 0.5) * self.gap


@dataclass(frozen=True)
class Fate:
    """What became of a task.

    :param wait: the seconds from the service's return to the delivery; None if it stayed dead.
    """

    failed_calls: int
    wait: float | None


@dataclass(frozen=True)
class Result:
    """What became of all tasks. The waits are of the delivered ones, and None if there are none.

    :param dead: the share, from 0 to 1.
    :param failed_calls: the mean of all tasks.
    """

    dead: float
    failed_calls: float
    median_wait: float | None = None
    longest_wait: float | None = None

    @classmethod
    def of(cls, fates: Sequence[Fate]) -> "Result":
        """Sum up; there must be at least one task."""
        waits = [fate.wait for fate in fates if fate.wait is not None]
        return cls(
            dead=(len(fates) - len(waits)) / len(fates),
            failed_calls=statistics.fmean(fate.failed_calls for fate in fates),
            median_wait=statistics.median(waits) if waits else None,
            longest_wait=max(waits, default=None),
        )


def duration(seconds: float | None) -> str:
    """Return a wait in the unit that suits it, and nothing for None."""
    if seconds is None:
        return ""
    if seconds < MINUTE:
        return f"{seconds:.0f} s"
    if seconds >= HOUR:
        return f"{seconds / HOUR:.1f} h"
    return f"{seconds / MINUTE:.{1 if seconds < 10 * MINUTE else 0}f} min"


def percent(share: float) -> str:
    """Return a share in percent, with a decimal where it would else read as none or all."""
    return f"{share * 100:.{1 if 0 < min(share, 1 - share) < 0.01 else 0}f} %"
