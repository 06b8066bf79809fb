"""Many snoozes in a history make no reader much dearer."""

from typing import Any

import psycopg

from tests.support import pages

SNOOZE = """
select rdq.snooze_many(array_agg(task_id), array_agg(claim_token), array_agg(interval '0'))
from rdq.claim('{q}', 'w', 30)
"""
FAIL = """
select rdq.fail(task_id, claim_token, 'Down', error_class => 'TRANSIENT')
from rdq.claim('{q}', 'w', %s)
"""
# Tasks take turns, so each snooze of a task is on another page.
SNOOZE_MORE = """
insert into rdq.attempt (
  task_id, attempt_no, life, queue, outcome, error_type, message, detail, started_at, finished_at
)
select task_id, 1 + n, life, queue, outcome, error_type, repeat('x', 150),
  jsonb_build_object('snoozes', n), started_at, finished_at
from rdq.attempt, generate_series(2, 900) n
where attempt_no = 2
order by n
"""


def test_looks_ticks_and_deaths_do_not_read_every_snooze(db: psycopg.Connection[Any]) -> None:
    db.execute("""select rdq.create_queue('q', '{"backoff_base": 0}')""")
    db.execute("select rdq.submit('q', 'h', 'x') from generate_series(1, 30)")
    pages.stop_autovacuum(db)
    db.execute(FAIL, [30])
    db.execute("select rdq.tick()")
    db.execute(SNOOZE)
    snoozes = db.execute(SNOOZE_MORE).rowcount
    db.execute("select rdq._save_tallies(array_agg(task_id), array_agg(life)) from rdq.due")
    db.execute(FAIL, [10])
    costs = {}
    for statement in (
        "select * from rdq.tick()",
        "select * from rdq.causes",
        "select * from rdq.failures",
        "select * from rdq.queue_stats",
        "select * from rdq.code_versions('q')",
        "select * from rdq.due, rdq.attempt_limit(task_id)",
        "select rdq.cancel(id) from rdq.task",
        "select * from rdq.regroup('q')",
    ):
        with pages.counted(db) as touched:
            assert db.execute(statement).fetchall()
        costs[statement] = touched.pages
    assert max(costs.values()) < snoozes / 5, costs
