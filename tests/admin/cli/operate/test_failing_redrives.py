"""A redrive whose first tasks fail says so at once, on default queue settings."""

import json
import re

from tests.admin.cli.conftest import Rdq
from tests.admin.cli.output.test_terminal import lines
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal

START = ("dlq", "redrive", "--yes", "--watch", "--interval", "0.05")


def fail_again(db: Connection, at_most: int = 100) -> list[str]:
    """Let the due tasks fail as they did before, so that they are retried."""
    rows = db.execute(
        """
        select c.task_id::text
        from rdq.claim('{payments}', 'test', %s) c,
          rdq.fail(c.task_id, c.claim_token, 'KeyError', 'no answer', E'a:1\\nb:2',
            retry_after => '90 minutes')""",
        [at_most],
    )
    return [task_id for (task_id,) in rows]


def test_a_watch_names_the_failing_tasks_and_their_next_attempt(
    database: str, dead: Dead, db: Connection
) -> None:
    dead.letters(12, error_type="KeyError")
    with Terminal(database, *START, "--queue", "payments", "--no-slow-start") as terminal:
        terminal.expect("SENT: 12 sent")
        failed = fail_again(db, 2)
        terminal.expect("2 retrying, the same cause: KeyError: no answer")
        terminal.expect(max(failed))
        terminal.interrupt()
        terminal.ended()
    shown = " ".join(" ".join(lines(terminal.output)).split())
    assert re.search(
        r"2 of 12 failed again: KeyError, the same cause; next attempt in \d+ min", shown
    )
    assert all(task_id in shown for task_id in failed)


def test_it_halts_at_the_first_failures_and_a_resume_tries_again(
    database: str, rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters(18, error_type="KeyError")
    [(cause,)] = db.execute("select fingerprint from rdq.dlq_groups()")
    with Terminal(database, *START, "--fingerprint", cause, columns=80) as terminal:
        terminal.expect("RUNNING: 10 sent")
        failed = fail_again(db)
        dead.tick()
        assert terminal.ended() == 6
    shown = lines(terminal.output)
    assert "the error: KeyError: no answer" in shown
    assert "the redrive is HALTED: 10 of 10 tried tasks failed again: KeyError, the same" in shown
    assert f"  {' '.join(sorted(failed)[:2])}" in shown

    [row] = json.loads(rdq("runs", "list", "--json").stdout)
    assert row["cause"] == "KeyError in charge: no answer"
    resumed = rdq("runs", "resume", row["run_id"], "--yes")
    assert "redriving KeyError in charge: no answer" in resumed.stdout
    for count in (10, 8):
        dead.tick()
        assert dead.work(succeed=True) == count
    rdq("runs", "watch", row["run_id"])


def test_pause_resume_and_result_say_how_to_send_those_that_died(rdq: Rdq, dead: Dead) -> None:
    dead.letters(21)
    options = ("--no-slow-start", "--per-second", 0.001, "--yes", "--json")
    run = json.loads(rdq("dlq", "redrive", "--all", *options).stdout)["run_id"]
    again = f"to send the 1 that died, after a fix:\n  rdq-runner dlq redrive --redrive {run}\n"
    assert dead.work(succeed=False) == 1
    rdq("runs", "alter", run, "--unpaced")
    rdq("runs", "pause", run)
    assert again in rdq("runs", "watch", run, exits=6).stderr
    assert again in rdq("runs", "resume", run, "--yes").stderr
    dead.tick()
    assert dead.work(succeed=True) == 20
    assert again in rdq("runs", "watch", run, exits=7).stderr
    rdq("dlq", "redrive", "--redrive", run, "--yes")
    assert dead.work(succeed=True) == 1
