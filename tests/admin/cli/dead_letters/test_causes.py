"""Following a cause: its trend, and the note on it."""

import json

from tests.admin.cli.conftest import Rdq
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
