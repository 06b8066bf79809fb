"""Prometheus counters and histograms of one runner, by queue and handler.

They count only what this process did, so that they can be added up over all runners. The state of
the queues is the same for every runner; it is in `rdq_runner.monitoring.gauges`.
"""

import json
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Final, get_args

from prometheus_client import CollectorRegistry, Counter, Histogram
from prometheus_client.registry import Collector

from rdq_runner.database.enumerations import DEAD_REASONS
from rdq_runner.database.rows import Tick
from rdq_runner.tasks.leases import Lease, by_handler
from rdq_runner.tasks.outcomes import ErrorClass

# Producers choose the names of handlers, and every name costs memory here and in Prometheus.
# Therefore only handlers that this runner has get a label of their own, and only so many.
UNKNOWN: Final = "_unknown"
"""The label of handlers that this runner does not have."""
OTHER: Final = "_other"
"""The label of handlers beyond `MOST_PAIRS`."""
MOST_PAIRS: Final = 500

_PAIR: Final = ("queue", "handler")
_SECONDS: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800)


class Metrics:
    """The counters and histograms of one runner; safe for threads.

    :param registry: the registry to add them to; their names begin with ``rdq_``.
    :param knows: returns whether this runner has a handler, given the queue and the handler.
    :raises ValueError: if the registry has the metrics of another runner.
    """

    def __init__(
        self, registry: CollectorRegistry, knows: Callable[[str, str], bool] = lambda *_: True
    ) -> None:
        self._registry = registry
        self._knows = knows
        self._pairs: dict[tuple[str, str], _Pair] = {}
        self._lock = threading.Lock()
        self._collectors: list[Collector] = []
        # First, because without labels it creates its value at once, which can fail.
        self._upkeep_failures = self._counter(
            "rdq_upkeep_failures",
            "Parts of this runner's ticks that failed, such as the retention of a queue.",
        )
        self._upkeep = self._counter(
            "rdq_upkeep",
            "Tasks that this runner's ticks have reclaimed, given_up at their deadline,"
            " redriven or purged. Many reclaims mean that runners die or lose the database.",
            ["action"],
        )
        self._attempts = self._counter(
            "rdq_attempts",
            "Reported attempts: SUCCEEDED, FAILED (with its final class), RELEASED, or STALE"
            " after a lost lease, a cancel or a repeated report. STILL_DEAD is the failure of a"
            " dead letter that recovery has tried. Steady releases outside a deploy"
            " usually mean a missing handler, unless the handler snoozes.",
            [*_PAIR, "outcome", "error_class"],
        )
        self._duration = self._histogram(
            "rdq_attempt_duration_seconds",
            "Histogram of the time from claim to success or failure; compare it with"
            " handler_timeout.",
        )
        self._claim_latency = self._histogram(
            "rdq_claim_latency_seconds",
            "Histogram of the time from due to claimed; if it grows, add concurrency or runners.",
        )
        self._retries = self._counter("rdq_retries", "Failed attempts that will be retried.", _PAIR)
        self._rescued = self._counter(
            "rdq_successes_after_retry", "Successes of tasks that had an earlier attempt.", _PAIR
        )
        self._dead = self._counter(
            "rdq_dead_letters",
            "Tasks that died in a report, claim or tick of this runner. It misses other deaths,"
            " more so behind a transaction pooler, so prefer rdq_queue_dead.",
            [*_PAIR, "reason"],
        )
        self._lost = self._counter(
            "rdq_heartbeats_lost",
            "Leases lost while the handler was still running, so work may have run twice.",
            _PAIR,
        )
        self._revoked = self._counter(
            "rdq_leases_revoked",
            "Those of the lost leases that had not run out, as when a task is cancelled.",
            _PAIR,
        )
        self._resends = self._counter(
            "rdq_callback_resends",
            "Callbacks that were sent twice in one attempt, because a reused connection was stale."
            " A few are usual when a receiver restarts.",
            _PAIR,
        )
        self.ticked(Tick(0, 0, 0, 0))

    def _counter(self, name: str, text: str, labels: Sequence[str] = ()) -> Counter:
        self.show(counter := Counter(name, text, labels, registry=None))
        return counter

    def _histogram(self, name: str, text: str) -> Histogram:
        self.show(histogram := Histogram(name, text, _PAIR, buckets=_SECONDS, registry=None))
        return histogram

    def show(self, collector: Collector) -> None:
        """Add a collector to the registry; `close` removes it.

        :raises ValueError: if the registry already has metrics of the same names.
        """
        try:
            self._registry.register(collector)
        except ValueError:
            self.close()
            raise
        self._collectors.append(collector)

    def close(self) -> None:
        """Remove everything from the registry, so that another runner can use it."""
        while self._collectors:
            self._registry.unregister(self._collectors.pop())

    def claimed(self, leases: Iterable[Lease]) -> None:
        """Count claimed tasks."""
        for names, group in by_handler(leases):
            pair = self._pair(*names)
            for lease in group:
                pair.claim_latency.observe(lease.claim.waited_seconds)

    def succeeded(self, leases: Iterable[Lease]) -> None:
        """Count attempts that succeeded, after the database has answered their report."""
        for names, group in by_handler(leases):
            pair = self._pair(*names)
            for lease in group:
                pair.duration.observe(lease.seconds)
            pair.attempts("SUCCEEDED", "").inc(len(group))
            if rescued := [lease for lease in group if lease.claim.attempt_no > 1]:
                pair.rescued.inc(len(rescued))

    def ended(
        self,
        leases: Iterable[Lease],
        outcome: str,
        stale: bool,
        error_class: str | None = None,
        dead_reason: str | None = None,
    ) -> None:
        """Count attempts that did not just succeed, after the database has answered their report.

        :param outcome: the outcome in the history.
        :param stale: whether the report had no effect, because the claim was no longer held.
        """
        for names, group in by_handler(leases):
            pair = self._pair(*names)
            if outcome != "RELEASED":
                for lease in group:
                    pair.duration.observe(lease.seconds)
            if stale:
                pair.attempts("STALE", "").inc(len(group))
                continue
            pair.attempts(outcome, error_class or "").inc(len(group))
            if dead_reason == "CANCELLED":  # it was withdrawn, which must raise no alert
                continue
            if dead_reason:
                pair.dead(dead_reason).inc(len(group))
            elif outcome == "FAILED":
                pair.retries.inc(len(group))

    def lost(self, lease: Lease) -> None:
        """Count a lease that was lost while the handler was still running."""
        pair = self._pair(lease.claim.queue, lease.claim.handler)
        if time.monotonic() < lease.expires_at:
            pair.revoked.inc()
        pair.lost.inc()

    def resent(self, lease: Lease) -> None:
        """Count a callback that was sent twice."""
        self._pair(lease.claim.queue, lease.claim.handler).resends.inc()

    def ticked(self, tick: Tick) -> None:
        """Count the tasks that a tick has processed, and its failures."""
        for action, count in tick.moved.items():
            self._upkeep.labels(action).inc(count)
        self._upkeep_failures.inc(len(tick.problems or ()))

    def announced(self, notice: str, session: str) -> None:
        """Count dead letters that the database has announced with ``NOTIFY rdq_dead``.

        :param notice: the payload of the notification.
        :param session: the session of this runner that caused them. Deaths of the session "reports"
            are counted by `ended`, which also works behind a pooler, where no notification arrives.
        """
        death = json.loads(notice)
        if session != "reports":
            pair = self._pair(death["queue"], death["handler"])
            pair.dead(death["reason"]).inc(death["count"])

    def _pair(self, queue: str, handler: str) -> "_Pair":
        pair = self._pairs.get((queue, handler))
        if pair:
            return pair
        with self._lock:
            handler = self.label(queue, handler)
            if (queue, handler) not in self._pairs:
                self._pairs[queue, handler] = self._new_pair(queue, handler)
            return self._pairs[queue, handler]

    def label(self, queue: str, handler: str) -> str:
        """Return the value of the label ``handler``."""
        if (queue, handler) in self._pairs:
            return handler
        if not self._knows(queue, handler):
            return UNKNOWN
        return handler if len(self._pairs) < MOST_PAIRS else OTHER

    def _new_pair(self, *pair: str) -> "_Pair":
        new = _Pair(
            self._claim_latency.labels(*pair),
            self._duration.labels(*pair),
            cache(partial(self._attempts.labels, *pair)),
            cache(partial(self._dead.labels, *pair)),
            self._retries.labels(*pair),
            self._rescued.labels(*pair),
            self._lost.labels(*pair),
            self._revoked.labels(*pair),
            self._resends.labels(*pair),
        )
        # Every series starts at zero, because increase() in Prometheus ignores the first value.
        for outcome in ("SUCCEEDED", "RELEASED", "STALE"):
            new.attempts(outcome, "").inc(0)
        for error_class in get_args(ErrorClass):
            new.attempts("FAILED", error_class).inc(0)
        for reason in DEAD_REASONS:
            if reason != "CANCELLED":  # only people cancel tasks, and not through a runner
                new.dead(reason).inc(0)
        return new


@dataclass(frozen=True, slots=True)
class _Pair:
    """The metrics of one queue and handler.

    They are kept here, because a look-up by labels takes longer than the counting itself.

    :param attempts: by outcome and error class.
    :param dead: by reason.
    """

    claim_latency: Histogram
    duration: Histogram
    attempts: Callable[[str, str], Counter]
    dead: Callable[[str], Counter]
    retries: Counter
    rescued: Counter
    lost: Counter
    revoked: Counter
    resends: Counter
