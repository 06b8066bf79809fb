"""What a call costs is what it does, whatever else is in the tables and in their statistics."""

from collections.abc import Callable
from typing import Any

import psycopg
import pytest

from tests.sql.plans import crowd
from tests.sql.plans.calls import Caller, Cost
from tests.support import pages

BATCH = 10
CALLS_FOR_A_CACHED_PLAN = 7

Connect = Callable[[], psycopg.Connection[Any]]


@pytest.mark.slow
def test_calls_touch_a_bounded_number_of_pages_beside_a_crowd_of_dead_and_future_tasks(
    db: psycopg.Connection[Any], connect: Connect
) -> None:
    crowd.create_queue(db)
    warmed = Caller(connect())
    warm(warmed, db)
    # The worst that a queue can have: gathered when it was drained, they say that it has no row.
    crowd.empty(db)
    crowd.analyze(db)
    warm(warmed, db)
    crowd.empty(db)
    crowd.fill(db)
    costs = {"statistics of the drained queue": measure(warmed, connect, db)}
    start = """select done from rdq.start_run('redrive',
        '{"queue": "q", "handler": "rare", "states": "dead"}', '{"slow_start": false}',
        max_tasks => 10000)"""
    [sent] = db.execute(start).fetchall()
    assert sent == (5000,)
    costs["after a bulk redrive"] = measure(warmed, connect, db)
    crowd.analyze(db)
    costs["after analyze"] = measure(warmed, connect, db)
    excess = {
        f"{cost.call} of {cost.rows}, {plans}, {state}": f"{cost.pages} > {cost.bound}"
        for state, measured in costs.items()
        for plans, day in measured.items()
        for cost in day
        if cost.pages > cost.bound
    }
    assert not excess

    db.execute("update rdq.due set due_at = now() + '1 day' where due_at < now() + '1 hour'")
    db.execute("""select rdq.alter_queue('q', '{"give_up_after": null}')""")
    db.execute("select rdq.submit('q', 'h', 'x'::text) from generate_series(1, %s)", [2 * BATCH])
    warmed.claim_ahead(BATCH)  # passes the tickets that were moved
    ahead = warmed.claim_ahead(BATCH)
    assert ahead.rows == BATCH
    assert ahead.pages <= ahead.bound


def warm(caller: Caller, db: psycopg.Connection[Any]) -> None:
    """Let a session cache its plans while there is hardly anything in the tables."""
    for _ in range(CALLS_FOR_A_CACHED_PLAN):
        db.execute("select rdq.submit('q', 'h', 'payload'::text)")
        for _ in caller.day(batch=1):
            pass


def measure(warmed: Caller, connect: Connect, db: psycopg.Connection[Any]) -> dict[str, list[Cost]]:
    """Call everything: with old plans, and in a new session that has seen the catalogue."""
    new = Caller(connect())
    list(new.day(BATCH))
    days = {"old plans": list(warmed.day(BATCH)), "new plans": list(new.day(BATCH))}
    for day in days.values():
        rows = {cost.call: cost.rows for cost in day}
        for call in ("claim", "heartbeat", "report", "late report", "release", "reclaim"):
            assert rows[call] == BATCH, (call, rows)
        assert rows["save"] == rows["load"] == rows["checkpoint"] == rows["snooze"] == BATCH
        assert rows["dlq_list"] == 100
    for status in ("PENDING", "IN_FLIGHT", "DEAD"):
        with pages.counted(db) as touched:
            after = "select max(page) from rdq.tasks('q', %(s)s, 10)"
            query = f"select from rdq.tasks('q', %(s)s, 10, ({after}))"
            assert db.execute(query, {"s": status}).rowcount == 10
        assert touched.pages < 1_000, status
    return days
