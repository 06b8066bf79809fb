"""The commands that show dead letters, in tables and as JSON."""

import json
import re
from datetime import UTC, datetime, timedelta
from uuid import UUID, uuid4

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import Dead
from tests.support.terminal import Terminal

EVIL = "no \x1b]0;title\x07\x1b[2J\x9b31m\u202egnp\u2028end \U000e0041"


def acts(text: str) -> list[str]:
    """Return the control characters in a text, except those that colour a table."""
    known = ("\x1b]0", "\x07", "\x1b[2J", "\x9b", "\u202e", "\u2028", "\U000e0041")
    return [part for part in known if part in text]


def test_a_json_list_has_the_columns_of_the_sql_function(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    ids = dead.letters(5)
    rows = json.loads(rdq("dlq", "list", "--json").stdout)
    columns = [c.name for c in db.execute("select * from rdq.dlq_list()").description or ()]
    assert list(rows[0]) == columns
    assert [UUID(row["task_id"]) for row in rows] == ids[::-1]
    died = datetime.fromisoformat(rows[0]["dead_at"])
    assert died.tzinfo == UTC
    assert timedelta() < datetime.now(UTC) - died < timedelta(minutes=1)


def test_a_long_list_is_read_in_pages_and_can_be_continued(
    rdq: Rdq, dead: Dead, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rdq_admin.cli.dead_letters.browse._PAGE_ROWS", 4)
    ids = [str(task_id) for task_id in dead.letters(11)][::-1]
    lines = rdq("dlq", "list", "--limit", 9, "--jsonl").stdout.splitlines()
    rows = [json.loads(line) for line in lines]
    assert [row["task_id"] for row in rows] == ids[:9]
    rest = json.loads(rdq("dlq", "list", "--after", rows[-1]["page"], "--json").stdout)
    assert [row["task_id"] for row in rest] == ids[9:]
    assert f"--after '{rows[2]['page']}'" in rdq("dlq", "list", "--limit", 3).stderr
    assert "--after" not in rdq("dlq", "list", "--limit", 12).stderr


@pytest.mark.parametrize(
    ("options", "found"),
    [
        (["--queue", "payments"], 3),
        (["--handler", "charge"], 4),
        (["--error-type", "Time*"], 2),
        (["--error-class", "AMBIGUOUS"], 0),
        (["--dead-reason", "PERMANENT"], 4),
        (["--fingerprint", "0" * 16], 0),
        (["--since", "1h"], 4),
        (["--since", "in 1h"], 0),
        (["--until", "1h ago"], 0),
        (["--until", "now", "--since", "2020-01-01"], 4),
        (["--queue", "mails", "--error-type", "KeyError"], 0),
    ],
)
def test_list_groups_and_timeline_share_one_filter(
    rdq: Rdq, dead: Dead, options: list[str], found: int
) -> None:
    dead.letters(2, error_type="KeyError")
    dead.letters(1)
    dead.letters(1, queue="mails")
    assert len(json.loads(rdq("dlq", "list", *options, "--json").stdout)) == found
    for command in ("groups", "timeline"):
        groups = json.loads(rdq("dlq", command, *options, "--json").stdout)
        assert sum(group["count"] for group in groups) == found


def test_an_empty_list_is_a_success(rdq: Rdq, dead: Dead) -> None:
    for command in ("list", "groups", "timeline"):
        assert (rdq("dlq", command).stdout, rdq("dlq", command).stderr) == ("", "none\n")
        assert json.loads(rdq("dlq", command, "--json").stdout) == []
        assert rdq("dlq", command, "--jsonl").stdout == ""


def test_an_unknown_error_class_is_refused_with_a_hint(rdq: Rdq) -> None:
    assert "Hint: " in rdq("dlq", "list", "--error-class", "TRANSENT", exits=1).stderr


def test_a_task_is_shown_with_its_payload_or_the_payload_alone(rdq: Rdq, dead: Dead) -> None:
    [text] = dead.letters(payload="line\none")
    [binary] = dead.letters(payload=b"\0\xff\x1b")
    envelope = json.loads(rdq("dlq", "show", text, "--json").stdout)
    assert (envelope["id"], envelope["payload"]) == (str(text), "bGluZQpvbmU=")
    assert envelope["attempts"][0]["stack"] == "a:1\nb:2"
    assert envelope["created_at"].endswith("+00:00")
    shown = rdq("dlq", "show", text).stdout
    assert "line\n" in shown
    assert "TimeoutError" in shown
    assert "3 bytes of binary data" in rdq("dlq", "show", binary).stdout
    assert rdq("dlq", "show", binary, "--payload").stdout_bytes == b"\0\xff\x1b"
    rdq("dlq", "show", uuid4(), exits=4)


def test_a_wide_history_shows_stack_traces(rdq: Rdq, dead: Dead) -> None:
    [task_id] = dead.letters()
    assert "a:1" not in rdq("dlq", "history", task_id).stdout
    assert "a:1\n              b:2\n" in rdq("dlq", "history", task_id, "--wide").stdout
    [attempt] = json.loads(rdq("dlq", "history", task_id, "--json").stdout)
    assert (attempt["attempt_no"], attempt["stack"]) == (1, "a:1\nb:2")


def test_times_are_relative_and_with_wide_also_absolute(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.letters()
    db.execute("update rdq.dead set dead_at = clock_timestamp() - interval '125 seconds'")
    [(died,)] = db.execute("select date_trunc('second', dead_at) from rdq.dead")
    # It grows older while the command runs.
    assert re.search(r"[ (]2m \d+s ago", rdq("dlq", "list").stdout)
    wide = rdq("dlq", "list", "--wide").stdout
    assert re.search(rf"{died.astimezone(UTC):%Y-%m-%d %H:%M:%S}Z \(2m \d+s ago\)", wide)


COMMANDS = [
    ["dlq", "list"],
    ["dlq", "list", "--wide"],
    ["dlq", "list", "--json"],
    ["dlq", "list", "--jsonl"],
    ["dlq", "groups"],
    ["dlq", "timeline"],
    ["dlq", "redrive", "--all", "--dry-run"],
    ["dlq", "purge", "--all", "--dry-run", "--show-sql"],
]


@pytest.mark.parametrize("options", COMMANDS, ids=" ".join)
def test_stored_control_characters_are_escaped(
    database: str, rdq: Rdq, dead: Dead, options: list[str]
) -> None:
    dead.letters(error_type=EVIL, message=EVIL)
    with Terminal(database, *options, columns=300) as terminal:
        terminal.ended()
    assert acts(terminal.output) == []
    assert "x1b]0" in terminal.output or "u001b]0" in terminal.output
    piped = rdq(*options, exits=3 if "--dry-run" in options else 0).output
    assert acts(piped) == []


def test_control_characters_of_a_payload_and_stack_are_escaped_in_a_terminal(
    database: str, rdq: Rdq, dead: Dead
) -> None:
    [task_id] = dead.letters(payload=EVIL, message=EVIL)
    for options in (["show"], ["show", "--payload"], ["show", "--json"], ["history", "--wide"]):
        command, *more = options
        with Terminal(database, "dlq", command, task_id, *more) as terminal:
            assert terminal.ended() == 0
        assert acts(terminal.output) == []
        assert "x1b]0" in terminal.output or "u001b]0" in terminal.output
    assert json.loads(rdq("dlq", "list", "--json").stdout)[0]["message"] == EVIL
    assert rdq("dlq", "show", task_id, "--payload").stdout_bytes == EVIL.encode()


def test_a_task_is_shown_and_cancelled(rdq: Rdq, dead: Dead, db: Connection) -> None:
    [(task_id,)] = db.execute("select rdq.submit('payments', 'charge', 'x')")
    assert json.loads(rdq("task", "show", task_id, "--json").stdout)["status"] == "PENDING"
    cancelled = rdq("task", "cancel", task_id, "--reason", "sent twice", "--json")
    row = json.loads(cancelled.stdout)
    assert (row["status"], row["dead_reason"]) == ("DEAD", "CANCELLED")
    rdq("task", "cancel", task_id, exits=1)
    rdq("task", "show", uuid4(), exits=4)


def test_a_resend_and_the_challenge_of_a_401_are_shown(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    challenge = f'Bearer error="invalid_token" {EVIL}'
    detail = {"status": 401, "body": "", "resent": True, "headers": {"www-authenticate": challenge}}
    error = json.dumps({"type": "http.401", "class": "PERMANENT", "detail": detail})
    [(task_id,)] = db.execute("select rdq.submit('payments', 'charge', 'x', error => %s)", [error])
    for group in ("task", "dlq"):
        shown = rdq(group, "show", task_id).stdout
        assert re.search(r'www-authenticate +Bearer error="invalid_token"', shown)
        assert "sent twice" in shown
        assert acts(shown) == []


def test_the_audit_is_filtered(rdq: Rdq, dead: Dead) -> None:
    [one, other] = dead.letters(2)
    rdq("dlq", "purge", one, "--actor", "jane", "--reason", "a test")
    rdq("dlq", "purge", other)
    for options, found in (
        (["--task", one], [str(one)]),
        (["--who", "jane"], [str(one)]),
        (["--action", "purge"], [str(other), str(one)]),
        (["--action", "purge", "--limit", "1"], [str(other)]),
        (["--action", "purge", "--until", "1h"], []),
        (["--action", "purge", "--since", "1h", "--queue", "payments"], [str(other), str(one)]),
        (["--redrive", uuid4()], []),
    ):
        rows = json.loads(rdq("audit", *options, "--json").stdout)
        assert [row["task_id"] for row in rows] == found
    assert "a test" in rdq("audit", "--task", one).stdout


def test_the_audit_of_a_queue_includes_bulk_redrives_of_several_queues(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    db.execute("select rdq.create_queue('other')")
    dead.letters(10)
    dead.letters(1, queue="mails")
    db.execute("""select rdq.start_run('redrive', '{"handler": "charge"}')""")
    [(redrive_id,)] = db.execute("select run_id from rdq.runs").fetchall()
    rdq("runs", "pause", redrive_id)
    for queue in ("payments", "mails"):
        rows = json.loads(rdq("audit", "--queue", queue, "--json").stdout)
        told = [(row["action"], row["queue"]) for row in rows]
        assert told[:2] == [("pause_redrive", None), ("redrive_where", queue)]
    [created] = json.loads(rdq("audit", "--queue", "other", "--json").stdout)
    assert created["action"] == "create_queue"


@pytest.mark.parametrize(
    ("words", "status"),
    [
        (["audit", "--queue", "paymnts"], 4),
        (["audit", "--action", "redrve"], 2),
        (["runs", "list", "--state", "PAUSD"], 2),
        (["dlq", "groups", "--queue", "paymnts"], 4),
        (["dlq", "list", "--fingerprint", "67edb3a"], 4),
    ],
)
def test_a_misspelt_value_is_an_error_and_not_an_empty_result(
    rdq: Rdq, words: list[str], status: int
) -> None:
    refused = rdq(*words, exits=status)
    assert "none" not in refused.stdout
    assert words[-1] in refused.stderr
