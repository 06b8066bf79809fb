"""Retention does not read the dead letters that it spares for their strict lanes."""

from tests.conftest import Connection
from tests.support import pages

MOST_PAGES = 30
FILL = """
insert into rdq.dead (
  task_id, queue, handler, life, dead_at, reason, fingerprint, lane_id, seq, blocks
)
select
  gen_random_uuid(), 'q', 'h', 0, now() - interval '9 days', 'BEHIND', 'f', md5('a')::uuid, n, true
from generate_series(1, 5000) n
"""


def test_retention_reads_no_letter_that_a_lane_waits_for(db: Connection) -> None:
    db.execute("""select rdq.create_queue('q', '{"lane_order": "strict", "keep_dead": "1 day"}')""")
    pages.stop_autovacuum(db)
    look = "select from rdq._past_retention('{q}', 100, null)"
    db.execute(look)
    db.execute(FILL)
    db.execute(look)
    with pages.counted(db) as count:
        assert db.execute(look).fetchall() == []
    assert count.pages <= MOST_PAGES
