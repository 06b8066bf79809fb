"""Decides when the silence about a returned message counts as success.

Three things have to happen, in this order: the consumer reaches the message, a whole window passes,
and the intakes have read all that was in the source by then. Times are those of `time.monotonic`
in this process, so no broker's clock matters. A new connection starts again, which only delays.

A log shows when its consumer has acknowledged a message, so only its source needs this.
"""

import math
from collections import deque
from collections.abc import Mapping
from typing import Any, Final

from rdq_brokers.adapter import Progress

# So many times are remembered for each window, however long it is.
_STEPS: Final = 20


class Readers:
    """Follows the readers of one queue, topic or stream."""

    def __init__(self) -> None:
        self.read_until = -math.inf
        """They have acknowledged everything that was there at this time."""
        self._mark: tuple[float, Mapping[Any, int]] | None = None

    def see(self, asked_at: float, progress: Progress) -> None:
        """Take in the broker's answer to a question that was asked at this time."""
        if progress.lag == 0:
            self.read_until, self._mark = asked_at, None
        elif progress.ends:
            if self._mark and _has_reached(progress, self._mark[1]):
                self.read_until, self._mark = self._mark[0], None
            self._mark = self._mark or (asked_at, progress.ends)


def _has_reached(progress: Progress, ends: Mapping[Any, int]) -> bool:
    # An end moves back if the log is truncated or made anew.
    return all(
        progress.acknowledged.get(partition, 0) >= min(end, progress.ends.get(partition, 0))
        for partition, end in ends.items()
    )


class Silence:
    """Follows the consumer of one destination."""

    def __init__(self, window: float) -> None:
        self._window = window
        self._consumer = Readers()
        # Pairs of times: what was sent before the first had reached the consumer by the second.
        self._reached: deque[tuple[float, float]] = deque(maxlen=4 * _STEPS)
        self.is_listening = False

    def see(self, asked_at: float, answered_at: float, progress: Progress | None) -> None:
        """Take in what the broker says of the consumer; None if that shows no life."""
        self.is_listening = progress is not None and progress.is_listening
        if progress is None:
            self._reached.clear()
            return
        self._consumer.see(asked_at, progress)
        sent_before = self._consumer.read_until if progress.ends else asked_at
        if sent_before == -math.inf or len(self._reached) == self._reached.maxlen:
            return
        if not self._reached or answered_at - self._reached[-1][1] >= self._window / _STEPS:
            self._reached.append((sent_before, answered_at))

    def settled(self, source_read_until: float) -> float | None:
        """Return the time before which every sent message has succeeded, if there is news."""
        sent_before = None
        while self._reached and self._reached[0][1] + self._window <= source_read_until:
            sent_before, _ = self._reached.popleft()
        return sent_before
