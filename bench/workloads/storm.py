"""A retry storm: each task fails with a stack of some twenty lines, and is retried at once.

Each message names its task's order, so no two tasks have the same stack.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from bench.case import RIVAL, RIVAL_ROUNDS, ROUNDS, Case, Options, run_worker, run_workers
from bench.contender import Work, Works
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.meter import resident_bytes
from bench.payloads import payloads
from bench.peer import Peer
from bench.stage import Stage
from bench.tenfold import MEMORY, tenfold

TASKS = 2_000
CONCURRENCY = 100


def cases(options: Options) -> Sequence[Case]:
    """Three failures and a success, with threads and with coroutines; four, and then it is dead.

    Only on request: ten times the tasks, where a process's first second counts for less.
    """

    def case(
        variant: str,
        work: Work,
        concurrency: int = CONCURRENCY,
        requires: tuple[type[Any], ...] = (Works,),
        peers: tuple[str, ...] | None = None,
        tasks: int = options.tasks or TASKS,
    ) -> Case:
        def run(contender: Works | Peer, stage: Stage) -> Figures:
            return run_workers(contender, stage, work, concurrency, tasks, 1)

        rounds = RIVAL_ROUNDS if Peer in requires else ROUNDS
        return Case("retry storm", variant, requires, run, peers, rounds=rounds)

    many = 10 * (options.tasks or TASKS)
    long = f"to success, {CONCURRENCY} coroutines, tenfold"
    return [
        case(f"to success, {CONCURRENCY} threads", "storm"),
        case(f"to success, {CONCURRENCY} coroutines", "storm async", CONCURRENCY, (Works, Peer)),
        # Graphile Worker holds 500 jobs at once, whatever its concurrency.
        case("to success, 500 coroutines", "storm async", 500, (Rdq, Peer), (RIVAL,)),
        case(f"to death, {CONCURRENCY} threads", "doom"),
        replace(
            case(long, "storm async", CONCURRENCY, (Rdq, Peer), (RIVAL,), many), is_usual=False
        ),
    ]


def growth(options: Options) -> Sequence[Case]:
    """A storm, and then one of ten times the tasks."""
    tasks = options.tasks or TASKS

    def measure(rdq: Rdq, stage: Stage, times: int) -> Figures:
        peaks: list[int] = []
        figures = run_worker(
            rdq,
            stage,
            "storm async",
            CONCURRENCY,
            payloads(times * tasks),
            drained=lambda pid: peaks.append(resident_bytes(pid, peak=True)),
        )
        return replace(figures, extra={MEMORY: peaks[0]})

    return [tenfold("growth, storm", f"{tasks:,} tasks, then {10 * tasks:,}", measure)]
