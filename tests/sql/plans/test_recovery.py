"""What recovery costs with many lanes down, and that reports pay nothing for it.

With RDQ_TEST_FULL=1 there are 10,000 lanes and a million dead letters, and the times of ticks are
printed (``pytest -s``).
"""

import time
from statistics import median

import pytest

from tests.conftest import Connection
from tests.sql.plans.growth import Costs, assert_no_growth
from tests.support import pages
from tests.support.pool import Pool
from tests.support.waiting import FULL
from tools.demo.history import ROOT

LANES, LETTERS = (10_000, 1_000_000) if FULL else (1_600, 6_400)
_OUTAGE = """
with task as (
  insert into rdq.task (id, queue, handler, payload, created_at, lane, seq)
  select rdq.uuid_v7(), 'q', 'h', 'x', clock_timestamp(), 'lane ' || n %% %(lanes)s, n
  from generate_series(1, %(letters)s) n
  returning id, created_at as at, rdq._lane_id(queue, lane) as lane_id, seq
),
attempt as (
  insert into rdq.attempt (
    task_id, attempt_no, life, queue, outcome, error_class, error_type, started_at, finished_at,
    lane_id
  )
  select id, 1, 0, 'q', 'FAILED', 'TRANSIENT', 'Down', at, at, lane_id from task
),
dead as (
  insert into rdq.dead (
    task_id, queue, handler, life, dead_at, reason, error_class, error_type, fingerprint, lane_id,
    seq
  )
  select id, 'q', 'h', 0, at, 'EXHAUSTED', 'TRANSIENT', 'Down',
    (select rdq.fingerprint('h', 'Down', null)), lane_id, seq
  from task
)
insert into rdq.outcome (queue, at, kind, ticket_at, task_ids, lane_ids, errors)
select 'q', max(at), 'EXHAUSTED', min(at), array_agg(id), array_agg(lane_id),
  array_agg((select rdq.fingerprint('h', 'Down', null)))
from task
group by seq / 100
"""
_FAIL = """
select rdq.report(array_agg(task_id), array_agg(claim_token), array_agg(%s::jsonb))
from rdq.claim(array[%s], 'w', 100)
having count(*) > 0
"""
_DOWN = '{"type": "Down", "class": "TRANSIENT"}'
_CALLS = """
select funcname, sum(calls)
from pg_stat_xact_user_functions
join pg_proc p on p.oid = funcid
where calls > 0 and p.provolatile = 'v'
group by 1
"""
_SOON = """
update rdq.incident_record set probe_at = probe_at - interval '1 hour' where state = 'RESTING'
"""


def ticks(db, name):
    """Return the median of the pages that a tick reads."""
    costs, times = [], []
    for _ in range(60 if FULL else 7):
        db.execute("update rdq.probe_stream set probe_at = now(), paused_until = now()")
        with pages.counted(db) as touched:
            began = time.perf_counter()
            assert db.execute("select problems from rdq.tick()").fetchone() == (None,)
            times.append(1000 * (time.perf_counter() - began))
        costs.append(touched.pages)
        db.execute(_FAIL, [_DOWN, "q"])
    longest = ", ".join(f"{each:.0f}" for each in sorted(times)[-3:])
    print(f"{name}: median {median(times):.0f} ms, longest {longest} ms")
    return median(costs)


@pytest.mark.timeout(7200 if FULL else 900)
def test_a_tick_costs_no_more_with_more_lanes_and_letters(database_pool: Pool) -> None:
    assert_no_growth(database_pool, _ticks, LANES // 2, LANES)


def _ticks(db: Connection, size: int) -> Costs:
    costs: Costs = {}
    db.execute("select rdq.create_queue('alerts')")
    db.execute("""select rdq.create_queue('q', '{"recover": true, "max_attempts": 1,
                  "on_event": {"queue": "alerts", "handler": "chat"}}')""")
    db.execute("analyze")
    db.execute(_OUTAGE, {"lanes": size, "letters": size * LETTERS // LANES})

    costs["deaths"] = ticks(db, "while the deaths are read")
    assert costs["deaths"] < 14_000
    while db.execute("select exists (select from rdq.outcome)").fetchone()[0]:
        db.execute("select rdq.tick(10000)")
    assert db.execute("select count(state) from rdq.incident_record").fetchone() == (size,)
    db.execute(_SOON)
    # The full size has deeper indexes, and a hundred letters in each lane instead of four.
    costs["probes"] = ticks(db, "with all lanes due")
    assert costs["probes"] < (10_000 if FULL else 4_000)
    assert db.execute("select sum(probes) > 0 from rdq.incident_record").fetchone() == (True,)
    return costs


def test_reports_make_as_many_statements_with_recovery_as_without(db):
    db.execute("set track_functions = 'all'")
    calls = {}
    for queue, recover in (("with", "true"), ("without", "false")):
        settings = f'{{"recover": {recover}, "max_attempts": 2, "backoff_base": 0}}'
        db.execute("select rdq.create_queue(%s, %s)", [queue, settings])
        db.execute(
            "select rdq.submit(%s, 'h', 'x', lane => 'a') from generate_series(1, 50)", [queue]
        )
        db.execute("select pg_stat_force_next_flush()")
        with db.transaction():
            for _ in range(2):
                db.execute(_FAIL, [_DOWN, queue])
            calls[queue] = dict(db.execute(_CALLS).fetchall())
    assert calls["with"] == calls["without"]
    assert (calls["with"]["_conclude"], calls["with"]["_bury"]) == (2, 1)
    notes = "select kind, cardinality(task_ids) from rdq.outcome where queue = 'with' order by at"
    assert db.execute(notes).fetchall() == [("FAILED", 50), ("EXHAUSTED", 50)]


@pytest.mark.parametrize("recover", ["false", '{"every": "1 day"}'])
def test_a_backlog_that_has_not_changed_costs_a_tick_no_fingerprints(db, recover):
    db.execute((ROOT / "pgtap_tests/helpers/time.psql").read_bytes())
    db.execute(f"""select rdq.create_queue('alerts'), rdq.create_queue('q', '{{"recover": {recover},
        "ladder": ["2 days"], "on_event": {{"queue": "alerts", "handler": "chat"}}}}');
        select rdq.submit('q', 'h', 'x', lane => nullif(n % 3, 0)::text, max_attempts => 1 + n % 2)
        from generate_series(1, 300) n;
        set track_functions = 'pl'""")
    while db.execute(_FAIL, [_DOWN, "q"]).fetchall():
        pass

    def fingerprints():
        db.execute("select pg_temp.pass('10 minutes'), pg_stat_force_next_flush()")
        with db.transaction():
            assert db.execute("select problems from rdq.tick(10000)").fetchone() == (None,)
            calls = "select calls from pg_stat_xact_user_functions where funcname = '_fingerprint'"
            return sum(count for [count] in db.execute(calls))

    assert fingerprints() > 0
    # In these two hours, the first probes are sent too.
    assert [fingerprints() for _ in range(12)] == [0] * 12
