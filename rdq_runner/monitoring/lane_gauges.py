"""Prometheus gauges of lanes. No lane is a label, because producers can create any number."""

from collections.abc import Iterator, Sequence
from typing import Final

from prometheus_client.core import GaugeMetricFamily

from rdq_runner.database.rows import LaneStats

CAUSES: Final = (
    "paused",
    "breaker",
    "dead_head",
    "order",
    "max_running",
    "rate",
    "queue_paused",
    "queue_max_running",
)
"""The values of ``blocked_by`` in ``rdq.lanes``."""

_COUNTS: Final = {
    "open_breakers": "Lanes whose breaker is open or probing, or that wait for Retry-After.",
    "paused": "Lanes that are paused.",
    "dead_heads": "Strict lanes that a dead letter stops; counted up to 1000.",
    "waiting": "Lanes in which tasks wait; counted up to 200.",
}


def lane_gauges(queues: Sequence[LaneStats]) -> Iterator[GaugeMetricFamily]:
    """Yield the gauges. Zeros are included, or an average over time would be too high."""
    for name, text in _COUNTS.items():
        count = GaugeMetricFamily(f"rdq_lanes_{name}", text, labels=["queue"])
        for stats in queues:
            count.add_metric([stats.queue], getattr(stats, name))
        yield count
    ratio = GaugeMetricFamily(
        "rdq_lanes_blocked_ratio",
        f"Share of the waiting lanes that can start no task now, by cause: {', '.join(CAUSES)}."
        " If a limit blocks them most of the time (avg_over_time), more runners will not help.",
        labels=["queue", "cause"],
    )
    for stats in queues:
        for cause in CAUSES:
            share = stats.blocked.get(cause, 0) / max(stats.waiting, 1)
            ratio.add_metric([stats.queue, cause], share)
    yield ratio
