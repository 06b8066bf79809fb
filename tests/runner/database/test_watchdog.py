"""The watchdog overrides psycopg's undocumented `wait`. These tests fail if psycopg changes it."""

import asyncio
import inspect
from contextlib import closing

import psycopg
import pytest
from psycopg.errors import LockNotAvailable

from rdq_runner.database.timers import Timers
from rdq_runner.database.watchdog import AsyncConnection, Connection, Watch
from tests.support.waiting import LONGEST_SECONDS

BLOCKED = "select pg_advisory_xact_lock(1)"
BLOCKED_AT_COMMIT = f"declare held cursor with hold for {BLOCKED}"
WAYS = ["execute", "executemany", "stream", "fetch", "copy", "pipeline", "commit", "transaction"]


def given_up():
    """Expect `NoAnswer`; or on a machine that stalls, an error of the wait after the one meant."""
    return pytest.raises(
        psycopg.OperationalError, check=lambda error: not isinstance(error, LockNotAvailable)
    )


@pytest.fixture
def blocked(database):
    """The arguments of a connection on which `BLOCKED` waits until `LockNotAvailable`."""
    with psycopg.connect(database) as holder:
        holder.execute(BLOCKED)
        yield {"conninfo": database, "options": f"-c lock_timeout={LONGEST_SECONDS}s"}


@pytest.fixture
def impatient():
    timers = Timers("watchdog")
    timers.start()
    yield Watch(timers, patience=0.05)
    timers.stop()


@pytest.mark.parametrize("kind", [psycopg.Connection, psycopg.AsyncConnection])
def test_psycopg_has_the_method_that_the_watchdog_overrides(kind):
    assert [*inspect.signature(kind.wait).parameters] == ["self", "gen", "interval", "timeout"]
    assert inspect.iscoroutinefunction(kind.wait) == (kind is psycopg.AsyncConnection)


def wait_in(way, connection):
    match way:
        case "execute":
            connection.execute(BLOCKED)
        case "executemany":
            connection.cursor().executemany(BLOCKED, [()])
        case "stream":
            next(connection.cursor().stream(BLOCKED))
        case "fetch":
            with connection.cursor("named") as cursor:
                cursor.execute(BLOCKED).fetchone()
        case "copy":
            with connection.cursor().copy(f"copy ({BLOCKED}) to stdout") as copy:
                copy.read()
        case "pipeline":
            with connection.pipeline():
                connection.execute(BLOCKED)
        case "commit":
            connection.execute(BLOCKED_AT_COMMIT)
            connection.commit()
        case "transaction":
            with connection.transaction():
                connection.execute(BLOCKED_AT_COMMIT)


async def await_in(way, connection):
    match way:
        case "execute":
            await connection.execute(BLOCKED)
        case "executemany":
            await connection.cursor().executemany(BLOCKED, [()])
        case "stream":
            await anext(connection.cursor().stream(BLOCKED))
        case "fetch":
            async with connection.cursor("named") as cursor:
                await cursor.execute(BLOCKED)
                await cursor.fetchone()
        case "copy":
            async with connection.cursor().copy(f"copy ({BLOCKED}) to stdout") as copy:
                await copy.read()
        case "pipeline":
            async with connection.pipeline():
                await connection.execute(BLOCKED)
        case "commit":
            await connection.execute(BLOCKED_AT_COMMIT)
            await connection.commit()
        case "transaction":
            async with connection.transaction():
                await connection.execute(BLOCKED_AT_COMMIT)


@pytest.mark.parametrize("way", WAYS)
def test_each_way_to_wait_has_the_time_limit(blocked, impatient, way):
    with closing(Connection.connect(**blocked)) as connection:
        connection.watch = impatient
        with given_up():
            wait_in(way, connection)


@pytest.mark.parametrize("way", WAYS)
def test_each_way_to_await_has_the_time_limit(blocked, impatient, way):
    async def run():
        connection = await AsyncConnection.connect(**blocked)
        connection.watch = impatient
        try:
            with given_up():
                await await_in(way, connection)
        finally:
            await connection.close()

    asyncio.run(run())


def test_a_wait_for_notifications_is_no_answer_but_a_result_is(database):
    with Connection.connect(database, autocommit=True) as connection:
        connection.watch = watch = Watch(Timers("never started"), patience=30)
        assert list(connection.notifies(timeout=0.01)) == []
        assert watch.answered_at == float("-inf")
        connection.execute("select")
        assert watch.answered_at > 0
