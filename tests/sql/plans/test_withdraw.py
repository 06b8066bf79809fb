"""A withdrawal reads no dead letters but those that block the lanes of its queue."""

import pytest

from tests.support import pages

LETTERS = 2000
MOST_PAGES = 250
DIE = """
select count(*) from rdq.hand_over_many(
  %(queue)s, array_fill('h'::text, array[%(letters)s]), array_fill(''::bytea, array[%(letters)s]),
  options => array(
    select jsonb_build_object('lane', n::text, 'dedupe_key', 'k', 'error', %(error)s::jsonb)
    from generate_series(1, %(letters)s) n
  )
)"""
SUBMIT = "select rdq.submit('q', 'h', '', dedupe_key => 'k', lane => 'a', error => %s)"


@pytest.mark.parametrize("is_analyzed", [False, True])
def test_a_withdrawal_reads_neither_other_letters_nor_the_audit(db, is_analyzed):
    pages.stop_autovacuum(db)
    db.execute("""select rdq.create_queue('q', '{"recover": true}')""")
    db.execute("""select rdq.create_queue('other', '{"lane_order": "strict"}')""")
    for queue in ("q", "other"):
        db.execute(DIE, {"queue": queue, "letters": LETTERS, "error": '{"class": "PERMANENT"}'})
    assert db.execute("select from rdq.dead where blocks").rowcount == LETTERS
    db.execute("select rdq.withdraw('q', n::text) from generate_series(1, %s) n", [LETTERS])
    db.execute("vacuum analyze" if is_analyzed else "vacuum")
    for error in (None, '{"class": "TRANSIENT"}'):
        db.execute(SUBMIT, [error])
        with pages.counted(db) as touched:
            assert db.execute("select * from rdq.withdraw('q', 'k')").fetchall() == [(1, 0)]
        assert touched.pages < MOST_PAGES
