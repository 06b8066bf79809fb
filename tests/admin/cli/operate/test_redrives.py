"""The commands that watch, pause, resume and cancel bulk redrives."""

import json
from typing import Any
from uuid import UUID

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal
from tests.support.waiting import wait_until


@pytest.fixture
def begin(rdq: Rdq, dead: Dead) -> Any:
    """Begin a redrive of some dead letters."""

    def run(count: int, *options: str) -> UUID:
        dead.letters(count)
        done = rdq("dlq", "redrive", "--queue", "payments", "--yes", "--json", *options)
        return UUID(json.loads(done.stdout)["run_id"])

    return run


def test_a_watch_ends_with_0_when_all_have_succeeded(database: str, dead: Dead, begin: Any) -> None:
    run_id = begin(18)
    options = ["runs", "watch", run_id, "--interval", "0.05"]
    with Terminal(database, *options, piped=True) as terminal:
        terminal.expect("RUNNING: 10 sent, 0 succeeded, 0 died, 0 skipped; it waits for the tasks")
        assert dead.work(succeed=True) == 10
        dead.tick()
        terminal.expect("SENT: 18 sent, 10 succeeded, 0 died, 0 skipped, waiting for 8 results")
        assert "DONE" not in terminal.output
        assert dead.work(succeed=True) == 8
        assert terminal.ended() == 0
        assert "18/18" in terminal.output
        assert "\x1b[" in terminal.output
        result = terminal.result()
    assert "\x1b" not in result
    assert result == "the redrive is DONE\n18 of 18 sent: 18 succeeded, 0 died again\n"


def test_people_read_done_only_when_no_result_is_pending(rdq: Rdq, dead: Dead, begin: Any) -> None:
    run_id = begin(2, "--no-slow-start")
    for word, other in (("SENT", "DONE"), ("DONE", "SENT")):
        for words in (["list"], ["show", run_id]):
            shown = rdq("runs", *words).stdout
            assert (word in shown, other in shown) == (True, False)
            assert json.loads(rdq("runs", *words, "--jsonl").stdout)["state"] == "DONE"
        dead.work(succeed=True)


def test_the_bar_of_a_halt_counts_tasks_that_will_be_retried(
    database: str, dead: Dead, begin: Any, db: Connection
) -> None:
    run_id = begin(30)
    db.execute("select rdq.alter_queue('payments', '{\"max_attempts\": 5}')")
    db.execute(
        "select rdq.fail(task_id, claim_token, error_type => 'E')"
        " from rdq.claim('{payments}', 'r', 10)"
    )
    dead.tick()
    assert db.execute("select state, undecided from rdq.runs").fetchone() == ("HALTED", 10)
    with Terminal(database, "runs", "watch", run_id) as terminal:
        assert terminal.ended() == 6
    assert "10/30" in terminal.output


def test_a_watch_ends_when_only_scheduled_tasks_are_left(rdq: Rdq, db: Connection) -> None:
    db.execute("select rdq.create_queue('later')")
    db.execute("select rdq.cancel(rdq.submit('later', 'h', 'x', run_at => now() + '1 day'))")
    watched = rdq("dlq", "redrive", "--dead-reason", "CANCELLED", "--yes", "--watch")
    assert "only scheduled tasks are left" in watched.stdout


def test_a_watch_ends_with_7_when_some_died_again(rdq: Rdq, dead: Dead, begin: Any) -> None:
    run_id = begin(10)
    dead.work(succeed=True, at_most=9)
    dead.work(succeed=False)
    dead.tick()
    done = rdq("runs", "watch", run_id, exits=7)
    assert "10 of 10: DONE: 10 sent, 9 succeeded, 1 died, 0 skipped\n" in done.stderr
    assert f"rdq-runner dlq list --redrive {run_id}" in done.stderr
    assert "to send the 1 that died" in done.stderr
    rdq("dlq", "redrive", "--redrive", run_id, "--yes")
    assert "--redrive" not in rdq("runs", "watch", run_id, exits=7).stderr


def test_a_watch_ends_with_6_when_it_halts_and_says_why(rdq: Rdq, dead: Dead, begin: Any) -> None:
    run_id = begin(18)
    dead.work(succeed=False)
    dead.tick()
    done = rdq("runs", "watch", run_id, "--json", exits=6)
    row = json.loads(done.stdout)
    assert (row["state"], row["died"], row["done"]) == ("HALTED", 10, 10)
    assert f"the redrive is HALTED: {row['state_reason']}" in done.stderr
    assert f"to continue it: rdq-runner runs resume {run_id}" in done.stderr


@pytest.mark.parametrize("word", ["pause", "cancel"])
def test_a_watch_ends_with_6_when_somebody_stops_it(
    database: str, rdq: Rdq, begin: Any, word: str
) -> None:
    run_id = begin(18)
    options = ["runs", "watch", run_id, "--interval", "0.05"]
    with Terminal(database, *options) as terminal:
        terminal.expect("RUNNING")
        rdq("runs", word, run_id, "--reason", "not \x1b[31mnow")
        assert terminal.ended() == 6
        assert "\x1b[31mnow" not in terminal.output


def test_a_redrive_can_be_watched_with_a_json_line_for_each_change(
    database: str, dead: Dead
) -> None:
    dead.letters(4)
    options = ["dlq", "redrive", "--all", "--yes", "--watch", "--interval", "0.05", "--jsonl"]
    with Terminal(database, *options, piped=True) as terminal:
        terminal.expect("SENT: 4 sent")
        dead.work(succeed=True)
        assert terminal.ended() == 0
        rows = [json.loads(line) for line in terminal.result().splitlines()]
    assert [row["succeeded"] for row in rows] == [0, 4]


def test_ctrl_c_stops_the_watching_but_not_the_redrive(
    database: str, begin: Any, db: Connection
) -> None:
    run_id = begin(18)
    with Terminal(database, "runs", "watch", run_id) as terminal:
        terminal.expect("RUNNING")
        terminal.interrupt()
        assert terminal.ended() == 130
        assert f"to watch it: rdq-runner runs watch {run_id}" in terminal.output
    assert db.execute("select state from rdq.runs").fetchone() == ("RUNNING",)


def test_a_watch_survives_a_lost_connection(
    database: str, dead: Dead, begin: Any, db: Connection
) -> None:
    run_id = begin(2)
    name = "watching"
    options = ["runs", "watch", run_id, "--interval", "0.05"]
    with Terminal(database, *options, PGAPPNAME=name) as terminal:
        terminal.expect("SENT: 2 sent")
        end = "select pg_terminate_backend(pid) from pg_stat_activity where application_name = %s"
        wait_until(lambda: bool(db.execute(end, [name]).fetchall()))
        terminal.expect("the database is unavailable, trying again")
        dead.work(succeed=True)
        assert terminal.ended() == 0


def test_a_resume_shows_the_redrive_and_asks_for_confirmation(
    database: str, rdq: Rdq, dead: Dead, begin: Any, db: Connection
) -> None:
    run_id = begin(18)
    dead.work(succeed=False)
    dead.tick()
    assert "use --yes" in rdq("runs", "resume", run_id, exits=5).stderr
    with Terminal(database, "runs", "resume", run_id) as terminal:
        terminal.expect("Continue this redrive, with 8 tasks still to send, slowly, and those that")
        assert "HALTED" in terminal.output
        terminal.type("n")
        assert terminal.ended() == 5
    assert db.execute("select state from rdq.runs").fetchone() == ("HALTED",)
    resumed = rdq("runs", "resume", run_id, "--yes", "--reason", "mended", "--json")
    assert json.loads(resumed.stdout)["state"] == "RUNNING"


def test_redrives_can_be_filtered_by_state(rdq: Rdq, begin: Any) -> None:
    first = begin(1, "--no-slow-start")
    second = begin(30)
    rows = json.loads(rdq("runs", "list", "--json").stdout)
    assert [row["run_id"] for row in rows] == [str(second), str(first)]
    [row] = json.loads(rdq("runs", "list", "--state", "RUNNING", "--json").stdout)
    assert row["run_id"] == str(second)
    assert json.loads(rdq("runs", "show", second, "--json").stdout) == row
    rdq("runs", "show", UUID(int=1), exits=4)
