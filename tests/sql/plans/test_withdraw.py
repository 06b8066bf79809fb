"""A withdrawal reads neither the letters of other keys, nor the finished tasks of its own."""

import pytest

from tests.support import pages

LETTERS = 2000
MOST_PAGES = 250
PAGES_TO_FIND_A_LETTER = 12
CANCEL = """
update rdq.dead set reason = 'CANCELLED', blocks = false
where (select dedupe_key = 'k' from rdq.task where id = task_id)"""
DIE = """
select count(*) from rdq.hand_over_many(
  %(queue)s, array_fill('h'::text, array[%(letters)s]), array_fill(''::bytea, array[%(letters)s]),
  options => array(
    select
      jsonb_build_object('lane', n::text, 'dedupe_key', %(key)s::text, 'error', %(error)s::jsonb)
    from generate_series(1, %(letters)s) n
  )
)"""
SUBMIT = "select rdq.submit('q', 'h', '', dedupe_key => 'k', lane => 'a', error => %s)"
SUCCEED = """
with gone as (delete from rdq.dead returning task_id)
update rdq.attempt set outcome = 'SUCCEEDED', error_class = null, started_at = finished_at
where task_id in (table gone)"""


def die(db, queue, key, letters=LETTERS):
    error = '{"class": "PERMANENT"}'
    db.execute(DIE, {"queue": queue, "key": key, "letters": letters, "error": error})


@pytest.mark.parametrize("is_analyzed", [False, True])
def test_a_hot_key_finds_its_letter_among_finished_tasks_and_blocked_lanes(db, is_analyzed):
    pages.stop_autovacuum(db)
    db.execute("""select rdq.create_queue('q', '{"lane_order": "strict"}')""")
    die(db, "q", "k")
    db.execute(SUCCEED)
    die(db, "q", "another")
    die(db, "q", "k")
    with pages.counted(db) as touched:
        db.execute("select rdq._letters_of_key('q', 'k')")
    assert touched.pages < PAGES_TO_FIND_A_LETTER * LETTERS
    db.execute(CANCEL)
    die(db, "q", "k", letters=1)
    db.execute("vacuum analyze" if is_analyzed else "vacuum")
    with pages.counted(db) as touched:
        assert db.execute("select * from rdq.withdraw('q', 'k')").fetchall() == [(1, 0)]
    assert touched.pages < MOST_PAGES


@pytest.mark.parametrize("is_analyzed", [False, True])
def test_a_withdrawal_reads_neither_other_letters_nor_the_audit(db, is_analyzed):
    pages.stop_autovacuum(db)
    db.execute("""select rdq.create_queue('q', '{"recover": true}')""")
    db.execute("""select rdq.create_queue('other', '{"lane_order": "strict"}')""")
    die(db, "q", "another")
    die(db, "other", "k")
    assert db.execute("select from rdq.dead where blocks").rowcount == LETTERS
    die(db, "q", "audited")
    db.execute("select rdq.withdraw('q', 'audited')")
    db.execute("vacuum analyze" if is_analyzed else "vacuum")
    for error in (None, '{"class": "TRANSIENT"}'):
        db.execute(SUBMIT, [error])
        with pages.counted(db) as touched:
            assert db.execute("select * from rdq.withdraw('q', 'k')").fetchall() == [(1, 0)]
        assert touched.pages < MOST_PAGES
