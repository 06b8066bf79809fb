"""A canary that fails says so at once, on default queue settings."""

import json
import re

from tests.admin.cli.conftest import Rdq
from tests.admin.cli.output.test_terminal import lines
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal

START = ("dlq", "redrive", "--canary", "2", "--yes", "--watch", "--interval", "0.05")


def fail_again(db: Connection) -> list[str]:
    """Let the due tasks fail as they did before, so that they are retried."""
    rows = db.execute("""
        select c.task_id::text
        from rdq.claim('{payments}', 'test', 100) c,
          rdq.fail(c.task_id, c.claim_token, 'KeyError', 'no answer', E'a:1\\nb:2',
            retry_after => '90 minutes')""")
    return [task_id for (task_id,) in rows]


def test_a_watch_names_the_failing_tasks_and_their_next_attempt(
    database: str, dead: Dead, db: Connection
) -> None:
    dead.letters(10, error_type="KeyError")
    with Terminal(database, *START, "--queue", "payments") as terminal:
        terminal.expect("waiting for the canary")
        failed = fail_again(db)
        terminal.expect("2 retrying, the same cause: KeyError: no answer")
        terminal.expect(max(failed))
        terminal.interrupt()
        terminal.ended()
    shown = " ".join(" ".join(lines(terminal.output)).split())
    assert re.search(
        r"2 of 2 failed again: KeyError, the same cause; next attempt in \d+ min", shown
    )
    assert all(task_id in shown for task_id in failed)


def test_with_fail_fast_it_halts_at_the_first_failure_and_a_resume_tries_again(
    database: str, rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters(10, error_type="KeyError")
    [(cause,)] = db.execute("select fingerprint from rdq.dlq_groups()")
    with Terminal(database, *START, "--fingerprint", cause, "--fail-fast", columns=80) as terminal:
        terminal.expect("waiting for the canary")
        failed = fail_again(db)
        dead.tick()
        assert terminal.ended() == 6
    shown = lines(terminal.output)
    assert "the error: KeyError: no answer" in shown
    assert "the redrive is HALTED: 2 of a canary of 2 failed again: KeyError, the same" in shown
    assert f"  {' '.join(sorted(failed))}" in shown

    [row] = json.loads(rdq("redrive", "list", "--json").stdout)
    assert row["cause"] == "KeyError in charge: no answer"
    resumed = rdq("redrive", "resume", row["redrive_id"], "--yes")
    assert "redriving KeyError in charge: no answer" in resumed.stdout
    for count in (4, 6):
        dead.tick()
        assert dead.work(succeed=True) == count
    rdq("redrive", "watch", row["redrive_id"])


def test_halt_resume_and_result_say_how_to_send_those_that_died(rdq: Rdq, dead: Dead) -> None:
    dead.letters(3)
    started = rdq("dlq", "redrive", "--all", "--canary", 20, "--fail-fast", "--yes", "--json")
    run = json.loads(started.stdout)["redrive_id"]
    again = f"to send the 3 that died, after a fix:\n  rdq-runner dlq redrive --redrive {run}\n"
    dead.work(succeed=False)
    dead.tick()
    assert again in rdq("redrive", "watch", run, exits=6).stderr
    assert again in rdq("redrive", "resume", run, "--yes").stderr
    dead.tick()
    assert again in rdq("redrive", "watch", run, exits=7).stderr
    rdq("dlq", "redrive", "--redrive", run, "--yes")
    assert dead.work(succeed=True) == 3


def test_fail_fast_needs_a_canary(rdq: Rdq, dead: Dead) -> None:
    dead.letters()
    refused = rdq("dlq", "redrive", "--all", "--fail-fast", "--yes", exits=1)
    assert "fail_fast is given without a canary" in refused.stderr
    assert dead.count() == 1
