"""An attempt costs the same whatever its number."""

from typing import Any

import psycopg

from tests.support import pages

ATTEMPT = """
select rdq.fail(task_id, claim_token, 'Down', repeat('x', 200), error_class => 'TRANSIENT')
from rdq.claim('{q}', 'w')
"""
LENGTHEN = """
insert into rdq.attempt
  (task_id, attempt_no, life, queue, outcome, error_class, message, started_at, finished_at)
select task_id, attempt_no + n, life, queue, outcome, error_class, message, started_at, finished_at
from (select * from rdq.attempt order by attempt_no desc limit 1) a, generate_series(1, 6400) n
"""
# With so long a reason, a page holds few attempts, and a walk through them shows.
SNOOZE = """
select rdq.snooze(task_id, claim_token, '0', repeat('x', 900)) from rdq.claim('{q}', 'w')
"""
MORE_SNOOZES = """
insert into rdq.attempt
select copy.*
from (select * from rdq.attempt order by attempt_no desc limit 1) a,
  generate_series(a.attempt_no + 1, a.attempt_no + 800) n,
  jsonb_populate_record(a::rdq.attempt,
    jsonb_build_object('attempt_no', n, 'detail', jsonb_build_object('snoozes', n))) copy
"""
ADVANCE = """
select rdq.fail(c.task_id, c.claim_token, 'Timeout', repeat('x', 900))
from rdq.claim('{q}', 'w') c, rdq.save_checkpoint(c.task_id, c.claim_token, to_jsonb(c.attempt_no))
"""
MORE_ADVANCES = """
insert into rdq.attempt
select copy.*
from (select * from rdq.attempt order by attempt_no desc limit 1) a,
  generate_series(a.attempt_no + 1, a.attempt_no + 864) n,
  jsonb_populate_record(a::rdq.attempt, jsonb_build_object('attempt_no', n)) copy
"""


def test_attempt_6500_touches_as_few_pages_as_attempt_50(db: psycopg.Connection[Any]) -> None:
    db.execute("""select rdq.create_queue('q', '{"backoff_base": 0, "max_attempts": 10000}')""")
    db.execute("select rdq.submit('q', 'h', 'x')")
    pages.stop_autovacuum(db)
    early = cost(db, ATTEMPT)
    db.execute(LENGTHEN)
    late = cost(db, ATTEMPT)
    assert late < 1.5 * early, (early, late)


def test_snooze_900_touches_as_few_pages_as_snooze_40(db: psycopg.Connection[Any]) -> None:
    db.execute("""select rdq.create_queue('q', '{"lane_order": "strict", "breaker": {}}')""")
    db.execute("select rdq.submit('q', 'h', 'x', lane => 'a', dedupe_key => 'k')")
    pages.stop_autovacuum(db)
    early = cost(db, SNOOZE)
    db.execute(MORE_SNOOZES)
    late = cost(db, SNOOZE)
    assert late < 1.5 * early, (early, late)
    counted = "select max((detail -> 'snoozes')::integer) from rdq.attempt"
    assert db.execute(counted).fetchall() == [(928,)]


def test_progress_990_touches_as_few_pages_as_progress_40(db: psycopg.Connection[Any]) -> None:
    db.execute("""select rdq.create_queue('q', '{"backoff_base": 0}')""")
    db.execute("select rdq.submit('q', 'h', 'x')")
    pages.stop_autovacuum(db)
    early = cost(db, ADVANCE)
    db.execute(MORE_ADVANCES)
    late = cost(db, ADVANCE)
    assert late < 1.5 * early, (early, late)
    assert db.execute("select status, attempt_count from rdq.tasks").fetchall() == [("PENDING", 1)]


def cost(db: psycopg.Connection[Any], attempt: str) -> int:
    """Return the pages of 32 attempts, after as many that are not counted."""
    each = []
    for _ in range(64):
        with pages.counted(db) as touched:
            assert db.execute(attempt.encode()).fetchall()
        each.append(touched.pages)
    return sum(each[32:])
