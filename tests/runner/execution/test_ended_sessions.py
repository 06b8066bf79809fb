"""The history says why the server has ended the session of a transactional handler."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import psycopg
import pytest
from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session

from rdq_runner import Ambiguous, Task
from tests.runner.execution.test_orm_sessions import both_kinds, handlers_of
from tests.runner.ordeals import registered
from tests.support.queues import Queue
from tests.support.runners import Start
from tests.support.waiting import wait_until

IDLE_TIMEOUT = "set local idle_in_transaction_session_timeout = 1"
IDLE_ERROR = "IdleInTransactionSessionTimeout"


def wait_for_end(queue: Queue, pid: int) -> None:
    query = "select from pg_stat_activity where pid = %s"
    wait_until(lambda: not queue.db.execute(query, [pid]).rowcount)


def first_attempt(queue: Queue, handler: str, **payload: str) -> Any:
    queue.alter(ladder=["1 hour"])
    queue.wait_for_outcomes("FAILED", task := queue.submit(handler, **payload))
    return queue.history(task)[0]


@both_kinds
@pytest.mark.parametrize("error", [IDLE_ERROR, "AdminShutdown", "TransactionTimeout"])
def test_the_attempt_has_the_error_of_the_server_and_keeps_its_class(
    queue: Queue, start: Start, is_async: bool, error: str
) -> None:
    statement = {IDLE_ERROR: IDLE_TIMEOUT, "TransactionTimeout": "set transaction_timeout = 1"}
    if error == "TransactionTimeout" and queue.db.info.server_version < 170000:
        error = IDLE_ERROR  # the server has no such setting

    def end(pid: int) -> None:
        if error not in statement:
            queue.db.execute("select pg_terminate_backend(%s)", [pid])
        wait_for_end(queue, pid)

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        pid, then = connection.info.backend_pid, task.json()["then"]
        connection.execute(statement.get(error, "select"))
        end(pid)
        if "ignores" in then:
            with suppress(psycopg.Error):
                connection.execute("select")
        if "queries" in then:
            connection.execute("select")

    async def act_async(task: Task, connection: psycopg.AsyncConnection[Any]) -> None:
        pid, then = connection.info.backend_pid, task.json()["then"]
        await connection.execute(statement.get(error, "select"))
        end(pid)
        if "ignores" in then:
            with suppress(psycopg.Error):
                await connection.execute("select")
        if "queries" in then:
            await connection.execute("select")

    start(handlers=registered(act_async if is_async else act, transactional=True))
    for then in ("returns", "queries", "ignores it", "ignores it and queries"):
        attempt = first_attempt(queue, "act", then=then)
        assert attempt.error_type == f"psycopg.errors.{error}"
        # A query of the handler meets the timeout or the lost connection, as libpq happens to read.
        assert attempt.error_class == "TRANSIENT" or then == "queries"
        assert "terminating connection due to" in attempt.message


def test_so_it_is_if_the_error_arrives_together_with_an_answer(queue: Queue, start: Start) -> None:
    async def act(task: Task, connection: psycopg.AsyncConnection[Any]) -> None:
        # Another coroutine blocks the loop between the statement and its answer.
        asyncio.get_running_loop().call_soon(wait_for_end, queue, connection.info.backend_pid)
        await connection.execute(f"select pg_sleep(0.05); {IDLE_TIMEOUT}")

    start(handlers=registered(act, transactional=True))
    attempt = first_attempt(queue, "act")
    assert (attempt.error_type, attempt.error_class) == (
        f"psycopg.errors.{IDLE_ERROR}",
        "TRANSIENT",
    )


@both_kinds
def test_so_it_is_with_a_session_of_sqlalchemy(queue: Queue, start: Start, is_async: bool) -> None:
    def returns(session: Session) -> None:
        pid = session.scalar(text("select pg_backend_pid()"))
        session.execute(text(IDLE_TIMEOUT))
        wait_for_end(queue, pid)

    def queries(session: Session) -> None:
        returns(session)
        session.execute(text("select"))

    def ignores(session: Session) -> None:
        with suppress(DBAPIError):
            queries(session)

    start(handlers=handlers_of(returns, queries, ignores, is_async=is_async))
    for name in ("returns", "queries", "ignores"):
        attempt = first_attempt(queue, name)
        assert "idle-in-transaction timeout" in attempt.message, (name, attempt)
        # SQLAlchemy's PendingRollbackError has no class, so ambiguous_attempts limits the repeats.
        assert attempt.error_class == "AMBIGUOUS" or name != "ignores", attempt


def test_the_handler_still_gives_a_lost_connection_its_class(queue: Queue, start: Start) -> None:
    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        pid = connection.info.backend_pid
        connection.execute(IDLE_TIMEOUT)
        wait_for_end(queue, pid)

    errors = {psycopg.OperationalError: "AMBIGUOUS"}
    start(handlers=registered(act, transactional=True, errors=errors))
    assert first_attempt(queue, "act").error_class == "AMBIGUOUS"


@both_kinds
def test_a_hook_still_meets_a_lost_connection(queue: Queue, start: Start, is_async: bool) -> None:
    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        pid = connection.info.backend_pid
        connection.execute(IDLE_TIMEOUT)
        wait_for_end(queue, pid)

    async def act_async(task: Task, connection: psycopg.AsyncConnection[Any]) -> None:
        pid = connection.info.backend_pid
        await connection.execute(IDLE_TIMEOUT)
        wait_for_end(queue, pid)

    handlers = registered(act_async if is_async else act, transactional=True)

    @handlers.around
    @contextmanager
    def doubt(task: Task) -> Iterator[None]:
        try:
            yield
        except psycopg.OperationalError as error:
            raise Ambiguous("the bank may have paid") from error

    start(handlers=handlers)
    attempt = first_attempt(queue, "act")
    assert (attempt.message, attempt.error_class) == ("the bank may have paid", "AMBIGUOUS")


def test_an_error_of_the_handler_stays_its_own(queue: Queue, start: Start) -> None:
    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        pid = connection.info.backend_pid
        connection.execute(IDLE_TIMEOUT)
        wait_for_end(queue, pid)
        raise TimeoutError("the bank has not answered")

    start(handlers=registered(act, transactional=True))
    attempt = first_attempt(queue, "act")
    assert (attempt.message, attempt.error_class) == ("the bank has not answered", "AMBIGUOUS")


@both_kinds
def test_a_session_that_has_timed_out_in_the_pool_costs_no_attempt(
    queue: Queue, start: Start, is_async: bool
) -> None:
    pids: list[int] = []
    timeout = "set idle_session_timeout = 100"

    def act(task: Task, connection: psycopg.Connection[Any]) -> None:
        pids.append(connection.info.backend_pid)
        connection.execute(timeout)

    async def act_async(task: Task, connection: psycopg.AsyncConnection[Any]) -> None:
        pids.append(connection.info.backend_pid)
        await connection.execute(timeout)

    start(handlers=registered(act_async if is_async else act, transactional=True))
    queue.wait_for("SUCCEEDED", queue.submit("act"))
    wait_for_end(queue, pids[0])
    queue.wait_for("SUCCEEDED", task := queue.submit("act"))
    assert queue.outcomes(task) == ["SUCCEEDED"]
