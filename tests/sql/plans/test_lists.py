"""The lists of queues, lanes and runs read little besides what they return."""

from typing import LiteralString

import pytest

from tests.conftest import Connection
from tests.support import pages
from tools import lived_in

DEATH = '{"class": "PERMANENT", "type": "Bug"}'


def pages_of(db: Connection, statement: LiteralString, role: str = "none") -> int:
    """Count the pages of a statement whose plans are made."""
    db.execute(statement)
    with pages.counted(db) as count:
        db.execute("select set_config('role', %s, true)", [role])
        db.execute(statement)
        db.execute("reset role")
    return count.pages


@pytest.mark.parametrize("of_cause", [False, True], ids=["of a queue", "of a cause"])
def test_the_status_of_a_run_costs_the_same_beside_many_queues(
    db: Connection, of_cause: bool
) -> None:
    viewer = lived_in.SERVICES[0]
    db.execute("select rdq.grant_access(%s, 'viewer')", [viewer])
    db.execute("select rdq.create_queue('q')")
    db.execute("select rdq.submit('q', 'h', 'x', error => %s) from generate_series(1, 3)", [DEATH])
    db.execute(
        "select rdq.start_run('redrive', jsonb_strip_nulls(jsonb_build_object("
        "'queue', 'q', 'fingerprint', case when %s then min(fingerprint) end))) from rdq.dead",
        [of_cause],
    )
    db.execute(
        "select rdq.fail(task_id, claim_token, 'Bug', error_class => 'PERMANENT')"
        " from rdq.claim(null, 'w', 1)"
    )
    statuses = "select s.* from rdq.runs, rdq.run_status(run_id) s"
    assert db.execute(f"select jsonb_array_length(failures) from ({statuses}) s").fetchone() == (1,)
    alone = pages_of(db, statuses, viewer)

    db.execute("select rdq.create_queue('other-' || n) from generate_series(1, 1000) n")

    # The index of the queues has gained a level.
    assert pages_of(db, statuses, viewer) <= alone + 15


def test_a_stopped_lane_that_is_not_returned_costs_two_looks_into_an_index(db: Connection) -> None:
    lanes, pages_a_look = 300, 4
    db.execute("""select rdq.create_queue('q', '{"lane_order": "strict"}')""")
    db.execute(
        "select rdq.submit('q', 'h', 'x', lane => 'l' || n)"
        " from generate_series(1, %s) n, generate_series(1, 2)",
        [lanes],
    )
    while db.execute(
        "select rdq.fail(task_id, claim_token, 'Bug', error_class => 'PERMANENT')"
        " from rdq.claim(null, 'w', %s)",
        [lanes],
    ).rowcount:
        pass
    db.execute("vacuum analyze")
    assert db.execute("select dead_heads from rdq.lane_stats()").fetchall() == [(lanes,)]
    assert pages_of(db, "select rdq.lane_list(max_rows => 1)") < lanes * 2 * pages_a_look


def test_an_attempt_that_hangs_is_judged_without_reading_the_task_of_each_success(
    db: Connection,
) -> None:
    successes = 400
    db.execute("select rdq.create_queue('q')")
    db.execute("select rdq.submit('q', 'h', 'x') from generate_series(0, %s)", [successes])
    db.execute(
        "select rdq.complete(task_id, claim_token) from rdq.claim(null, 'w', %s)", [successes]
    )
    db.execute("select rdq.claim(null, 'w', 1)")
    db.execute("update rdq.lease set claimed_at = now() - interval '2 days'")
    assert db.execute("select hung from rdq.queue_health()").fetchall() == [(1,)]
    assert pages_of(db, "select rdq.queue_health()") < 2 * successes


def test_the_exact_counts_of_a_queue_read_its_waiting_tasks_once(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    db.execute(
        "select rdq.submit('q', 'h', 'x', run_at => now() + interval '1 day')"
        " from generate_series(1, 1000)"
    )
    counts = pages_of(db, "select due, scheduled from rdq.queue_stats")
    activity = pages_of(db, "select rdq._activity('q')")
    both = pages_of(db, "select due, scheduled, retrying, in_backoff from rdq.queue_stats")
    assert both < activity + 1.5 * counts
