"""The commands name a failing runner and hung attempts, and tell cancels from failures."""

import json

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.terminal import Terminal
from tests.support.troubles import cause_trouble


@pytest.fixture(autouse=True)
def trouble(db: Connection) -> None:
    db.execute("select rdq.create_queue('q')")
    cause_trouble(db, "q")


def test_a_failing_runner_is_named_beside_its_own_causes_only(rdq: Rdq) -> None:
    for command in (["causes"], ["dlq", "groups"]):
        assert "runner pod-sick fails where others succeed: 20 of" in rdq(*command).stderr
    assert "pod-sick" not in rdq("dlq", "groups", "--handler", "remind").stderr
    totals = json.loads(rdq("dlq", "groups", "--by", "runner", "--json").stdout)
    assert [(row["name"], row["count"]) for row in totals] == [(None, 50), ("pod-sick", 20)]


def test_lists_and_top_show_the_age_of_attempts_and_the_cancels(rdq: Rdq, database: str) -> None:
    tasks = json.loads(rdq("task", "list", "q", "IN_FLIGHT", "--json").stdout)
    assert [task["attempt_age"] // 3600 for task in tasks] == [6, 6]
    header, first, _ = rdq("task", "list", "q", "IN_FLIGHT").stdout.splitlines()
    assert header.split()[1:4] == ["lease_expires_at", "attempts", "handler"]
    assert first[header.index("attempt_age") :].startswith("6h")
    [counts] = json.loads(rdq("top", "--json").stdout)["queues"]
    assert [counts[name] for name in ("dead", "failed", "cancelled", "hung")] == [70, 20, 50, 2]
    with Terminal(database, "top", "--once", columns=140, NO_COLOR="1") as terminal:
        terminal.expect("redrives")
    row = next(line for line in terminal.output.splitlines() if line.startswith("q "))
    assert {"20", "50", "6h"} <= set(row.split())
    assert "70" not in row.split()


def test_a_dead_letter_and_its_history_say_why_it_is_blamed_for_a_crash(rdq: Rdq, db) -> None:
    db.execute("""select rdq.create_queue('crash', '{"backoff_base": 0}')""")
    [(task,)] = db.execute("select rdq.submit('crash', 'h', 'x')::text")
    for _ in range(3):
        db.execute("select rdq.claim('{crash}', 'doomed')")
        db.execute("update rdq.lease set expires_at = now() where queue = 'crash'")
        db.execute("select rdq.reclaim(queues => '{crash}')")
    why = "It crashes its worker. It has vanished 3 times in a row, and this time nothing else ran"
    assert why in rdq("dlq", "show", task).stdout
    assert why in (history := rdq("dlq", "history", task).stdout)
    assert "it is tried apart from other tasks" in history
