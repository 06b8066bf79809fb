"""Following a cause: its trend, and the note on it."""

import json

import pytest

from rdq_admin.operations import recovery
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead


def test_a_trend_outlives_a_purge(rdq: Rdq, dead: Dead) -> None:
    dead.letters(3)
    rdq("dlq", "purge", "--all", "--yes")
    [row] = json.loads(rdq("dlq", "trends", "--by", "queue", "--json").stdout)
    assert (row["name"], sum(row["counts"])) == ("payments", 3)
    assert "█" in rdq("dlq", "trends").stdout


def test_rows_that_are_left_out_are_mentioned(rdq: Rdq, dead: Dead) -> None:
    dead.letters(1)
    dead.letters(1, error_type="KeyError")
    for command in ("trends", "timeline"):
        assert "more rows" in rdq("dlq", command, "--limit", 1).stderr
        assert not rdq("dlq", command).stderr


def test_a_resolved_cause_that_comes_back_is_shown_as_reopened(rdq: Rdq, dead: Dead) -> None:
    dead.letters(1)
    [group] = json.loads(rdq("dlq", "groups", "--json").stdout)
    noted = rdq("dlq", "note", "payments", group["fingerprint"], "--state", "resolved")
    assert "RESOLVED" in noted.stdout
    dead.letters(1)
    assert "REOPENED" in rdq("dlq", "notes").stdout


def test_a_long_list_asks_for_the_advice_of_its_first_causes_only(
    dead: Dead, db: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recovery, "MOST_ADVISED", 2)
    for count, error_type in enumerate(("Rare", "Usual", "Frequent"), 1):
        dead.letters(count, error_type=error_type)
    listed = recovery.advised_causes({})
    rows = db.execute(f"select dead, advice is not null from ({listed.text}) c", listed.arguments)
    assert rows.fetchall() == [(3, True), (2, True), (1, False)]
    plan = db.execute(f"explain analyze {listed.text}", listed.arguments)
    [scan] = [line for (line,) in plan if "Scan on cause_advice" in line]
    assert "loops=2" in scan
