"""With ``dedupe_while = waiting``, an index ends with the last change of each row.

With ``RDQ_TEST_FULL=1`` the producers edit for a minute. ``pytest -s`` shows the figures.
"""

import random
import time
from concurrent.futures import ThreadPoolExecutor

from rdq_runner import submit
from tests.support.invariants import assert_conserved
from tests.support.waiting import FULL, wait_until

ROWS, SECONDS, LONGEST_TRANSACTION = (150, 60, 1.0) if FULL else (20, 4, 0.2)
STALE = """
select count(*) from product p
where p.version <> coalesce(
  (select i.version from indexed i where i.id = p.id order by upper(i.during) desc limit 1), 0
)
"""
AT_ONCE = """
select count(*) from indexed a
join indexed b on a.id = b.id and a.ctid < b.ctid and a.during && b.during
"""


def test_no_row_ends_stale_and_no_two_tasks_of_a_key_run_at_once(db, queue, run, connect):
    queue.alter(dedupe_while="waiting")
    db.execute(f"create table product as select generate_series(1, {ROWS}) id, 0 as version")
    db.execute("create table indexed (id integer, version integer, during tstzrange)")
    for _ in range(2):
        run("--handlers", "tests.acceptance.catalogue")
    wait_until(lambda: db.execute("select from rdq.runners").rowcount == 2)
    end = time.monotonic() + SECONDS

    def edit(seed):
        dice, connection, edits = random.Random(seed), connect(), 0
        while time.monotonic() < end:
            product = dice.randint(1, ROWS)
            with connection.transaction():
                # Submitting first lets several transactions join one task at once.
                submit(connection, "q", "reindex", product, dedupe_key=f"reindex {product}")
                time.sleep(LONGEST_TRANSACTION * dice.random() ** 3)
                connection.execute(
                    "update product set version = version + 1 where id = %s", [product]
                )
            edits += 1
        return edits

    with ThreadPoolExecutor(8) as producers:
        edits = sum(producers.map(edit, range(8)))
    wait_until(lambda: not db.execute("select from rdq.tasks where status <> 'SUCCEEDED'").rowcount)

    [(runs, stale, at_once)] = db.execute(f"select count(*), ({STALE}), ({AT_ONCE}) from indexed")
    print(f"{edits} edits, {runs} runs, {stale} stale rows, {at_once} at once")
    assert 0 < runs < edits
    assert (stale, at_once) == (0, 0)
    assert_conserved(db)
