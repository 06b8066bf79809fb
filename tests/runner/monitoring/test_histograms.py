"""The histogram that takes many values at once shows what the library's own would."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry, Histogram
from prometheus_client.multiprocess import MultiProcessCollector

from rdq_runner.monitoring.histograms import BatchHistogram

BOUNDS = (0.005, 1, 2.5)


def test_it_has_the_samples_of_the_library() -> None:
    ours = BatchHistogram("seconds", "Time.", ["queue"], BOUNDS)
    theirs = Histogram("seconds", "Time.", ["queue"], buckets=BOUNDS, registry=None)
    batches: list[tuple[float, ...]] = [(0, 0.005, 0.0051), (), (1, 2.5, 99), (2,)]
    for queue, amounts in zip("abac", batches, strict=True):
        ours.labels(queue)(amounts)
        child = theirs.labels(queue)
        for amount in amounts:
            child.observe(amount)
    [got], [expected] = ours.collect(), theirs.collect()
    assert (got.name, got.type, got.documentation) == ("seconds", "histogram", "Time.")
    for one, other in zip(got.samples, expected.samples, strict=True):
        is_time = one.name == "seconds_created"
        assert one == (other._replace(value=one.value) if is_time else other)


def test_a_registry_refuses_a_second_one_of_the_same_name() -> None:
    registry = CollectorRegistry()
    registry.register(BatchHistogram("seconds", "Time.", ["queue"], BOUNDS))
    with pytest.raises(ValueError, match="Duplicated"):
        registry.register(BatchHistogram("seconds", "Time.", ["queue"], BOUNDS))


def test_another_process_can_scrape_it_in_multiprocess_mode(tmp_path: Path) -> None:
    program = (
        "from rdq_runner.monitoring.histograms import BatchHistogram\n"
        "BatchHistogram('seconds', 'Time.', ['queue'], [1]).labels('a')([0.5, 2])"
    )
    environment = {**os.environ, "PROMETHEUS_MULTIPROC_DIR": str(tmp_path)}
    subprocess.run([sys.executable, "-c", program], env=environment, check=True)
    registry = CollectorRegistry()
    MultiProcessCollector(registry, str(tmp_path))  # type: ignore[no-untyped-call]
    assert registry.get_sample_value("seconds_bucket", {"queue": "a", "le": "1.0"}) == 1
    assert registry.get_sample_value("seconds_sum", {"queue": "a"}) == 2.5
