"""Tasks in lanes, and in what others have in their place: groups and named queues."""

import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final

from bench.case import LOAD_BATCH, READY_SECONDS, Case, Options, check_executions, run_peer
from bench.contender import Groups
from bench.contenders.rdq import Rdq
from bench.figures import Figures
from bench.meter import resident_bytes
from bench.payloads import batches, payloads
from bench.peer import Peer
from bench.stage import DRAIN_SECONDS, Stage, TooSlow, wait_for
from bench.tenfold import MEMORY, tenfold

TASKS: Final = 5_000
SERIAL_TASKS: Final = 500
"""For one lane that runs one task at a time."""
STOPPED_TASKS: Final = 50_000
BATCH: Final = 100
SESSIONS: Final = 2
OPEN_BREAKER: Final = "beside an open breaker"
POLICIES: Final[Mapping[str, Mapping[str, object]]] = {
    "no limit": {},
    "limit 10": {"lane_max_running": 10},
    "limit 4 and a breaker": {"lane_max_running": 4, "breaker": {"cooldown": "1 hour"}},
    "a rate that is not reached": {"lane_per_second": 100_000},
    OPEN_BREAKER: {"breaker": {"cooldown": "1 hour"}},
}


def cases(options: Options) -> Sequence[Case]:
    """One lane, fifty, and one for each task: with each policy, and one task at a time."""
    tasks = options.tasks or TASKS
    found = [_with_policy("no lanes", {}, 0, tasks)]
    for name, lanes in (("1 lane", 1), ("50 lanes", 50), ("a lane each", tasks)):
        for policy, settings in POLICIES.items():
            found.append(_with_policy(f"{name}, {policy}", settings, lanes, tasks))
        count = min(tasks, SERIAL_TASKS * lanes)
        found += _one_at_a_time(f"{name}, one at a time", lanes, count)
    return found


def growth(options: Options) -> Sequence[Case]:
    """A runner in strict lanes, then with ten times the tasks: in longer lanes, or in more."""
    tasks = options.tasks or TASKS

    def case(lanes: int, more_lanes: int, one_by_one: bool = False) -> Case:
        def measure(rdq: Rdq, stage: Stage, times: int) -> Figures:
            count = lanes if times == 1 else more_lanes
            figures, peak = _run_in_order(rdq, stage, count, times * tasks, one_by_one)
            return replace(figures, extra={MEMORY: peak})

        variant = f"{tasks:,} tasks in {lanes:,} lanes, then {10 * tasks:,} in {more_lanes:,}"
        variant += ", submitted one by one" if one_by_one else ""
        return tenfold("growth, lanes", variant, measure)

    # The lanes of one call are served in the order of the indexes; others are scattered over them.
    many = [case(tasks, 10 * tasks, one_by_one) for one_by_one in (False, True)]
    return [case(50, 50), case(50, 500), *many]


def _with_policy(variant: str, settings: Mapping[str, object], lanes: int, tasks: int) -> Case:
    def run(rdq: Rdq, stage: Stage) -> Figures:
        with stage.session() as connection:
            rdq.set_policy(connection, **settings)
            if variant.endswith(OPEN_BREAKER):
                rdq.open_breaker(connection, STOPPED_TASKS)
        return drain(rdq, stage, lanes, tasks)

    return Case("lanes, SQL", variant, (Rdq,), run)


def _one_at_a_time(variant: str, lanes: int, tasks: int) -> list[Case]:
    def by_sql(contender: Groups, stage: Stage) -> Figures:
        with stage.session() as connection:
            contender.keep_order(connection)
        return drain(contender, stage, lanes, tasks)

    def by_worker(contender: Rdq | Peer, stage: Stage) -> Figures:
        if isinstance(contender, Peer):
            return run_peer(contender, stage, "no-op async", BATCH, tasks, 1, lanes)
        return _run_in_order(contender, stage, lanes, tasks)[0]

    return [
        Case("lanes, SQL", variant, (Groups,), by_sql),
        # Graphile Worker takes minutes for one lane, so it runs only if it and lanes are named.
        Case("lanes, worker", variant, (Rdq, Peer), by_worker, ("pg-boss",)),
    ]


def _run_in_order(
    rdq: Rdq, stage: Stage, lanes: int, tasks: int, one_by_one: bool = False
) -> tuple[Figures, int]:
    """Measure a runner in strict lanes; also return the most memory that it has had."""
    submit = rdq.submit_each_to_lane if one_by_one else rdq.submit_to_lanes
    with rdq.worker(stage, "no-op async", BATCH) as process, stage.session() as connection:
        rdq.keep_order(connection)
        wait_for(stage, rdq.ready(1), READY_SECONDS)
        with connection.transaction():
            submit(connection, payloads(tasks), _names(lanes, tasks))
            stage.meter.begin(stage.name)
        wait_for(stage, rdq.drained)
        figures = stage.meter.end(tasks)
        check_executions(rdq.executions(connection), "no-op", tasks)
        return figures, resident_bytes(process.pid, peak=True)


def _names(lanes: int, tasks: int) -> list[str]:
    """Return the lane of each task; empty names if there are no lanes."""
    return [f"lane-{number % lanes}" if lanes else "" for number in range(tasks)]


def drain(contender: Groups, stage: Stage, lanes: int, tasks: int) -> Figures:
    """Spread tasks over so many lanes, and measure two sessions that claim and complete them."""
    done = [0] * SESSIONS

    def work(session: int) -> None:
        # An empty claim is not the end: the other session may hold what the lanes allow.
        with stage.session() as connection:
            while (count := contender.drain_lanes(connection, BATCH)) or sum(done) < tasks:
                done[session] += count
                if time.monotonic() > stage.meter.began + DRAIN_SECONDS:
                    raise TooSlow(f"{sum(done)} of {tasks} tasks were drained")
                if not count:
                    time.sleep(0.005)

    with stage.session() as connection, ThreadPoolExecutor(SESSIONS) as pool:
        before = contender.executions(connection)
        texts, names = payloads(tasks), _names(lanes, tasks)
        began = time.monotonic()
        for batch in zip(batches(texts, LOAD_BATCH), batches(names, LOAD_BATCH), strict=True):
            contender.submit_to_lanes(connection, *batch)
        submits = tasks / (time.monotonic() - began)
        connection.execute("analyze")
        stage.meter.begin(stage.name)
        list(pool.map(work, range(SESSIONS)))
        figures = stage.meter.end(tasks, **{"bulk submit, tasks/s": submits})
        check_executions(contender.executions(connection) - before, "no-op", tasks)
        return figures
