"""A Prometheus histogram that takes many values at once.

`Histogram.observe` takes two locks for each value, which is a twelfth of a runner's time for tasks
that succeed. So the values are counted here, and filled into the library's samples at a scrape.
"""

import os
import threading
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from functools import partial

from prometheus_client import Histogram, Metric
from prometheus_client.registry import Collector
from prometheus_client.samples import Sample

Observe = Callable[[Sequence[float]], None]


class BatchHistogram(Collector):
    """Shows what a `Histogram` would, for ascending bounds; safe for threads."""

    def __init__(
        self, name: str, text: str, labels: Sequence[str], bounds: Sequence[float]
    ) -> None:
        self._histogram = Histogram(name, text, labels, buckets=bounds, registry=None)
        self._labels = labels
        self._bounds = bounds
        self._lock = threading.Lock()
        self._series: dict[tuple[str, ...], list[float]] = {}
        """By labels: a count for each bound and for infinity, then the sum."""

    def labels(self, *values: str) -> Observe:
        """Return the function that counts values with these labels."""
        with self._lock:
            series = self._series.setdefault(values, [0.0] * (len(self._bounds) + 2))
            child = self._histogram.labels(*values)
        # In its multiprocess mode, the library is scraped from files that only it can write.
        has_files = "PROMETHEUS_MULTIPROC_DIR" in map(str.upper, os.environ)
        bucket_of = partial(bisect_left, self._bounds)

        def observe(amounts: Sequence[float]) -> None:
            with self._lock:
                series[-1] += sum(amounts)
                for bucket in map(bucket_of, amounts):
                    series[bucket] += 1
            for amount in amounts if has_files else ():
                child.observe(amount)

        return observe

    def describe(self) -> Iterable[Metric]:
        """Name the metric, so that a registry can refuse a second one."""
        return self._histogram.describe()

    def collect(self) -> Iterable[Metric]:
        """Return the metric with its samples."""
        [metric] = self._histogram.collect()
        with self._lock:
            copy = {values: [*series] for values, series in self._series.items()}
        metric.samples = [
            self._filled(sample, copy[tuple(sample.labels[name] for name in self._labels)])
            for sample in metric.samples
        ]
        return [metric]

    def _filled(self, sample: Sample, series: list[float]) -> Sample:
        if sample.name.endswith("_created"):
            return sample
        if sample.name.endswith("_sum"):
            return sample._replace(value=series[-1])
        last = bisect_left(self._bounds, float(sample.labels.get("le", "inf")))
        return sample._replace(value=sum(series[: last + 1]))
