"""What a command has shown is what the database holds it to."""

import json

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal

QUESTION = "[y/N]"
REDRIVE = """select run_id from rdq.start_run('redrive', '{"queue": "payments"}')"""


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_a_colleague_who_starts_during_the_question_ends_the_command(
    database: str, dead: Dead, db: Connection, command: str
) -> None:
    dead.letters(18)
    with Terminal(database, "dlq", command, "--queue", "payments") as terminal:
        terminal.expect(QUESTION)
        db.execute(REDRIVE)
        terminal.type("y")
        assert terminal.ended() == 1
        assert "has started a redrive that takes 8" in terminal.output
    assert dead.count() == 8


def test_a_resume_does_not_end_a_pause_that_began_during_the_question(
    database: str, dead: Dead, db: Connection
) -> None:
    dead.letters(18)
    [(run,)] = db.execute(REDRIVE)
    db.execute("select rdq.pause_run(%s)", [run])
    with Terminal(database, "runs", "resume", str(run)) as terminal:
        terminal.expect(QUESTION)
        db.execute("select rdq.resume_run(%(id)s), rdq.pause_run(%(id)s)", {"id": run})
        terminal.type("y")
        assert terminal.ended() == 1
    assert db.execute("select state from rdq.runs").fetchall() == [("PAUSED",)]


def test_the_redrive_of_a_lane_counts_no_cancelled_task(rdq: Rdq, db: Connection) -> None:
    db.execute("select rdq.create_queue('q'), rdq.cancel(rdq.submit('q', 'h', 'x', lane => 'a'))")
    assert "left out: 1 dead letter" in rdq("lane", "redrive", "q", "a", "--yes", exits=4).stderr
    db.execute(
        """select rdq.submit('q', 'h', 'x', lane => 'a', error => '{"class": "PERMANENT"}')"""
    )
    done = rdq("lane", "redrive", "q", "a", "--yes", "--json")
    run = json.loads(done.stdout)
    assert (run["matched"], run["done"]) == (1, 1)
    assert "could not be redriven" not in done.stderr


def test_the_id_of_an_edit_survives_a_reader_that_has_only_floats(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters()
    [(task,)] = db.execute("select task_id from rdq.dead_letters")
    db.execute("select rdq.redrive(%s, '{}'::json)", [task])
    db.execute("select rdq.cancel(%s)", [task])
    [edit] = json.loads(rdq("audit", "--action", "redrive", "--json").stdout)
    assert edit["id"] == int(edit["id_str"]) > 2**53
    assert "use id_str" in rdq("dlq", "revert", task, float(edit["id"]), exits=2).stderr
    rdq("dlq", "revert", task, json.dumps(edit["id_str"]), "--yes")


def test_the_audit_lists_more_rows_than_one_call_returns(rdq: Rdq, db: Connection) -> None:
    db.execute("""
        insert into rdq.audit (id, at, actor, action, affected)
        select n, now(), 'ada', 'cancel', 1 from generate_series(1, 10010) n
        """)
    lines = rdq("audit", "--limit", 10005, "--jsonl").stdout.splitlines()
    assert [json.loads(line)["id"] for line in lines] == list(range(10010, 5, -1))
