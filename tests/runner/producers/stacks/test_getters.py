"""A failed call is stored, whatever the function that was given as `connection` returns."""

import asyncio
from contextlib import AsyncExitStack, ExitStack

import asyncpg
import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import scoped_session, sessionmaker

from rdq_runner import Transient, guard, guard_async
from rdq_runner.producers import guarded_work


@pytest.fixture(autouse=True)
def variables(project, queue, monkeypatch):
    for name, value in project.environment.items():
        monkeypatch.setenv(name, value)


def fail(connection):
    with guard(connection, "q", "h", 1) as state:
        raise Transient("down")
    return state.handed.task_id


async def fail_async(connection):
    async with guard_async(connection, "q", "h", 1) as state:
        raise Transient("down")
    return state.handed.task_id


@pytest.fixture
def synchronous(database):
    with ExitStack() as stack:
        engine = create_engine("postgresql+psycopg://")
        stack.callback(engine.dispose)
        pool = stack.enter_context(ConnectionPool(min_size=1, open=False))
        yield [database, pool, engine, sessionmaker(engine), scoped_session(sessionmaker(engine))]


def test_what_the_application_keeps_stays_open_and_the_task_is_committed(queue, synchronous):
    for kept in synchronous * 2:
        assert queue.status(fail(lambda kept=kept: kept)) == "PENDING"


def test_so_it_is_under_asyncio(queue, synchronous):
    async def application():
        async with AsyncExitStack() as stack:
            engine = create_async_engine("postgresql+asyncpg://")
            stack.push_async_callback(engine.dispose)
            for kept in [
                await stack.enter_async_context(asyncpg.create_pool(min_size=0)),
                await stack.enter_async_context(AsyncConnectionPool(min_size=1, open=False)),
                engine,
                async_sessionmaker(engine),
                async_scoped_session(async_sessionmaker(engine), asyncio.current_task),
                *synchronous,
            ]:

                async def later(kept=kept):
                    return kept

                for getter in [lambda kept=kept: kept, later] * 2:
                    assert queue.status(await fail_async(getter)) == "PENDING"

    asyncio.run(application())


def test_a_pool_that_is_made_for_one_submit_is_opened_and_closed(queue):
    async def application():
        pool = asyncpg.create_pool(min_size=1)
        assert queue.status(await fail_async(lambda: pool)) == "PENDING"
        assert pool.is_closing()

    asyncio.run(application())
    pool = ConnectionPool(min_size=1, open=False)
    assert (queue.status(fail(lambda: pool)), pool.closed) == ("PENDING", True)


def test_a_given_scoped_session_keeps_the_task_in_its_transaction(queue, synchronous):
    session = synchronous[-1]
    task_id = fail(session)
    assert queue.task(task_id) is None
    session.commit()
    assert queue.status(task_id) == "PENDING"


def test_a_function_that_can_never_give_a_connection_is_refused_before_the_work():
    async def coroutine(): ...

    for getter in (lambda: (yield), coroutine):
        with pytest.raises(TypeError), guard(getter, "q", "h", 1):
            pytest.fail("the block ran")


def test_a_pool_that_the_callers_hold_ends_in_an_error_that_names_the_cause(monkeypatch):
    def explained():
        return pytest.raises(Exception, match="give rdq a connection string instead")

    async def application():
        async with asyncpg.create_pool(min_size=1, max_size=1) as pool, pool.acquire():
            for connection in (pool, pool.acquire, lambda: pool):
                with explained():
                    await fail_async(connection)

    monkeypatch.setattr(guarded_work, "POOL_SECONDS", 0.01)
    asyncio.run(application())
    with ConnectionPool(min_size=1, timeout=0.01) as pool, pool.connection(30), explained():
        fail(pool)
    engine = create_engine("postgresql+psycopg://", pool_size=1, max_overflow=0, pool_timeout=0.01)
    with engine.connect(), explained():
        fail(engine)
    engine.dispose()
