"""Everything at once in a few lanes: limits and order hold, and no lane is ever stranded.

RDQ_TEST_LOAD_SECONDS says for how long; 3 by default.
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from random import Random

import pytest
from psycopg import Rollback
from psycopg.errors import SerializationFailure
from psycopg.types.json import Jsonb

from tests.sql.races.conftest import OpenSession
from tests.sql.races.sessions import Session
from tests.sql.races.test_load import suppress_refusals
from tests.sql.races.test_low_water import look
from tests.support.invariants import assert_conserved
from tests.support.waiting import PATIENT_FUNCTIONS, wait_until

SECONDS = float(os.environ.get("RDQ_TEST_LOAD_SECONDS", "3"))
LANES = "abcdef"
BREAKER = {"sample": 4, "cooldown": 0.01, "cap": 0.05}
FAILURES: list[dict[str, object] | None] = [
    *[None] * 12,
    {"class": "TRANSIENT"},
    {"class": "PERMANENT"},
    {"type": "http.429", "retry_after": 0.02},
]
OVER_THE_LIMIT = """
select l.lane_id
from rdq.lease l, rdq.queue q
group by rollup (l.lane_id), q.queue, q.max_running, q.lane_max_running, q.lane_order
having count(*) > case
  when l.lane_id is null then q.max_running
  when q.lane_order = 'strict' then 1
  else q.lane_max_running
end
"""
# Each producer has a handler of its own, and submits one task after the other.
OVERTAKEN = """
select id
from (
  select t.id, min(a.started_at) as started_at,
    lag(max(a.finished_at)) over (partition by t.lane, t.handler order by t.created_at) as free_at
  from rdq.task t
  join rdq.attempt a on a.task_id = t.id
  group by t.id
) t
where started_at < free_at
"""


@pytest.mark.slow
@pytest.mark.timeout(600 + SECONDS)
@pytest.mark.parametrize(
    "settings",
    [{}, {"lane_max_running": 2}, {"max_running": 3}, {"lane_order": "strict"}],
    ids=str,
)
def test_limits_and_order_hold_and_all_tasks_end_whatever_happens_at_once(
    first: Session, open_session: OpenSession, settings: dict[str, object]
) -> None:
    first.connection.execute(PATIENT_FUNCTIONS)
    first.alter(lease=0.2, **settings)
    end = time.monotonic() + SECONDS

    def play(session: Session, act: Callable[[Session, Random], None], random: Random) -> None:
        rounds = 0
        # On a busy machine, the time may be over before a session has compiled its functions.
        while (rounds := rounds + 1) <= 20 or time.monotonic() < end:
            with suppress_refusals(), suppress(SerializationFailure):
                act(session, random)

    def is_drained() -> bool:
        for lane in LANES:
            first.redrive_all(lane=lane)
        while claims := first.claim(100):
            first.report(claims)
        return not first.rows("select from rdq.tasks where status <> 'SUCCEEDED'")

    calls = []
    for seed, act in enumerate([produce, produce, work, work, work, relay, relay, operate, watch]):
        session = open_session()
        calls.append(session.start(play, session, act, Random(seed)))
    for call in calls:
        call.result(SECONDS + 60)
    first.execute("select rdq.resume_lane(queue, lane) from rdq.lanes where blocked_by = 'paused'")
    first.redrive_all(dead_reason="CANCELLED")
    wait_until(is_drained)
    assert first.rows("select from rdq.attempt")
    if "lane_order" in settings:
        assert first.rows(OVERTAKEN) == []


def produce(session: Session, random: Random) -> None:
    """Keep the lanes nearly empty, since that is when one can be forgotten."""
    lane = random.choice(LANES)
    if session.value("select waiting + dead < 3 from rdq.lane_status('q', %s)", lane):
        with session.transaction():
            for _ in range(random.randint(1, 6)):
                with session.connection.transaction(force_rollback=random.random() < 0.1):
                    session.submit(handler=f"h{session.pid}", lane=lane)


def work(session: Session, random: Random) -> None:
    """Claim, and then report and claim in one transaction; what is rolled back has to expire."""
    claims = session.claim(random.randint(1, 5))
    with session.transaction():
        if random.random() < 0.1:
            session.execute("set transaction isolation level repeatable read")
        session.report(claims, random.choices(FAILURES, k=len(claims)))
        claims = session.claim(random.randint(1, 5))
        if random.random() < 0.02:
            raise Rollback
    session.report(claims)


def relay(session: Session, random: Random) -> None:
    """Report successes and claim in one call, so that strict lanes are handed off."""
    claims = session.claim(random.randint(1, 6))
    for _ in range(5):
        claims = session.exchange(claims, random.randint(1, 6))
    session.report(claims)


def operate(session: Session, random: Random) -> None:
    lane = random.choice(LANES)
    match random.randrange(12):
        case 0:
            session.execute("select rdq.pause_lane('q', %s)", lane)
        case 1:
            own = {"weight": random.randint(1, 3), "per_second": random.choice([None, 200])}
            session.execute("select rdq.set_lane('q', %s, %s)", lane, Jsonb(own))
        case 2:
            session.alter(
                breaker=random.choice([None, BREAKER]),
                lane_on_dead=random.choice(["block", "park"]),
            )
        case 3:
            session.take_some("cancel", 1)
        case 4:
            session.take_some("purge", 1)
        case 5:
            session.redrive_all()
        case 6:
            look(session)
            session.tick()
        case 7 | 8:
            session.redrive_all(lane=lane)
        case _:
            session.execute("select rdq.resume_lane('q', %s)", lane)


def watch(session: Session, random: Random) -> None:
    assert session.rows(OVER_THE_LIMIT) == []
    if random.random() < 0.05:
        assert_conserved(session.connection)
