"""Lanes keep their promises with real runners: through crashes, an outage and a flood.

By default the tests are small, and check only counts and order. With ``RDQ_TEST_FULL=1`` they take
minutes and also check times, so the machine should be idle. ``pytest -s`` shows their figures.
"""

import socket
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from typing import Any, LiteralString

import pytest

from rdq_runner import NewTask, submit, submit_many
from tests.conftest import Connect, Connection
from tests.runner.callbacks.receivers import Receiver, Request, answer
from tests.support.invariants import assert_conserved
from tests.support.queues import Queue
from tests.support.runners import Run, RunnerProcess
from tests.support.waiting import FULL, wait_until

PATIENCE_SECONDS = 1200 if FULL else 300
SURVIVES_CRASHES = {"lease": "1 second", "max_attempts": 100, "vanish_limit": 100}

pytestmark = pytest.mark.timeout(2 * PATIENCE_SECONDS)


def value(db: Connection, query: LiteralString, *arguments: object) -> Any:
    """Return the only value of a query."""
    [(found,)] = db.execute(query, arguments)
    return found


def fill(db: Connection, lanes: Iterable[str], each: int, handler: str = "work") -> None:
    """Submit the same number of tasks to each lane, in one transaction."""
    with db.transaction():
        for lane in lanes:
            task: NewTask = {"handler": handler, "payload": "", "lane": lane}
            for done in range(0, each, 1000):
                submit_many(db, "q", [task] * min(each - done, 1000))


def drain(db: Connection, lanes: Iterable[str]) -> None:
    """Wait until no task of the lanes waits or runs."""
    live = "select running + waiting from rdq.lane_status('q', %s)"
    wait_until(lambda: not any(value(db, live, lane) for lane in lanes), PATIENCE_SECONDS)


def attempts(db: Connection, outcome: str) -> int:
    """Count the attempts with an outcome."""
    return int(value(db, "select count(*) from rdq.attempt where outcome = %s", outcome))


class Fleet:
    """Runners with eight slots each."""

    def __init__(self, db: Connection, run: Run, size: int) -> None:
        self.kills = 0
        self._db = db
        self._run = run
        self._names = map(str, count())
        self._runners: dict[str, RunnerProcess] = {}
        self._grow(size)

    def kill_one(self) -> None:
        """Kill the runner that has most leases with SIGKILL, and wait for its replacement."""
        busiest = (
            "select mode() within group (order by runner) from rdq.lease where runner = any(%s)"
        )
        names = list(self._runners)
        self._runners.pop(value(self._db, busiest, names) or names[0]).kill()
        self.kills += 1
        self._grow(1)

    def _grow(self, more: int) -> None:
        options = ["--handlers", "tests.acceptance.tenants", "--allow-destination", "127.0.0.1"]
        for _ in range(more):
            name = next(self._names)
            self._runners[name] = self._run("--name", name, "--poll-interval", "1", *options)
        started = "select array_agg(runner) @> %s::text[] from rdq.runners"
        wait_until(lambda: value(self._db, started, list(self._runners)))


@contextmanager
def sampling(db: Connection) -> Iterator[Counter[int]]:
    """Count every few milliseconds how many leases the fullest lane has."""
    fullest = (
        "select coalesce(max(n), 0) from (select count(*) from rdq.lease group by lane_id) l (n)"
    )
    samples: Counter[int] = Counter()
    ended = threading.Event()

    def sample() -> None:
        while not ended.wait(0.002):
            samples[value(db, fullest)] += 1

    with ThreadPoolExecutor() as pool:
        sampler = pool.submit(sample)
        try:
            yield samples
        finally:
            ended.set()
            sampler.result()


def test_limits_hold_and_no_lane_is_forgotten_while_runners_are_killed(
    db: Connection, queue: Queue, run: Run, connect: Connect
) -> None:
    lanes, limit, backlog = "abcdef", 3, 4000 if FULL else 600
    queue.alter(lane_max_running=limit, **SURVIVES_CRASHES)
    forgotten = (
        "select lane from rdq.lanes where waiting > 0 and (next_turn_at, blocked_by) is null"
    )
    fleet = Fleet(db, run, 3)
    end = time.monotonic() + (60 if FULL else 3)
    with sampling(connect()) as samples:
        while time.monotonic() < end or not attempts(db, "LEASE_EXPIRED"):
            missing = backlog - value(db, "select count(*) from rdq.due")
            fill(db, lanes, missing // len(lanes), "flaky")
            fleet.kill_one()
            assert db.execute(forgotten).fetchall() == []
        drain(db, lanes)
    tasks = value(db, "select count(*) from rdq.task")
    print(f"\n{tasks} tasks, {fleet.kills} kills, {attempts(db, 'LEASE_EXPIRED')} expired leases")
    print(f"samples by leases of the fullest lane: {dict(sorted(samples.items()))}")
    assert max(samples) == limit
    assert attempts(db, "SUCCEEDED") == tasks
    assert_conserved(db)


def latency(db: Connection, seconds: float) -> float:
    """Submit 50 tasks a second to another lane; return the p99 of their waits, in milliseconds."""
    tasks = []
    for _ in range(int(50 * seconds)):
        tasks.append(submit(db, "q", "work", "", lane="other"))
        time.sleep(0.02)
    drain(db, ["other"])
    p99 = """
        select percentile_cont(0.99) within group (order by a.started_at - t.created_at)
        from rdq.task t join rdq.attempt a on a.task_id = t.id
        where t.id = any(%s)
        """
    return float(value(db, p99, tasks).total_seconds() * 1000)


def recover(db: Connection, dependency: Receiver) -> list[int]:
    """End an outage; return the sizes of the first four waves of requests.

    The dependency answers a wave only when the breaker lets no more requests through.
    """
    held: list[threading.Event] = []
    waves: list[int] = []
    complete = "select blocked_by = 'breaker' and running = %s from rdq.lane_status('q', 'hook')"

    def hold(request: Request, connection: socket.socket) -> None:
        held.append(released := threading.Event())
        released.wait(PATIENCE_SECONDS)
        answer(200)(request, connection)

    def whole_wave() -> list[threading.Event]:
        wave = held[sum(waves) :]
        return wave if value(db, complete, len(wave)) else []

    dependency.behave = hold
    while len(waves) < 4:
        wave = wait_until(whole_wave)
        waves.append(len(wave))
        if len(waves) == 4:
            dependency.behave = answer(200)
        for released in wave:
            released.set()
    return waves


def test_an_outage_costs_few_attempts_and_ends_with_a_ramp(
    db: Connection, queue: Queue, run: Run
) -> None:
    # The seconds stand for ten minutes. The cooldown and its cap are the defaults at that scale.
    tasks, seconds = (100_000, 20) if FULL else (300, 1)
    sample, in_flight = 20, 12
    breaker = {"sample": sample, "cooldown": seconds / 20, "cap": seconds}
    queue.alter(lane_max_running=in_flight, breaker=breaker, max_attempts=3)
    openings = "select count(*) from rdq.audit where action = 'open_breaker'"
    with Receiver(answer(503)).running() as dependency:
        db.execute("select rdq.set_endpoint('q', 'hook', %s)", [dependency.url])
        Fleet(db, run, 2)
        idle = latency(db, seconds)
        fill(db, ["hook"], tasks, "hook")
        down = latency(db, seconds)
        wait_until(lambda: value(db, openings) > 1)
        waves = recover(db, dependency)
        up = latency(db, seconds)
        drain(db, ["hook"])
    failed, probes = attempts(db, "FAILED"), value(db, openings) - 1
    print(f"\n{tasks} tasks, {failed} failed attempts with {probes} probes, ramp {waves}")
    print(
        f"p99 of another lane: {down:.1f} ms in the outage, which is {down / up:.2f} of that with"
    )
    print(f"the dependency up, and {down / idle:.2f} of that in an empty queue")
    assert sample < failed <= sample + in_flight + probes
    assert len(dependency.requests) == tasks + failed
    assert value(db, "select count(*) from rdq.dead") == 0
    assert waves == [1, 2, 4, 8]
    assert not FULL or down <= 1.5 * up


def drain_times(db: Connection, lanes: list[str], each: int) -> list[float]:
    """Fill new lanes; return after how many seconds each was empty."""
    with db.transaction():
        fill(db, lanes, each)
        began_at = value(db, "select clock_timestamp()")
    drain(db, lanes)
    last = "select max(finished_at) from rdq.attempt where lane_id = rdq._lane_id('q', %s)"
    return [(value(db, last, lane) - began_at).total_seconds() for lane in lanes]


def test_a_tenant_that_floods_the_queue_does_not_starve_ten_others(
    db: Connection, queue: Queue, run: Run
) -> None:
    flood, each = (1_000_000, 100) if FULL else (10_000, 50)
    Fleet(db, run, 2)
    alone = drain_times(db, [f"alone {n}" for n in range(10)], each)
    fill(db, ["flood"], flood)
    wait_until(queue.in_flight)
    beside = drain_times(db, [f"beside {n}" for n in range(10)], each)
    starts = """
        select string_agg(left(t.lane, 1), '' order by a.started_at)
        from rdq.attempt a join rdq.task t on t.id = a.task_id
        """
    between = value(db, starts).strip("af").count("f")
    ratio = max(b / a for a, b in zip(alone, beside, strict=True))
    print(
        f"\nten tenants took {max(alone):.2f} s alone, and {max(beside):.2f} s beside {flood} tasks"
    )
    print(f"the worst ratio is {ratio:.2f}; the flood started {between} tasks, each tenant {each}")
    assert 0 < between <= 10 * each  # with more, the ten would take over twice as long
    assert value(db, "select waiting from rdq.lane_status('q', 'flood')") > 0
    assert not FULL or ratio <= 2


def test_strict_lanes_keep_their_order_through_failures_crashes_and_redrives(
    db: Connection, queue: Queue, run: Run
) -> None:
    width, length, heads = (50, 200, 10) if FULL else (10, 40, 4)
    lanes = [f"account {n}" for n in range(width)]
    dies_at = {lane: n * length // heads for n, lane in enumerate(lanes[:heads])}
    early, late = lanes[0:heads:2], lanes[1:heads:2]
    queue.alter(lane_order="strict", **SURVIVES_CRASHES)
    fleet = Fleet(db, run, 3)
    for n in range(length):
        names = {lane: "broken" if dies_at.get(lane) == n else "flaky" for lane in lanes}
        submit_many(db, "q", [{"handler": names[x], "payload": n, "lane": x} for x in lanes])

    def stopped() -> set[str]:
        return {
            x for (x,) in db.execute("select lane from rdq.lanes where blocked_by = 'dead_head'")
        }

    def redrive_twice(lane: str) -> None:
        start = """select done from rdq.start_run('redrive',
            jsonb_build_object('queue', 'q', 'lane', %s::text, 'states', 'dead'),
            '{"slow_start": false}')"""
        assert [value(db, start, lane) for _ in range(2)] == [1, 0]

    while early:
        fleet.kill_one()
        for lane in stopped().intersection(early):
            redrive_twice(lane)
            early.remove(lane)
    drain(db, set(lanes) - set(late))
    wait_until(lambda: stopped() == set(late))
    assert successes(db) == {x: [*range(dies_at[x] if x in late else length)] for x in lanes}
    for lane in late:
        redrive_twice(lane)
    drain(db, late)
    print(f"\n{width} lanes of {length} tasks, {heads} dead heads, {fleet.kills} kills")
    print(f"{attempts(db, 'FAILED')} failures, {attempts(db, 'LEASE_EXPIRED')} expired leases")
    assert successes(db) == {lane: [*range(length)] for lane in lanes}
    in_order = """
        select a.started_at >= lag(a.finished_at, 1, '-infinity') over (
          partition by t.lane order by t.seq, a.attempt_no
        )
        from rdq.attempt a join rdq.task t on t.id = a.task_id
        """
    assert set(db.execute(in_order)) == {(True,)}
    assert_conserved(db)


def successes(db: Connection) -> dict[str, list[int]]:
    """Return the payloads of each lane in the order in which they succeeded."""
    query = """
        select t.lane, array_agg(convert_from(t.payload, 'UTF8')::integer order by a.finished_at)
        from rdq.attempt a join rdq.task t on t.id = a.task_id
        where a.outcome = 'SUCCEEDED'
        group by t.lane
        """
    return dict(db.execute(query).fetchall())
