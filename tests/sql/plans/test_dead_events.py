"""Held events make neither a tick nor a success dearer."""

from tests.conftest import Connection
from tests.sql.plans.growth import Costs, assert_no_growth
from tests.support import pages
from tests.support.pool import Pool

_QUEUES = """
select rdq.create_queue('refunds'), rdq.create_queue('q',
  '{"recover": true, "max_attempts": 1, "on_dead": {"queue": "refunds", "handler": "refund"}}')
"""
_SUBMIT = """
select count(rdq.submit('q', 'h', 'x', dedupe_key => 'k' || n)) from generate_series(1, %s) n
"""
_REPORT = """
select rdq.report(array_agg(task_id), array_agg(claim_token), array_agg(%s::jsonb))
from rdq.claim('{q}', 'w', 1000)
having count(*) > 0
"""


def test_the_cost_does_not_grow_with_held_events(database_pool: Pool) -> None:
    assert_no_growth(database_pool, _costs, 500, 3000)


def _costs(db: Connection, size: int) -> Costs:
    db.execute(_QUEUES)
    db.execute("select rdq._send_due_events(1000, '{q}')")  # plans for an empty table
    db.execute(_SUBMIT, [size])
    while db.execute(_REPORT, ['{"type": "Down", "class": "TRANSIENT"}']).fetchall():
        pass

    costs: Costs = {}
    for _ in range(2):  # The first round makes the other plans.
        with db.transaction(), pages.counted(db) as touched:
            db.execute("select rdq._send_due_events(1000, '{q}')")
        costs["tick"] = touched.pages
        db.execute(_SUBMIT, [1])
        with db.transaction(), pages.counted(db) as touched:
            db.execute(_REPORT, [None])
        costs["success"] = touched.pages
    held = "select count(*) from rdq.dead_event where state = 'HELD'"
    assert db.execute(held).fetchone() == (size - 1,)

    db.execute("""select rdq.pause_run(run_id) from rdq.start_run('redrive', '{"queue": "q"}')""")
    db.execute("update rdq.dead set dead_at = dead_at - interval '4 days'")
    db.execute("update rdq.dead_event set held_until = now()")
    db.execute("select rdq._send_due_events(%s, '{q}')", [size])
    db.execute("vacuum rdq.dead_event")
    with db.transaction(), pages.counted(db) as touched:
        db.execute("select rdq._send_due_events(1000, '{q}')")
    costs["tick beside a redrive"] = touched.pages
    assert db.execute("select from rdq.tasks where queue = 'refunds'").fetchall() == []
    return costs
