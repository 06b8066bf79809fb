"""The command redrive changes what it has shown, after a confirmation, and nothing else."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from uuid import uuid4

import pytest

from rdq_admin.cli.exits import Exit
from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.crowds import submit_crowd
from tests.support.dead_letters import Dead
from tests.support.letters import ERROR
from tests.support.terminal import Terminal

QUESTION = "[y/N]"


def test_tasks_that_die_after_the_preview_are_not_redriven(
    database: str, db: Connection, dead: Dead
) -> None:
    dead.letters(40)
    with Terminal(database, "dlq", "redrive", "--queue", "payments") as terminal:
        terminal.expect(QUESTION)
        assert "Redrive 40 dead letters, with slow start?" in terminal.output
        submit_crowd(db, "payments", 500, error=ERROR)
        terminal.type("y")
        assert terminal.ended() == 0
    assert db.execute("select matched, done from rdq.runs").fetchall() == [(40, 10)]


def test_a_filter_that_ends_in_the_future_ends_at_the_preview(database: str, dead: Dead) -> None:
    dead.letters(4)
    options = ["--queue", "payments", "--until", "in 2h"]
    with Terminal(database, "dlq", "redrive", *options) as terminal:
        terminal.expect(QUESTION)
        dead.letters(5)
        terminal.type("y")
        assert terminal.ended() == 0
    assert dead.count() == 5


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_a_death_committed_after_the_preview_leads_to_a_new_preview(
    database: str, dead: Dead, connect: Callable[..., Connection], db: Connection, command: str
) -> None:
    dead.letters(3)
    dying = connect(autocommit=False)
    dying.execute("select rdq.submit('payments', 'h', 'x', error => '{\"class\": \"PERMANENT\"}')")
    with Terminal(database, "dlq", command, "--queue", "payments") as terminal:
        terminal.expect(QUESTION)
        assert "3 dead letters" in terminal.output
        dying.commit()
        terminal.type("y")
        terminal.expect(QUESTION, times=2)
        assert "more dead letters match now than were shown; nothing was changed" in terminal.output
        assert "4 dead letters" in terminal.output
        terminal.type("n")
        assert terminal.ended() == 5
    assert dead.count() == 4
    assert db.execute("select * from rdq.audit_log where action like '%where'").fetchall() == []


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_without_a_terminal_it_needs_yes(
    rdq: Rdq, dead: Dead, db: Connection, command: str
) -> None:
    dead.letters(3)
    before = db.execute("select * from rdq.audit_log").fetchall()
    refused = rdq("dlq", command, "--queue", "payments", stdin="y\n", exits=5)
    assert "3 dead letters" in refused.stderr
    assert "use --yes to confirm" in refused.stderr
    assert refused.stdout == ""
    assert dead.count() == 3
    assert db.execute("select * from rdq.audit_log").fetchall() == before


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_a_process_without_stdin_needs_yes(database: str, dead: Dead, command: str) -> None:
    dead.letters()
    program = [sys.executable, "-m", "rdq_runner", "dlq", command, "--all", "--dsn", database]
    closed = ["sh", "-c", 'exec "$@" <&-', "sh", *program]
    done = subprocess.run(closed, capture_output=True, text=True)
    assert (done.returncode, "Traceback" in done.stderr) == (5, False)
    assert "not confirmed: there is no terminal to ask on" in done.stderr
    assert dead.count() == 1


@pytest.mark.parametrize("command", ["redrive", "purge"])
@pytest.mark.parametrize("answer", ["n", "", "\x04"])
def test_any_answer_but_yes_changes_nothing(
    database: str, dead: Dead, command: str, answer: str
) -> None:
    dead.letters(3)
    with Terminal(database, "dlq", command, "--queue", "payments") as terminal:
        terminal.expect(QUESTION)
        terminal.type(answer)
        assert terminal.ended() == 5
        assert "nothing was changed" in terminal.output
    assert dead.count() == 3


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_a_dry_run_shows_it_and_changes_nothing(
    rdq: Rdq, dead: Dead, db: Connection, command: str
) -> None:
    dead.letters(3)
    dead.letters(2, error_type="KeyError")
    before = db.execute("select * from rdq.audit_log").fetchall()
    options = ["--queue", "payments", "--dry-run"]
    for_people = rdq("dlq", command, *options, exits=3)
    assert "5 dead letters that died before " in for_people.stdout
    assert "TimeoutError" in for_people.stdout
    shown = json.loads(rdq("dlq", command, *options, "--json", exits=3).stdout)
    assert [group["count"] for group in shown["groups"]] == [3, 2]
    assert (shown["matched"], len(shown["warnings"])) == (5, int(command == "redrive"))
    if command == "redrive":
        assert "warning: 5 failed as PERMANENT" in for_people.stdout
    assert dead.count() == 5
    assert db.execute("select * from rdq.audit_log").fetchall() == before


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_a_filter_without_a_match_has_its_own_exit_status(
    rdq: Rdq, dead: Dead, db: Connection, command: str
) -> None:
    dead.letters(1)
    for more in (["--yes"], ["--dry-run"], []):
        rdq("dlq", command, "--queue", "mails", *more, exits=4)
    shown = rdq("dlq", command, "--queue", "mails", "--yes", "--json", exits=4)
    assert json.loads(shown.stdout)["matched"] == 0
    assert dead.count() == 1
    assert db.execute("select * from rdq.runs").fetchall() == []


@pytest.mark.parametrize("command", ["redrive", "purge"])
def test_redriving_or_purging_everything_needs_all(rdq: Rdq, dead: Dead, command: str) -> None:
    dead.letters(3)
    said = rdq("dlq", command, "--yes", exits=2).stderr
    assert "or --all for everything" in said
    rdq("dlq", command, "--yes", "--all", "--queue", "payments", exits=2)
    assert dead.count() == 3
    rdq("dlq", command, "--yes", "--all")
    assert dead.count() == 0


@pytest.mark.parametrize(
    "options",
    [
        ["--queue", "payments"],
        ["--all"],
        ["--no-slow-start"],
        ["--per-second", "1"],
        ["--watch"],
        ["--dry-run"],
    ],
)
def test_options_for_many_tasks_are_refused_with_one_task(
    rdq: Rdq, dead: Dead, options: list[str]
) -> None:
    [task_id] = dead.letters()
    rdq("dlq", "redrive", task_id, *options, exits=2)
    assert dead.count() == 1


@pytest.mark.parametrize(
    "options",
    [["--payload", "x"], ["--content-type", "x"], ["--header", "a=b"], ["--run-at", "1h"]],
)
def test_options_that_edit_are_refused_with_a_filter(
    rdq: Rdq, dead: Dead, options: list[str]
) -> None:
    dead.letters(2)
    rdq("dlq", "redrive", "--queue", "payments", "--yes", *options, exits=2)
    assert dead.count() == 2


@pytest.mark.parametrize("content", [b'{"order": 43}\n', b"a\0b", "\xe4\n".encode()])
def test_a_payload_from_a_file_is_kept_byte_for_byte(
    rdq: Rdq, dead: Dead, db: Connection, tmp_path: Path, content: bytes
) -> None:
    [one, other] = dead.letters(2)
    file = tmp_path / "payload"
    file.write_bytes(content)
    done = rdq("dlq", "redrive", one, "--payload-file", file, "--reason", "mended", "--json")
    assert json.loads(done.stdout)["status"] == "PENDING"
    rdq("dlq", "redrive", other, "--payload-file", "-", stdin=content)
    rows = db.execute("select payload from rdq.task").fetchall()
    assert rows == [(content,), (content,)]
    [(reason, before)] = db.execute(
        "select reason, before ->> 'payload' from rdq.audit_log where task_id = %s", [one]
    )
    assert (reason, before) == ("mended", "eyJvcmRlciI6IDQyfQ==")


def test_a_binary_file_replaces_text_only_with_another_type(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    [task_id], content = dead.letters(), b"\0\xff\x1b"
    redrive = ("dlq", "redrive", task_id, "--payload-file", "-")
    assert "--content-type" in rdq(*redrive, stdin=content, exits=1).stderr
    rdq(*redrive, "--content-type", "application/octet-stream", stdin=content)
    assert db.execute("select payload from rdq.task").fetchall() == [(content,)]


def test_a_filter_sends_expired_letters_only_with_a_flag(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters()
    db.execute("update rdq.task set created_at = '2020-01-01', give_up_at = '2020-01-02'")
    assert "--expired" in rdq("dlq", "redrive", "--all", "--yes", exits=Exit.NOTHING).stderr
    rdq("dlq", "redrive", "--all", "--yes", "--expired")
    assert db.execute("select status from rdq.tasks").fetchall() == [("PENDING",)]


def test_an_empty_file_of_ids_purges_nothing(rdq: Rdq, dead: Dead, db: Connection) -> None:
    dead.letters()
    rdq("dlq", "purge", "--ids-from", "/dev/null", "--yes", exits=Exit.NOTHING)
    assert db.execute("select status from rdq.tasks").fetchall() == [("DEAD",)]


def test_a_redrive_changes_only_what_its_options_name(rdq: Rdq, dead: Dead, db: Connection) -> None:
    [task_id] = dead.letters()
    options = ["--content-type", "text/x", "--header", "a=1", "--header", "b=x=y"]
    times = ["--run-at", "in 2h", "--give-up-at", "2126-01-01T00:00:00Z"]
    rdq("dlq", "redrive", task_id, *options, *times, "--actor", "jane")
    [row] = db.execute(
        """
        select payload, content_type, headers, d.due_at > now() + interval '119 minutes',
          extract(year from d.give_up_at)
        from rdq.task t join rdq.due d on d.task_id = t.id
        """
    )
    assert row == (b'{"order": 42}', "text/x", {"a": "1", "b": "x=y"}, True, 2126)
    assert db.execute("select actor from rdq.audit_log where action = 'redrive'").fetchone() == (
        "jane",
    )


@pytest.mark.parametrize(
    ("options", "complaint"),
    [
        (
            ["--payload", "x", "--payload-file", "y"],
            "--payload-file cannot be used together",
        ),
        (["--header", "a"], "'a' is not a header of the form NAME=VALUE"),
        (["--run-at", "soon"], "'soon' is not a time"),
    ],
)
def test_an_invalid_option_value_is_a_usage_error(
    rdq: Rdq, dead: Dead, options: list[str], complaint: str
) -> None:
    [task_id] = dead.letters()
    assert complaint in rdq("dlq", "redrive", task_id, *options, exits=2).stderr
    assert dead.count() == 1


def test_a_missing_file_is_named(rdq: Rdq, dead: Dead, tmp_path: Path) -> None:
    [task_id] = dead.letters()
    done = rdq("dlq", "redrive", task_id, "--payload-file", tmp_path / "none", exits=1)
    assert f"{tmp_path / 'none'}: cannot be read: No such file" in done.stderr


def test_the_options_set_the_pace_of_a_bulk_redrive(rdq: Rdq, dead: Dead, db: Connection) -> None:
    dead.letters(30)
    done = rdq("dlq", "redrive", "--queue", "payments", "--per-second", "10", "--yes", "--json")
    begun = json.loads(done.stdout)
    assert (begun["state"], begun["matched"]) == ("RUNNING", 30)
    assert begun["options"] == {"per_second": 10, "slow_start": True}
    assert f"rdq-runner runs watch {begun['run_id']}" in done.stderr
    done = rdq("dlq", "redrive", "--queue", "payments", "--spread", "10m", "--yes", "--json")
    spread = json.loads(done.stdout)
    assert round(spread["matched"] / spread["options"]["per_second"]) == 600


def test_a_refusal_of_the_database_is_shown_with_its_hint(rdq: Rdq, dead: Dead) -> None:
    [task_id] = dead.letters()
    rdq("dlq", "redrive", task_id)
    twice = rdq("dlq", "redrive", task_id, exits=1)
    assert twice.stderr.startswith(f"Error: task {task_id} is PENDING, not DEAD; nothing was ch")
    assert "\nHint: Only a dead letter can be redriven" in twice.stderr
    rdq("dlq", "redrive", uuid4(), exits=4)
    rdq("dlq", "redrive", "--queue", "payments", "--per-second", "-1", "--dry-run", exits=1)
    rdq("dlq", "redrive", "not-an-id", exits=2)


def test_a_new_payload_must_match_the_content_type_of_the_task(
    rdq: Rdq, db: Connection, dead: Dead, tmp_path: Path
) -> None:
    dead.letters(1)
    db.execute(
        "select rdq.submit('payments', 'h', '{}'::jsonb, error => '{\"class\": \"PERMANENT\"}')"
    )
    [(task_id,)] = db.execute("select id from rdq.task where content_type = ''").fetchall()
    file = tmp_path / "payload"
    file.write_text("")
    empty = rdq("dlq", "redrive", task_id, "--payload-file", file, exits=1)
    assert "is empty; nothing was changed" in empty.stderr
    for content in ('{"order": 42, "add', "order 42"):
        file.write_text(content)
        cut = rdq("dlq", "redrive", task_id, "--payload-file", file, exits=1)
        assert "the payload is not JSON" in cut.stderr
    rdq("dlq", "redrive", task_id, "--payload", "order 42", exits=1)
    assert dead.count() == 2
    rdq("dlq", "redrive", task_id, "--payload", "order 42", "--content-type", "text/plain")
    assert dead.count() == 1
