"""Commands that cancel tasks, and redrives that move them."""

import json

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead


def submit(db: Connection, handler: str, count: int) -> None:
    db.execute("select rdq.create_queue('mails')")
    db.execute(
        "select rdq.submit('mails', %s, 'x'::text) from generate_series(1, %s)", [handler, count]
    )


def live(db: Connection) -> int:
    row = db.execute("select count(*) from rdq.due").fetchone()
    assert row
    return int(row[0])


def test_tasks_that_match_a_filter_are_cancelled_after_confirmation(
    rdq: Rdq, db: Connection
) -> None:
    submit(db, "newsletter", 5)
    submit(db, "receipt", 2)
    filters = ("--queue", "mails", "--handler", "newsletter")
    shown = rdq("task", "cancel", *filters, "--dry-run", "--json", exits=3)
    assert json.loads(shown.stdout)["matched"] == 5
    rdq("task", "cancel", *filters, stdin="n\n", exits=5)
    assert live(db) == 7
    done = rdq("task", "cancel", *filters, "--reason", "wrong text", "--json", "--yes")
    run = json.loads(done.stdout)
    assert (run["done"], run["remaining"]) == (5, 0)
    assert live(db) == 2
    assert db.execute(
        "select affected, reason from rdq.audit_log where action = 'cancel_where'"
    ).fetchall() == [(5, "wrong text")]
    rdq("task", "cancel", *filters, "--yes", exits=4)


def test_cancel_needs_either_a_task_or_a_filter(rdq: Rdq, db: Connection) -> None:
    submit(db, "newsletter", 1)
    rdq("task", "cancel", exits=2)
    rdq("task", "cancel", "01980000-0000-7000-8000-000000000000", "--queue", "mails", exits=2)
    assert "does not exist" in rdq("task", "cancel", "--queue", "mials", exits=4).stderr
    assert live(db) == 1


def test_a_redrive_can_move_tasks_to_another_queue_and_handler(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    first, *_ = dead.letters(3)
    db.execute("select rdq.create_queue('slow')")
    rdq("dlq", "redrive", first, "--to-queue", "slow", "--to-handler", "other", "--to-version", "2")
    rdq("dlq", "redrive", "--queue", "payments", "--to-queue", "slow", "--yes")
    rows = db.execute(
        "select queue, handler, handler_version, status from rdq.tasks order by 2"
    ).fetchall()
    assert {(queue, status) for queue, _, _, status in rows} == {("slow", "PENDING")}
    assert [(h, v) for _, h, v, _ in rows if v] == [("other", "2")]


def test_the_audit_of_an_unknown_queue_is_an_error_and_not_an_empty_list(
    rdq: Rdq, dead: Dead
) -> None:
    dead.letters(1)
    rdq("audit", "--queue", "payments")
    refused = rdq("audit", "--queue", "paymnts", exits=4)
    assert "'paymnts' does not exist" in refused.stderr
    for command in ("list", "groups"):
        assert "does not exist" in rdq("dlq", command, "--queue", "paymnts", exits=4).stderr
