"""``dlq archive``, ``dlq archived`` and ``dlq restore``."""

import json

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead


def test_a_cause_is_archived_listed_and_restored(rdq: Rdq, dead: Dead) -> None:
    dead.letters(3, error_type="Gone", message="410 Gone")
    dead.letters(2)
    before = rdq("dlq", "list", "--json").stdout
    assert "410 Gone" in rdq("dlq", "archive", "--error-type", "Gone", "--dry-run", exits=3).stdout
    assert dead.count() == 5

    done = rdq("dlq", "archive", "--error-type", "Gone", "--yes", "--json")
    run = json.loads(done.stdout)
    assert (run["done"], run["remaining"]) == (3, 0)
    assert dead.count() == 2
    [group] = json.loads(rdq("dlq", "archived", "--json").stdout)
    assert (group["count"], group["messages"][0]["message"]) == (3, "410 Gone")
    assert len(json.loads(rdq("dlq", "archived", "--tasks", "--json").stdout)) == 3

    done = rdq("dlq", "restore", "--fingerprint", group["fingerprint"], "--yes")
    assert "410 Gone" in done.stderr
    assert rdq("dlq", "list", "--json").stdout == before
    rdq("dlq", "restore", "--all", "--yes", exits=4)


def test_one_task_is_archived_and_says_so(rdq: Rdq, dead: Dead) -> None:
    [task_id] = dead.letters()
    assert rdq("dlq", "archive", task_id).stdout == f"task {task_id} is archived\n"
    assert "archived_at" in rdq("dlq", "show", task_id).stdout
    assert f"rdq-runner dlq restore {task_id}" in rdq("task", "why", task_id).stdout
    shown = rdq("dlq", "redrive", "--task", task_id, "--dry-run", exits=4).stderr
    assert "left out: 1 dead letter in the archive" in shown
    assert rdq("dlq", "restore", task_id).stdout == f"task {task_id} is restored\n"
    assert "archived_at" not in rdq("dlq", "show", task_id).stdout
    rdq("dlq", "archive", exits=2)
    rdq("dlq", "archive", task_id, "--dry-run", exits=2)


def test_what_a_strict_lane_waits_for_stays_with_a_warning(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    db.execute("""select rdq.alter_queue('payments', '{"lane_order": "strict"}')""")
    db.execute("select rdq.submit('payments', 'charge', 'x', lane => 'acme')")
    dead.work(succeed=False)
    dead.letters(2)
    assert "a strict lane waits for 1" in rdq("dlq", "archive", "--all", "--yes").stderr
    assert dead.count() == 1
