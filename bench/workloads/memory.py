"""The memory of a worker through a long drain, and when large payloads follow small ones."""

import threading
from collections.abc import Sequence
from dataclasses import replace

from bench.case import Case, Options, run_worker
from bench.contender import Works
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.meter import resident_bytes
from bench.payloads import payloads
from bench.stage import Stage
from bench.tables import PEAK

TASKS = 200_000
PAYLOAD_BYTES = 1024
CONCURRENCY = 100
EVERY_SECONDS = 0.25
MIB = 1024**2
SMALL_TASKS = 3_000
"""Enough for a runner to learn that its handlers are quick."""
LARGE_TASKS = 600
DEFAULT_CONCURRENCY = 8


def cases(options: Options) -> Sequence[Case]:
    """Payloads of 1 KiB, of which 5 % fail once; the default runner with payloads of 1 MiB."""
    count = options.tasks or TASKS
    large = min(options.tasks or LARGE_TASKS, LARGE_TASKS)

    def run(contender: Works, stage: Stage) -> Figures:
        return _measure(contender, stage, count)

    def surprised(rdq: Rdq, stage: Stage) -> Figures:
        peaks: list[int] = []
        figures = run_worker(
            rdq,
            stage,
            "no-op",
            DEFAULT_CONCURRENCY,
            payloads(SMALL_TASKS) + payloads(1, MIB) * large,
            drained=lambda pid: peaks.append(resident_bytes(pid, peak=True)),
        )
        return replace(figures, extra={PEAK: peaks[0] / MIB})

    mixed = f"{large} payloads of 1 MiB after small ones, {DEFAULT_CONCURRENCY} threads"
    return [
        Case("memory", f"{count:,} tasks, {CONCURRENCY} threads", (Works,), run),
        Case("memory", mixed, (Rdq,), surprised),
    ]


def _measure(contender: Works, stage: Stage, count: int) -> Figures:
    samples: list[int] = []
    ended = threading.Event()

    def sample(pid: int) -> None:
        while not ended.wait(EVERY_SECONDS):
            samples.append(resident_bytes(pid))

    threads: list[threading.Thread] = []

    def watch(pid: int) -> None:
        threads.append(threading.Thread(target=sample, args=[pid], daemon=True))
        threads[0].start()

    texts = payloads(count, PAYLOAD_BYTES)
    peaks: list[int] = []
    try:
        figures = run_worker(
            contender,
            stage,
            "mostly",
            CONCURRENCY,
            texts,
            watch,
            drained=lambda pid: peaks.append(resident_bytes(pid, peak=True)),
        )
    finally:
        ended.set()
        for thread in threads:
            thread.join()
    return replace(figures, extra={**_quarters(samples), PEAK: peaks[0] / MIB})


def _quarters(samples: Sequence[int]) -> dict[str, float]:
    """Return the greatest of each quarter of the time, in MiB."""
    size = max(len(samples) // 4, 1)
    quarters = [samples[begin : begin + size] for begin in range(0, size * 4, size)]
    return {
        f"RSS in quarter {number}, MiB": max(quarter) / MIB
        for number, quarter in enumerate(quarters, 1)
        if quarter
    }
