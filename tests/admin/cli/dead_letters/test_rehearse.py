"""``rdq-runner dlq run`` runs the handler of a dead letter, and leaves no trace in the database."""

import os
import subprocess
import sys
from uuid import uuid4

import pytest
from psycopg.conninfo import make_conninfo

from tests.support.commands import ROOT

HANDLERS = ("--handlers", "tests.admin.cli.dead_letters.rehearsed")
TRANSACTIONAL = ["book", "book-async", "enter"]


@pytest.fixture(autouse=True)
def _own_path(monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])


@pytest.fixture
def bury(db, queue):
    def dead_letter(handler, payload):
        [(task_id,)] = db.execute(
            """select rdq.submit('q', %s, %s::text, '{"a": "b"}', lane => 'acme',
              error => '{"type": "E", "class": "PERMANENT"}')""",
            [handler, payload],
        )
        return task_id

    return dead_letter


def traces(db, task_id):
    query = (
        "select rdq.envelope(%s), (select count(*) from rdq.audit_log), count(*) from rdq.runners"
    )
    return db.execute(query, [task_id]).fetchone()


def test_the_handler_gets_the_task_and_nothing_is_recorded(rdq, db, bury):
    task_id = bury("share", '{"total": 5}')
    before = traces(db, task_id)
    done = rdq("dlq", "run", task_id, *HANDLERS)
    assert done.stdout == f"hook\n{task_id} acme {{'a': 'b'}} 2 1 10\n"
    assert "Everything else that the handler does is real" in done.stderr
    assert f"rdq-runner dlq redrive {task_id}" in done.stderr
    assert traces(db, task_id) == before


def test_a_failure_is_shown_with_its_stack_and_class(rdq, db, bury):
    task_id = bury("share", '{"total": 0}')
    before = traces(db, task_id)
    said = rdq("dlq", "run", task_id, *HANDLERS, exits=7).stderr
    assert "in share\n" in said
    assert "rehearse.py" not in said
    assert "ZeroDivisionError" in said
    assert "The handler failed: PERMANENT." in said
    assert traces(db, task_id) == before
    assert "SystemExit" in rdq("dlq", "run", bury("wait", ""), *HANDLERS, exits=7).stderr


def test_the_debugger_opens_in_the_frame_that_failed(database, bury):
    task_id = str(bury("share", '{"total": 0}'))
    done = subprocess.run(
        [sys.executable, "-m", "rdq_runner", "dlq", "run", task_id, *HANDLERS, "--pdb"],
        cwd=ROOT,
        env={**os.environ, "RDQ_DSN": database},
        input="p order, part\nquit\n",
        capture_output=True,
        text=True,
    )
    assert (done.returncode, "(Order(total=0), 0)" in done.stdout) == (7, True)


def test_a_transaction_is_checked_as_at_a_commit_and_rolled_back(rdq, db, bury):
    db.execute("create table ledger (id integer unique deferrable initially deferred)")
    for handler in TRANSACTIONAL:
        done = rdq("dlq", "run", bury(handler, "insert into ledger values (1)"), *HANDLERS)
        assert "its transaction is rolled back" in done.stderr
        twice = bury(handler, "insert into ledger values (1), (1)")
        assert "UniqueViolation" in rdq("dlq", "run", twice, *HANDLERS, exits=7).stderr
    assert db.execute("table ledger").fetchall() == []


def test_a_handler_that_commits_by_itself_is_reported(rdq, bury):
    for handler in ("book", "book-async"):
        said = rdq("dlq", "run", bury(handler, "commit"), *HANDLERS, exits=1).stderr
        assert "its work may be committed" in said


def test_only_a_dead_letter_with_a_known_handler_is_run(rdq, queue, bury):
    for task_id, status, said in [
        (queue.submit("share", total=5), 1, "the task is PENDING, not a dead letter"),
        (bury("other", ""), 1, "has no handler 'other'; nothing was run\nHint: It has: book, "),
        (uuid4(), 4, "does not exist"),
    ]:
        done = rdq("dlq", "run", task_id, *HANDLERS, exits=status)
        assert (said in done.stderr, done.stdout) == (True, "")


@pytest.mark.parametrize(
    ("capability", "said"),
    [("viewer", "may not see the payloads"), ("operator", "hides a part of this payload")],
)
def test_a_payload_that_the_role_cannot_see_whole_is_refused(
    rdq, db, database, queue, bury, capability, said
):
    queue.alter(redact=["$.card"])
    task_id = bury("share", '{"total": 5, "card": "4242"}')
    db.execute("select rdq.grant_access('pg_monitor', %s)", [capability])
    dsn = make_conninfo(database, options="-c role=pg_monitor")
    done = rdq("dlq", "run", task_id, *HANDLERS, "--dsn", dsn, exits=1)
    assert (said in done.stderr, done.stdout) == (True, "")


def test_a_guard_does_not_hide_the_failure(rdq, bury):
    said = rdq("dlq", "run", bury("guarded", "x"), *HANDLERS, exits=7).stderr
    assert "ConnectionRefusedError" in said


def test_a_checkpoint_is_read_but_not_stored_and_a_hidden_one_is_refused(
    rdq, db, database, queue, bury
):
    task_id = bury("coroutine", "{}")
    db.execute("select rdq.set_checkpoint(%s, '[1]')", [task_id])
    command = ("dlq", "run", task_id, "--handlers", "tests.runner.execution.resuming")
    assert "The handler snoozed for 0.01 s" in rdq(*command).stderr
    assert db.execute("select checkpoint from rdq.checkpoint(%s)", [task_id]).fetchone() == ([1],)

    queue.alter(redact=["$.card"])
    db.execute("select rdq.grant_access('pg_monitor', 'operator')")
    role = ("--dsn", make_conninfo(database, options="-c role=pg_monitor"))
    assert "hides this task's checkpoint" in rdq(*command, *role, exits=1).stderr
