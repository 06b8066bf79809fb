"""Ready no-op tasks, through worker processes."""

from collections.abc import Sequence
from typing import Any

from bench.case import RIVAL, RIVAL_ROUNDS, ROUNDS, Case, Options, run_workers
from bench.contender import Work, Works
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.peer import Peer
from bench.stage import Stage

TASKS = 10_000
PAIR_TASKS = 50_000


def cases(options: Options) -> Sequence[Case]:
    """One process: threads as many as by default, and more; coroutines. Two with coroutines."""

    def case(
        variant: str,
        work: Work,
        concurrency: int,
        workers: int = 1,
        requires: tuple[type[Any], ...] = (Works,),
        peers: tuple[str, ...] | None = None,
    ) -> Case:
        tasks = options.tasks or (TASKS if workers == 1 else PAIR_TASKS)

        def run(contender: Works | Peer, stage: Stage) -> Figures:
            return run_workers(contender, stage, work, concurrency, tasks, workers)

        rounds = RIVAL_ROUNDS if Peer in requires else ROUNDS
        return Case("drain, worker", variant, requires, run, peers, rounds=rounds)

    return [
        case("8 threads", "no-op", 8),
        case("100 threads", "no-op", 100),
        case("100 coroutines", "no-op async", 100),
        case("2 processes, 100 coroutines each", "no-op async", 100, 2, (Works, Peer)),
        # Graphile Worker holds 500 jobs at once, whatever its concurrency.
        case("2 processes, 500 coroutines each", "no-op async", 500, 2, (Rdq, Peer), (RIVAL,)),
    ]
