"""What a redrive says of its failures costs the same, however many tasks it has sent."""

import time

import pytest

from tests.conftest import Connection
from tests.sql.plans.growth import Costs, assert_no_growth
from tests.support import pages
from tests.support.pool import Pool
from tests.support.waiting import FULL

EACH = 1_000_000 if FULL else 20_000

# One redrive has sent them all. The odd ones have died again, and the even ones are retrying.
FILL = """
select rdq.create_queue('q');
select rdq.start_run(
  'redrive', '{{"queue": "q", "fingerprint": "cafecafecafecafe"}}', '{{"slow_start": false}}'
);
update rdq.run
set matched = {sent}, done = {sent}, died = {died}, settled_at = null;

create temporary view sent as
select n, ('01890000-0000-7000-8000-' || lpad(to_hex(n), 12, '0'))::uuid as id,
  'lane ' || n % 998 as lane, r.run_id as redrive_id
from generate_series(1, {sent}) n, rdq.run r;

insert into rdq.task (id, queue, handler, payload, created_at, lane, seq)
select id, 'q', 'h', 'x', now(), lane, n from sent;

insert into rdq.attempt (
  task_id, attempt_no, life, queue, outcome, error_class, error_type, message, started_at,
  finished_at, lane_id
)
select id, life + 1, life, 'q', 'FAILED', 'TRANSIENT', 'E', 'order ' || n, now(), now(),
  rdq._lane_id('q', lane)
from sent, generate_series(0, 1) life;

insert into rdq.dead (
  task_id, queue, handler, life, dead_at, reason, error_type, fingerprint, redrive_id, lane_id, seq
)
select id, 'q', 'h', 1, now(), 'EXHAUSTED', 'E', 'cafecafecafecafe', redrive_id,
  rdq._lane_id('q', lane), n
from sent where n % 2 = 1;

insert into rdq.due (task_id, queue, due_at, life)
select id, 'q', now() + interval '1 hour', 1 from sent where n % 2 = 0;
insert into rdq.redriven (task_id, life, redrive_id)
select id, 1, redrive_id from sent where n % 2 = 0;
"""
LOOKS = {
    "select s.setback from rdq.run r, rdq.run_status(r.run_id) s": (
        "at least {failed} of {sent} failed again, and {died} of them died:"
        " E, the same cause, judging by 200 of them",
        12_000,
    ),
    "select rdq.cause_name(filter) from rdq.run": ("E in h", 50),
    "select count(*) from rdq.run, rdq.cause_standing(filter)": ("100", 80_000),
}


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_progress_and_the_evidence_read_a_bounded_part(database_pool: Pool) -> None:
    assert_no_growth(database_pool, _looks, EACH // 2, EACH)


def _looks(db: Connection, size: int) -> Costs:
    costs: Costs = {}
    counts = {"sent": 2 * size, "died": size, "failed": size + 1000}
    db.execute(FILL.format(**counts).encode())
    for state in ("without statistics", "with them"):
        for query, (expected, most_pages) in LOOKS.items():
            with pages.counted(db) as touched:
                began = time.monotonic()
                [(answer,)] = db.execute(query.encode())
                seconds = time.monotonic() - began
            print(f"{touched.pages} pages, {seconds:.3f} s: {query}")
            assert str(answer) == expected.format(**counts)
            assert touched.pages <= most_pages
            costs[f"{query} {state}"] = touched.pages
        db.execute("analyze")
    return costs
