"""To judge a cause costs the same, however many lanes and dead letters it has."""

import time

import pytest

from tests.conftest import Connection
from tests.sql.plans.growth import Costs, assert_no_growth
from tests.support import pages
from tests.support.pool import Pool
from tests.support.waiting import FULL

SIZE = 1_000_000 if FULL else 30_000

# A third has no lane, a third one lane, and the rest are spread over 10,000 lanes.
FILL = """
select rdq.create_queue('alerts');
select rdq.create_queue('q', '{{"on_event": {{"queue": "alerts", "handler": "chat"}}}}');
create temporary view letter as
select n, ('01890000-0000-7000-8000-' || lpad(to_hex(n), 12, '0'))::uuid as id,
  case n % 3 when 1 then 'big' when 2 then 'lane' || n % 10000 end as lane,
  now() - interval '2 hours' + n * interval '1 ms' as at,
  (select rdq.fingerprint('h', 'E', 'order 1')) as print
from generate_series(1, {size}) n;

insert into rdq.task (id, queue, handler, payload, created_at, lane, seq)
select id, 'q', 'h', 'x', at, lane, n from letter;
insert into rdq.attempt (
  task_id, attempt_no, life, queue, outcome, error_class, error_type, message, started_at,
  finished_at, lane_id
)
select id, no, 0, 'q', 'FAILED', 'TRANSIENT', 'E', 'order ' || n, at, at, rdq._lane_id('q', lane)
from letter, generate_series(1, 2) no;
insert into rdq.dead (
  task_id, queue, handler, life, dead_at, reason, error_type, fingerprint, lane_id, seq
)
select id, 'q', 'h', 0, at, 'EXHAUSTED', 'E', print, rdq._lane_id('q', lane), n from letter;
insert into rdq.incident_record (
  incident_id, queue, fingerprint, destination, lane, cause, handler, task_id, began_at, failed_at,
  reported_at, died_at, streak, expires_at
)
select distinct on (lane) rdq._incident_id(destination, print), 'q', print, destination, lane,
  print, 'h', id, at, at, at, at, 50, now() + interval '1 day'
from letter, rdq._destination('q', rdq._lane_id('q', lane), 'h') destination
where n > {size} - 30000
order by lane, n desc;

select rdq.submit('q', 'h', 'good', lane => l) from unnest(array['big', null]) l;
select rdq.complete(task_id, claim_token) from rdq.claim('{{q}}', 'w', 2);
"""
AGAIN = """
delete from rdq.incident_log;
delete from rdq.incident_lock;
update rdq.incident_record set worked_at = null, resolved_at = null, announced = '{new_cause}',
  announced_at = now() - interval '1 hour', review_at = null
"""
CAUSE = "jsonb_build_object('queue', 'q', 'cause', rdq.fingerprint('h', 'E', 'order 1'))"
LOOKS = {
    "select problems from rdq.tick()": (None, 30_000),
    f"select count(*) from rdq.cause_standing({CAUSE})": (100, 60_000),
    f'select finding from rdq.cause_standing({CAUSE} || \'{{"lane": "big"}}\')': (
        "lane_works",
        60_000,
    ),
    "select count(*) from rdq._lane_names('q')": (200, 10_000),
}


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_a_tick_and_a_look_read_a_bounded_part(database_pool: Pool) -> None:
    assert_no_growth(database_pool, _looks, SIZE // 2, SIZE)


def _looks(db: Connection, size: int) -> Costs:
    costs: Costs = {}
    db.execute(FILL.format(size=size).encode())
    for state in ("without statistics", "with them"):
        db.execute(AGAIN)
        for query, (expected, most_pages) in LOOKS.items():
            with pages.counted(db) as touched:
                began = time.monotonic()
                [(answer,)] = db.execute(query.encode())
                seconds = time.monotonic() - began
            print(f"{touched.pages} pages, {seconds:.3f} s: {query}")
            assert answer == expected
            assert touched.pages <= most_pages
            costs[f"{query} {state}"] = touched.pages
        db.execute("analyze")
    told = "select count(*) from rdq.task where headers ->> 'rdq.event' = 'cause_over'"
    assert db.execute(told).fetchone() == (2,)
    return costs
