"""What somebody on call sees in a small terminal, and how little they have to type."""

import json
from pathlib import Path
from uuid import UUID

import pytest

from tests.admin.cli.conftest import Rdq
from tests.admin.cli.output.test_terminal import lines
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal


@pytest.fixture
def halted(dead: Dead, db: Connection) -> UUID:
    """A redrive of twelve dead letters, whose first ten died of the error E."""
    dead.letters(12)
    [(run_id,)] = db.execute(
        """select run_id from rdq.start_run('redrive', '{"queue": "payments"}')"""
    )
    dead.work(succeed=False)
    dead.tick()
    return UUID(str(run_id))


def test_groups_keep_a_long_handler_and_its_cause_at_80_columns(
    database: str, dead: Dead, db: Connection
) -> None:
    handler = "billing.subscriptions.charge_stored_card"
    dead.letters(error_type="psycopg.errors.SerializationFailure", message="try again " * 20)
    db.execute("update rdq.dead set handler = %s", [handler])
    with Terminal(database, "dlq", "groups", columns=80) as terminal:
        assert terminal.ended() == 0
    first, second, third = lines(terminal.output)[4:7]
    assert first.endswith(handler)
    assert second == "  PERMANENT     psycopg.errors.SerializationFailure"
    assert third.startswith("  try again try")
    assert max(map(len, lines(terminal.output))) <= 80


def test_one_error_of_two_handlers_is_one_row_by_error_type(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    def rows(by: str) -> list[str]:
        table = rdq("dlq", "groups", "--by", by).stdout
        return [" ".join(line.split()) for line in table.splitlines()[1:]]

    dead.letters(3, error_type="E")
    error = '{"type": "E", "class": "PERMANENT"}'
    db.execute("select rdq.submit('mails', 'send', 'x', error => %s)", [error])
    assert rows("error-type") == ["E 4 100.0% 2 charge, send -"]
    assert rows("handler") == ["charge 3 75.0% 1 - E", "send 1 25.0% 1 - E"]
    assert rows("code-version") == ["- 4 100.0% 2 charge, send E"]


def test_a_halt_shows_its_errors_first_and_keeps_its_bar(database: str, halted: UUID) -> None:
    for command in ("show", "watch"):
        with Terminal(database, "runs", command, halted, columns=80) as terminal:
            terminal.ended()
        shown = " ".join(" ".join(lines(terminal.output)).split())
        assert shown.index("the error: E: m") < shown.index("the redrive is HALTED")
        assert "TimeoutError" not in shown
        assert len(lines(terminal.output)) < 24
    assert "it waits for" not in shown
    assert "━" * 30 in shown


def test_ids_and_fingerprints_may_be_shortened_to_look_but_not_to_change(
    rdq: Rdq, dead: Dead, halted: UUID
) -> None:
    killed = json.loads(rdq("dlq", "list", "--redrive", str(halted)[:8], "--json").stdout)
    assert [row["error_type"] for row in killed] == ["E"] * 10
    task, fingerprint = killed[0]["task_id"][:23], killed[0]["fingerprint"][:4]
    assert json.loads(rdq("dlq", "list", "--fingerprint", fingerprint, "--json").stdout) == killed
    assert killed[0]["task_id"] in rdq("dlq", "show", task).stdout
    rdq("dlq", "purge", task, exits=2)
    rdq("dlq", "purge", "--fingerprint", fingerprint, "--yes", exits=1)
    assert dead.count() == 12


def test_a_prefix_of_several_tasks_or_of_none_is_refused(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    for number in (1, 2):
        db.execute("select rdq.submit('mails', 'h', 'x', task_id => %s)", [UUID(int=number)])
    assert "more than one task id begins with" in rdq("task", "show", "0" * 8, exits=1).stderr
    assert "no task id begins or ends with" in rdq("task", "show", "f" * 8, exits=4).stderr
    assert "its first or last 8 digits" in rdq("task", "show", "000", exits=2).stderr


def test_a_pause_answers_in_three_lines_and_the_last_undoes_it(rdq: Rdq, halted: UUID) -> None:
    rdq("runs", "resume", halted, "--yes")
    rdq("submit", "payments", "charge", "{}", "--lane", "acme")  # an empty lane adds a warning
    for group, name in (("queue", "payments"), ("lane", "payments acme"), ("runs", halted)):
        said, _, undo = rdq(*f"{group} pause {name} --reason down".split()).output.splitlines()
        assert said.lower().endswith(" is paused: down")
        assert undo == f"to resume it: rdq-runner {group} resume {name}"


@pytest.mark.parametrize(
    ("command", "piped", "is_paged"),
    [
        ("dlq list", False, True),
        ("dlq list --limit 3", False, False),
        ("dlq list --wide", True, False),
        ("dlq list --json", False, False),
    ],
)
def test_only_a_result_for_people_that_is_longer_than_the_screen_goes_to_the_pager(
    database: str, dead: Dead, tmp_path: Path, command: str, piped: bool, is_paged: bool
) -> None:
    newest = dead.letters(40)[-1]
    file = tmp_path / "paged"
    with Terminal(database, *command.split(), piped=piped, PAGER=f"tee {file}") as terminal:
        assert terminal.ended() == 0
        assert str(newest) in (terminal.result() if piped else terminal.output)
    assert file.exists() == is_paged
