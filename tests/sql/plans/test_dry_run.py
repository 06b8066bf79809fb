"""A dry run reads the dead letters a few times, and looks up the tasks of only a sample."""

import pytest

from tests.conftest import Connection
from tests.support import pages
from tests.support.waiting import FULL

LETTERS = 200_000 if FULL else 50_000
# For the sample, and for the passes over the letters. To look up a task takes three pages or more.
MOST_PAGES = 50_000 + LETTERS // 4

# Every task has a dedupe key, and one in four a deadline that has passed. Its lane waits for it.
FILL = f"""
insert into rdq.task (id, queue, handler, payload, created_at, give_up_at, dedupe_key, lane, seq)
select
  ('01890000-0000-7000-8000-' || lpad(to_hex(n), 12, '0'))::uuid, 'q', 'h', 'x',
  now() - interval '2 days', case when n % 4 = 0 then now() - interval '1 day' end, n, 'a', n
from generate_series(1, {LETTERS}) n;

insert into rdq.dead (
  task_id, queue, handler, life, dead_at, reason, error_class, error_type, fingerprint, lane_id,
  seq, blocks
)
select
  id, queue, handler, 0, created_at + seq * interval '1 ms', 'PERMANENT', 'PERMANENT', 'E',
  'cafecafecafecafe', (select rdq._lane_id('q', 'a')), seq, true
from rdq.task;
"""
PREVIEW = """select matched, left_out, warnings from rdq.preview_run('redrive', '{"queue": "q"}')"""


@pytest.mark.slow
def test_a_dry_run_does_not_look_up_the_task_of_each_dead_letter(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    pages.stop_autovacuum(db)
    db.execute(FILL)
    for order in ("free", "strict"):
        db.execute("update rdq.queue set lane_order = %s", [order])
        with pages.counted(db) as count:
            [(matched, left_out, warnings)] = db.execute(PREVIEW)
        touched = count.pages
        print(f"lane_order {order}: {touched} pages")
        assert touched <= MOST_PAGES
        assert (matched, left_out) == (LETTERS - LETTERS // 4, {"expired": LETTERS // 4})
        assert warnings[-1].startswith(f"{matched} failed as PERMANENT")
        db.execute("analyze rdq.task, rdq.dead")
