"""The commands name a failing runner and hung attempts, and tell cancels from failures."""

import json

import pytest

from tests.conftest import Connection
from tests.runner.cli.conftest import Rdq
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
    assert (header.split()[-2], first.split()[-2]) == ("attempt_age", "6h")
    [counts] = json.loads(rdq("top", "--json").stdout)["queues"]
    assert [counts[name] for name in ("dead", "failed", "cancelled", "hung")] == [70, 20, 50, 2]
    with Terminal(database, "top", "--once", columns=140, NO_COLOR="1") as terminal:
        terminal.expect("redrives")
    row = next(line for line in terminal.output.splitlines() if line.startswith("q "))
    assert {"20", "50", "6h"} <= set(row.split())
    assert "70" not in row.split()
