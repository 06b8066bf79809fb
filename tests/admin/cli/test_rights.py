"""The commands for tokens, and the commands of a role that may not see all of a payload."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import UUID

import pytest
from psycopg.conninfo import make_conninfo

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.sql.races.roles import Roles
from tests.support.terminal import Terminal

SUBMIT = """select rdq.submit('q', 'h', '{"pin": "secret"}',
    error => '{"class": "PERMANENT", "message": "no pin \\"secret\\""}')"""


@pytest.fixture
def dsns(database: str) -> Iterator[dict[str, str]]:
    with ExitStack() as stack:
        roles = Roles(database, stack)
        names = {
            name: roles.grant(roles.create(name), name, "*") for name in ("viewer", "operator")
        }
        yield {name: make_conninfo(database, options=f"-c role={names[name]}") for name in names}


@pytest.fixture
def letter(rdq: Rdq, db: Connection, tmp_path: Path) -> UUID:
    config = tmp_path / "rdq.toml"
    config.write_text('[queues.q]\nredact = ["$.pin"]\n')
    rdq("apply", "--config", config)
    rdq("apply", "--config", config, "--dry-run")
    [(task_id,)] = db.execute(SUBMIT)
    return UUID(str(task_id))


def test_a_token_is_shown_once_and_revoked_without_sending_its_secret(rdq: Rdq) -> None:
    token = rdq("token", "create", "pg_monitor", "--for", "shop").stdout.strip()
    _, token_id, secret = token.split("_")
    [listed] = json.loads(rdq("token", "list", "--json").stdout)
    assert (listed["id"], listed["role"], listed["actor"]) == (token_id, "pg_monitor", "shop")
    assert secret not in rdq("token", "revoke", token, "--show-sql").output
    assert json.loads(rdq("token", "list", "--json").stdout) == []


def test_a_viewer_is_told_what_it_lacks(rdq: Rdq, letter: UUID, dsns: dict[str, str]) -> None:
    for words, exits in (("show", 0), ("show --payload", 1), ("edit", 1), ("revert", 1)):
        said = rdq("dlq", *words.split(), letter, "--dsn", dsns["viewer"], exits=exits).output
        assert "inspector" in said
        assert "secret" not in said
    assert "'admin'" in rdq("token", "list", "--dsn", dsns["viewer"], exits=1).output


def test_people_are_told_once_what_is_withheld_of_errors_and_programs_are_not(
    rdq: Rdq, db: Connection, letter: UUID, dsns: dict[str, str]
) -> None:
    lists = ["causes", "dlq list", "dlq groups", "task list q DEAD"]
    sought = ["task search secret", "dlq list --message secret"]
    of_task = [f"{words} {letter}" for words in ("dlq show", "dlq history --wide", "task show")]
    for words in (*lists, *sought, *of_task):
        viewed = rdq(*words.split(), "--dsn", dsns["viewer"])
        assert viewed.stderr.count("Errors may quote payloads") == 1, words
        assert ("matches only what you see" in viewed.stderr) == (words in sought)
        assert ("so stacks, services' answers" in viewed.stderr) == (words in of_task)
        assert "withheld" not in viewed.stdout
        assert "rdq_redacted" not in viewed.stdout
        assert "may quote" not in rdq(*words.split(), "--json", "--dsn", dsns["viewer"]).output
        assert "withheld" not in rdq(*words.split()).output
    preview = ("dlq", "redrive", "--queue", "q", "--dry-run", "--dsn", dsns["operator"])
    assert "values in messages are withheld" in rdq(*preview, exits=3).stderr
    db.execute("""select rdq.alter_queue('q', '{"redact": []}')""")
    assert "withheld" not in rdq(*preview, exits=3).output


def test_a_redacted_payload_is_patched_and_never_written_back(
    rdq: Rdq, db: Connection, letter: UUID, dsns: dict[str, str]
) -> None:
    task = (letter, "--dsn", dsns["operator"])
    shown = rdq("dlq", "show", *task, "--payload").stdout
    assert shown == '{"pin": "[rdq:redacted]"}'
    assert "patch" in rdq("dlq", "redrive", *task, "--payload", shown, exits=1).output
    assert "--patch" in rdq("dlq", "edit", *task, exits=1).output
    rdq("dlq", "redrive", *task, "--patch", '{"n": 0.10000000000000000001}')
    whole = rdq("dlq", "show", letter, "--payload").stdout
    assert whole == '{"pin": "secret", "n": 0.10000000000000000001}'

    db.execute("select rdq.cancel(%s)", [letter])
    rdq("dlq", "redrive", *task, "--patch", '{"pin": null}')
    db.execute("select rdq.cancel(%s)", [letter])
    assert "--patch" in rdq("dlq", "revert", *task, "--yes", exits=1).output


def test_a_viewer_can_watch_a_run_that_it_may_not_continue(
    letter: UUID, db: Connection, dsns: dict[str, str]
) -> None:
    db.execute(SUBMIT)
    [(run,)] = db.execute(
        """select run_id from rdq.start_run('purge', '{"queue": "q"}', max_tasks => 1)"""
    )
    with Terminal(dsns["viewer"], "runs", "watch", run, "--interval", "0.05") as terminal:
        terminal.expect("1 remain", times=3)
        db.execute("select rdq.tick()")
        assert terminal.ended() == 0
