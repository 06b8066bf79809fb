"""Effects in the database are committed with the completion of their task, or not at all."""

import asyncio
import time
from collections.abc import Callable
from typing import Any

import psycopg
import pytest
from psycopg.pq import Format
from psycopg.rows import dict_row
from psycopg.types.string import TextLoader

from rdq_runner import Task
from rdq_runner.database.sessions import Database
from rdq_runner.tasks import shortages
from tests.runner.ordeals import handlers, registered
from tests.support.queues import Queue
from tests.support.runners import Hold, Start
from tests.support.waiting import wait_until


def test_a_transaction_is_rolled_back_if_the_lease_was_lost(
    queue: Queue, start: Start, hold: Hold
) -> None:
    queue.alter(lease="9 seconds", ladder=["1 hour"])
    queue.db.execute("create table public.trace (task_id uuid)")

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute("insert into public.trace values (%s)", [task.id])
        hold.began.touch()
        task.cancellation.wait(60)

    start(handlers=registered(act, transactional=True))
    task = queue.submit("act")
    hold.wait_until_begun()
    queue.take_back(task)
    wait_until(lambda: queue.history(task)[0].late_at)
    assert queue.history(task)[0].late_outcome == "RELEASED"
    assert queue.db.execute("select from trace").fetchall() == []
    assert queue.status(task) == "PENDING"


def test_a_commit_that_fails_does_not_complete_the_task(queue: Queue, start: Start) -> None:
    queue.alter(ladder=["1 hour"])
    queue.db.execute("create table public.parent (id int primary key)")
    queue.db.execute(
        "create table public.trace (id int references public.parent deferrable initially deferred)"
    )

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute("insert into public.trace values (1)")

    start(handlers=registered(act, transactional=True))
    task = queue.submit("act")
    queue.wait_for_outcomes("FAILED", task)
    assert queue.history(task)[0].error_type == "psycopg.errors.ForeignKeyViolation"
    assert queue.db.execute("select from trace").fetchall() == []


@pytest.mark.parametrize("statement", [b"commit", b"rollback", b"rollback and chain"])
def test_a_handler_that_ends_its_transaction_neither_succeeds_nor_runs_again(
    queue: Queue, start: Start, statement: bytes
) -> None:
    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute(statement)

    start(handlers=registered(act, transactional=True))
    task = queue.submit("act")
    wait_until(lambda: queue.history(task))
    assert queue.status(task) == "DEAD"


def test_a_lost_connection_of_a_transaction_is_transient(queue: Queue, start: Start) -> None:
    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        if task.attempt_no == 1:
            connection.execute("select pg_terminate_backend(pg_backend_pid())")

    start(handlers=registered(act, transactional=True))
    task = queue.submit("act")
    queue.wait_for("SUCCEEDED", task)
    first, _ = queue.history(task)
    assert (first.error_type, first.error_class) == ("psycopg.errors.AdminShutdown", "TRANSIENT")


def test_a_transaction_releases_its_locks_after_its_timeout(
    queue: Queue, start: Start, hold: Hold
) -> None:
    queue.alter(ladder=["1 hour"])
    queue.db.execute("create table public.trace (task_id uuid)")

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute("lock table public.trace")
        while hold.file.exists():
            time.sleep(0.01)

    start(handlers=registered(act, transactional=True, timeout=0.5))
    task = queue.submit("act")
    queue.wait_for_outcomes("FAILED", task)
    queue.db.execute("set lock_timeout = '10s'")
    queue.db.execute("drop table public.trace")
    hold.end()


def test_the_server_cancels_the_statement_of_a_transaction_after_its_timeout(
    queue: Queue, start: Start
) -> None:
    queue.alter(ladder=["1 hour"])

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute("select pg_sleep(600) as slow")

    start(handlers=registered(act, transactional=True, timeout=0.5))
    queue.wait_for_outcomes("FAILED", queue.submit("act"))
    slow = (
        "select from pg_stat_activity where datname = current_database()"
        " and pid <> pg_backend_pid() and query like '%as slow%'"
    )
    wait_until(lambda: not queue.db.execute(slow).fetchall())


def test_a_shutdown_ends_a_transaction_that_still_runs(
    queue: Queue, start: Start, hold: Hold
) -> None:
    queue.db.execute("create table public.trace (task_id uuid)")

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute("lock table public.trace")
        hold.began.touch()
        while hold.file.exists():
            time.sleep(0.01)

    runner = start(handlers=registered(act, transactional=True))
    task = queue.submit("act")
    hold.wait_until_begun()
    runner.stop(grace=0)
    queue.db.execute("set lock_timeout = '10s'")
    queue.db.execute("drop table public.trace")
    assert queue.outcomes(task) == ["RELEASED"]
    hold.end()


@pytest.mark.parametrize("is_async", [False, True])
def test_transactions_share_a_connection_but_not_its_settings(
    queue: Queue, start: Start, is_async: bool
) -> None:
    seen: list[tuple[object, ...]] = []
    look = "select pg_backend_pid(), current_setting('application_name'), to_regclass('scratch')"
    leave = [
        "set application_name = 'mine'",
        "create temporary table scratch ()",
        "select pg_advisory_lock(7)",
    ]

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        seen.extend(connection.execute(look).fetchall())
        for statement in leave:
            connection.execute(statement)

    async def act_async(task: Task, connection: psycopg.AsyncConnection[Any]) -> None:
        seen.extend(await (await connection.execute(look)).fetchall())
        for statement in leave:
            await connection.execute(statement)

    own = registered(act_async if is_async else act, transactional=True)
    start(handlers=own, concurrency=1, name="runner-1")
    tasks = [queue.submit("act") for _ in range(3)]
    queue.wait_for("SUCCEEDED", *tasks)
    assert len(seen) == 3
    assert {row[1:] for row in seen} == {("rdq-runner runner-1", None)}
    assert len({row[0] for row in seen}) == 1


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("fails", [False, True])
def test_a_handler_gets_the_connection_as_the_first_one_got_it(
    queue: Queue, start: Start, is_async: bool, fails: bool
) -> None:
    seen: list[object] = []
    heard: list[object] = []
    names = (
        "autocommit isolation_level read_only deferrable prepare_threshold prepared_max"
        " row_factory cursor_factory server_cursor_factory"
    )
    notice = "do $$ begin raise notice 'once'; end $$"

    def meddle(connection: Any) -> None:
        state = [getattr(connection, name) for name in names.split()]
        loader = connection.adapters.get_loader(psycopg.adapters.types["int4"].oid, Format.TEXT)
        seen.append((connection.info.backend_pid, loader, *state))
        connection.prepare_threshold, connection.prepared_max = 0, 3
        connection.row_factory = dict_row
        connection.cursor_factory = psycopg.AsyncRawCursor if is_async else psycopg.RawCursor
        connection.server_cursor_factory = None
        connection.adapters.register_loader("int4", TextLoader)
        connection.add_notice_handler(heard.append)

    def act(task: Task, connection: Any) -> None:
        meddle(connection)
        connection.execute(notice)
        connection.execute("select 1 / $1", [int(not fails)])

    async def act_async(task: Task, connection: Any) -> None:
        meddle(connection)
        await connection.execute(notice)
        await connection.execute("select 1 / $1", [int(not fails)])

    queue.alter(max_attempts=1)
    start(handlers=registered(act_async if is_async else act, transactional=True), concurrency=1)
    queue.wait_for("DEAD" if fails else "SUCCEEDED", *[queue.submit("act") for _ in range(3)])
    assert (len(seen), len(set(seen)), len(heard)) == (3, 1, 3)


def test_the_adapters_and_callbacks_of_a_handler_work_for_it_alone(
    queue: Queue, start: Start
) -> None:
    seen: list[object] = []
    heard: list[object] = []

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        seen.append(connection.execute("select 1").fetchone())
        connection.adapters.register_loader("int4", TextLoader)
        seen.append(connection.execute("select 1").fetchone())
        connection.add_notice_handler(print)
        connection.remove_notice_handler(print)
        connection.add_notify_handler(heard.append)
        connection.execute("listen mine; notify mine")

    start(handlers=registered(act, transactional=True), concurrency=1)
    queue.wait_for("SUCCEEDED", *[queue.submit("act") for _ in range(2)])
    wait_until(lambda: len(heard) >= 2)
    assert (seen, len(heard)) == ([(1,), ("1",)] * 2, 2)


@pytest.mark.parametrize("is_async", [False, True])
def test_transactions_continue_after_the_idle_connections_are_lost(
    queue: Queue, start: Start, is_async: bool
) -> None:
    def act(task: Task, connection: psycopg.Connection[Any]) -> None: ...

    async def act_async(task: Task, connection: psycopg.AsyncConnection[Any]) -> None: ...

    start(handlers=registered(act_async if is_async else act, transactional=True))
    queue.wait_for("SUCCEEDED", queue.submit("act"))
    queue.end_other_sessions()
    task = queue.submit("act")
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["SUCCEEDED"]


@pytest.mark.parametrize("kind", ["transactional", "async-transactional"])
def test_a_task_for_which_there_is_no_connection_is_handed_back(
    queue: Queue, start: Start, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    queue.alter(max_attempts=1)
    queue.db.execute("create table public.trace (task_id uuid, attempt_no int)")
    monkeypatch.setattr(shortages, "RETRY_SECONDS", 0.1)
    refused = [True]

    def refusing(connect: Callable[..., Any]) -> Callable[..., Any]:
        def call(self: Any, *arguments: Any) -> Any:
            # Only the runner's own sessions pass a time limit.
            if refused and not arguments:
                refused.pop()
                raise psycopg.OperationalError("sorry, too many clients already")
            return connect(self, *arguments)

        return call

    for name in ("connect", "connect_async"):
        monkeypatch.setattr(Database, name, refusing(getattr(Database, name)))
    start(handlers=handlers)
    task = queue.submit(kind, do="return")
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["RELEASED", "SUCCEEDED"]
    assert "too many clients" in queue.history(task)[0].message


def test_the_timeout_of_a_handler_starts_when_it_has_its_connection(
    queue: Queue, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue.db.execute("create table public.trace (task_id uuid, attempt_no int)")
    connect = Database.connect_async

    async def slowly(self: Database) -> Any:
        await asyncio.sleep(5)
        return await connect(self)

    monkeypatch.setattr(Database, "connect_async", slowly)
    queue.alter(handler_timeout="4 seconds")
    start(handlers=handlers)
    task = queue.submit("async-transactional", do="return")
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["SUCCEEDED"]
