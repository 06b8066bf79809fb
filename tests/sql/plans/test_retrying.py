"""What a look at retrying tasks costs does not grow with them, but for two passes over the tickets.

With RDQ_TEST_FULL=1 there are a million, and times are printed (``pytest -s``).
"""

import time

import pytest

from tests.conftest import Connection
from tests.sql.plans.growth import Costs, assert_no_growth
from tests.support import pages
from tests.support.pool import Pool
from tests.support.waiting import FULL

TASKS = 1_000_000 if FULL else 25_000
TICKETS_IN_A_PAGE = 50
# Besides two passes over the tickets.
PAGES = {
    "select * from rdq.retry_groups()": 150_000,
    "select * from rdq.retry_list()": 150_000,
    "select * from rdq.queue_stats": 20_000,
    "select * from rdq.queue_overview()": 20_000,
    "select * from rdq.snooze_stats()": 10_000,
    "select * from rdq.doctor()": 20_000,
    "select rdq.advance_run(run_id, 2000) from rdq.runs": 100_000,
}

# One partner is down. Beside it, 30 tasks of another lane and 2 of another queue have other causes.
_FILL = r"""
create temporary table member as
select
  n, rdq.uuid_v7() as id, case when n <= 2 then 'small' else 'q' end as queue,
  case when n <= 32 then 'globex' else 'acme' end as lane,
  case when n <= 2 then 'KeyError' when n <= 32 then 'Rejected' else 'ConnectError' end as type
from generate_series(1, {tasks}) n;

insert into rdq.task (id, queue, handler, payload, created_at, lane, seq)
select id, queue, 'notify', 'x', now(), lane, n from member;

insert into rdq.attempt (
  task_id, attempt_no, life, queue, outcome, error_class, error_type, message, stack, started_at,
  finished_at
)
select
  id, 1, 0, queue, 'FAILED', 'TRANSIENT', type, 'order ' || n || ' could not be delivered',
  E'Traceback (most recent call last):\n'
    || repeat(E'  File "/app/shop.py", line 17, in notify\n    post(order)\n', 4) || type,
  now(), now()
from member;

insert into rdq.due (task_id, queue, due_at, life, lane_id, seq)
select id, queue, now() + (10 + 10 * random()) * interval '1 minute', 0, lane_id, n
from member
join (
  select *, rdq._lane_id(queue, lane) as lane_id from (select distinct queue, lane from member) l
  offset 0
) l using (queue, lane);
"""


@pytest.mark.slow
def test_a_look_at_a_storm_reads_a_sample_and_finds_the_small_causes(database_pool: Pool) -> None:
    assert_no_growth(database_pool, _looks, TASKS // 2, TASKS)


def _looks(db: Connection, size: int) -> Costs:
    costs: Costs = {}
    db.execute("select rdq.create_queue('q'), rdq.create_queue('small')")
    db.execute(_FILL.format(tasks=size).encode())
    db.execute("vacuum analyze rdq.due, rdq.task, rdq.attempt")
    groups = db.execute("select error_type, count from rdq.retry_groups()").fetchall()
    assert [error_type for error_type, _ in groups] == ["ConnectError", "Rejected", "KeyError"]
    assert [count for _, count in groups] == [pytest.approx(size, rel=0.05), 30, 2]
    db.execute("""select rdq.start_run(
        'redrive', '{"queue": "q"}', '{"slow_start": false}', max_tasks => 1)""")
    for query, most in PAGES.items():
        with pages.counted(db) as touched:
            began_at = time.perf_counter()
            db.execute(query.encode())
            seconds = time.perf_counter() - began_at
        print(f"{seconds:6.3f} s, {touched.pages:7} pages  {query}")
        costs[query] = max(touched.pages - 2 * size / TICKETS_IN_A_PAGE, 0)
        assert costs[query] <= most, query
    # A lane in which nothing waits is not searched for among the others.
    idle = "select rdq._lane_name(rdq._lane_id('q', 'idle')), rdq.lane_status('q', 'idle')"
    db.execute(idle)
    with pages.counted(db) as touched:
        db.execute(idle)
    assert touched.pages < 200
    return costs


@pytest.mark.slow
def test_a_tick_finds_a_small_cause_beside_a_storm_in_a_fixed_number_of_pages(
    database_pool: Pool,
) -> None:
    assert_no_growth(database_pool, _ticks, TASKS // 5, TASKS)


def _ticks(db: Connection, size: int) -> Costs:
    costs: Costs = {}
    db.execute("""select rdq.create_queue('small'),
        rdq.create_queue('q', '{"on_event": {"queue": "small", "handler": "chat"}}')""")
    db.execute(_FILL.format(tasks=size).encode())
    db.execute("""insert into rdq.outcome (queue, at, kind, ticket_at, task_ids, lane_ids, errors)
        select queue, now() + min(n) * interval '1 microsecond', 'FAILED', now(), array_agg(id),
          array_agg(rdq._lane_id(queue, lane)), array_agg(hashtext(type)::text)
        from member group by queue, n / 100""")
    db.execute("analyze rdq.due, rdq.task, rdq.attempt")
    db.execute("begin; select rdq.tick(); rollback")
    for most in (20_000, 500):  # the second finds no notes
        begin = time.monotonic()
        query = "explain (analyze, buffers, format json) select rdq.tick()"
        with pages.counted(db) as touched:
            [([explained],)] = db.execute(query).fetchall()
        read = explained["Plan"]["Shared Hit Blocks"] + explained["Plan"]["Shared Read Blocks"]
        print(f"a tick: {read} pages, {time.monotonic() - begin:.3f} s")
        assert read < most
        costs[f"below {most}"] = touched.pages
        while db.execute("select from rdq.outcome limit 1").fetchall():
            db.execute("select rdq.tick()")
    told = db.execute("""select convert_from(payload, 'UTF8')::jsonb ->> 'error_type'
        from rdq.task where handler = 'chat' order by 1""")
    assert told.fetchall() == [("ConnectError",), ("Rejected",)]
    return costs
