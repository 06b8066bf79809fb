"""People read each fact once, and one name for each thing; programs get the keys of SQL."""

import json
import re

import pytest

from tests.admin.cli.conftest import Rdq
from tests.admin.cli.operate.test_failing_redrives import fail_again
from tests.conftest import Connection
from tests.support.dead_letters import Dead


def slow_start(rdq: Rdq, dead: Dead) -> str:
    dead.letters(100, error_type="KeyError")
    started = rdq("dlq", "redrive", "--all", "--yes", "--json")
    return json.loads(started.stdout)["run_id"]


@pytest.mark.parametrize(("command", "status"), [("watch", 6), ("show", 0), ("resume", 5)])
def test_a_halt_says_its_count_its_verdict_and_its_error_once(
    rdq: Rdq, dead: Dead, db: Connection, command: str, status: int
) -> None:
    run_id = slow_start(rdq, dead)
    fail_again(db)
    dead.tick()
    shown = rdq("runs", command, run_id, exits=status).output.partition("\nrun_id")[0]
    assert "the redrive is HALTED: 10 of 10 tried tasks failed again" in shown
    assert "90 of 100 still to send; of those sent, all will be retried; next attempt" in shown
    assert len(re.findall(r"(?m)^.*\b10\b.*$", shown)) == 1
    assert [shown.count(words) for words in ("HALTED", "the same cause", "no answer")] == [1, 1, 1]


def test_a_halt_counts_what_became_of_the_sent_tasks_if_that_differs(rdq: Rdq, dead: Dead) -> None:
    run_id = slow_start(rdq, dead)
    dead.work(succeed=True, at_most=3)
    dead.work(succeed=False)
    dead.tick()
    shown = rdq("runs", "watch", run_id, exits=6).stdout
    assert "90 of 100 still to send; of those sent, 3 succeeded, 7 died again\n" in shown


@pytest.mark.parametrize("wide", [[], ["--wide"]])
def test_a_cause_has_a_fingerprint_and_a_run_has_a_run_id_in_every_table(
    rdq: Rdq, dead: Dead, wide: list[str]
) -> None:
    slow_start(rdq, dead)
    [cause] = json.loads(rdq("causes", "--json").stdout)
    for words in (["causes"], ["dlq", "groups"]):
        first = rdq(*words, *wide).stdout
        assert re.search(rf"(?m)^fingerprint +(.*\n)?{cause['cause']}", first)
        assert not re.search(r"(?m)^cause ", first)
    for words in (["runs", "list"], ["audit"]):
        shown = rdq(*words, *wide).stdout
        assert re.search(r"(?m)(^| )run_id ", shown)
        assert not re.search(r"(?m)(^| )redrive_id ", shown)
    assert "redrive_id" in json.loads(rdq("audit", "--json").stdout)[0]
