"""Producers take what the application has, and stay inside its transaction."""

import asyncio
import json
import sqlite3
import traceback
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from typing import Any

import asyncpg
import psycopg
import psycopg2.extras
import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import NullPool, create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from rdq_runner import guard, submit, submit_async
from tests.conftest import Connection
from tests.runner.producers.stacks.projects import Project
from tests.runner.producers.stacks.tasks import produce, produce_async, take
from tests.support.queues import Queue


@pytest.fixture(autouse=True)
def variables(project: Project, queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    """Name the database in the one way that all drivers understand."""
    for name, value in project.environment.items():
        monkeypatch.setenv(name, value)


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_sqlalchemy_decides_about_its_transactions_and_its_pools_commit(
    db: Connection, driver: str
) -> None:
    engine = create_engine(f"postgresql+{driver}://")
    maker = sessionmaker(engine)
    for own in (engine.connect(), maker(), scoped_session(maker)):
        produce(own)
        own.rollback()
        ids = produce(own)
        own.commit()
        own.close()
        take(db, ids)
    for pool in (engine, engine.begin, maker, maker.begin):
        take(db, produce(pool))
    engine.dispose()


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_async_sqlalchemy_rolls_back_a_submit_that_was_its_first_statement(
    db: Connection, driver: str
) -> None:
    async def application() -> None:
        engine = create_async_engine(f"postgresql+{driver}://")
        maker = async_sessionmaker(engine)
        scoped = async_scoped_session(maker, asyncio.current_task)
        for own in (await engine.connect(), maker(), scoped):
            await produce_async(own)
            await own.rollback()
            ids = await produce_async(own)
            await own.commit()
            await own.close()
            take(db, ids)
        for pool in (engine, engine.begin, maker, maker.begin):
            take(db, await produce_async(pool))
        await engine.dispose()

    asyncio.run(application())


def test_asyncpg_may_have_codecs_of_its_own(db: Connection) -> None:
    async def codecs(connection: Any) -> None:
        for name in ("jsonb", "uuid", "timestamptz"):
            await connection.set_type_codec(
                name, schema="pg_catalog", encoder=json.dumps, decoder=json.loads
            )

    async def application() -> None:
        async with asyncpg.create_pool(min_size=1, init=codecs) as pool:
            async with pool.acquire() as own:
                await own.execute("begin")
                await produce_async(own)
                await own.execute("rollback")
                async with own.transaction():
                    ids = await produce_async(own)
                take(db, ids)
            for source in (pool, pool.acquire, asyncpg.connect):
                take(db, await produce_async(source))
            with pytest.raises(asyncpg.PostgresError) as refusal:
                await submit_async(pool, "nowhere", "h", "x")
            assert vars(refusal.value)["sqlstate"] == "RD001"

    asyncio.run(application())


def test_psycopg2_may_have_a_cursor_of_its_own(db: Connection) -> None:
    with closing(psycopg2.connect("", cursor_factory=psycopg2.extras.RealDictCursor)) as own:
        produce(own)
        own.rollback()
        ids = produce(own)
        own.commit()
    take(db, ids)


def test_a_connection_that_a_function_opens_is_committed_however_it_ends(db: Connection) -> None:
    @contextmanager
    def in_a_block() -> Iterator[Connection]:
        with closing(psycopg.connect()) as own, own.transaction():
            yield own

    @asynccontextmanager
    async def only_closed() -> AsyncIterator[object]:
        yield (own := await psycopg.AsyncConnection.connect())
        await own.close()

    take(db, produce(lambda: closing(psycopg.connect())))
    take(db, produce(lambda: closing(psycopg2.connect(""))))
    take(db, produce(in_a_block))
    take(db, asyncio.run(produce_async(only_closed)))


def test_the_pools_of_psycopg_commit_at_once(db: Connection) -> None:
    async def application() -> None:
        async with AsyncConnectionPool(min_size=1, open=False) as pool:
            take(db, await produce_async(pool))

    asyncio.run(application())
    with ConnectionPool(min_size=1) as pool:
        take(db, produce(pool))


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
def test_an_aborted_session_is_explained_without_the_payload(driver: str) -> None:
    payload = "a secret"
    with Session(create_engine(f"postgresql+{driver}://", poolclass=NullPool)) as session:
        with guard(session, "q", "h", payload), session.begin_nested():
            session.execute(text("select 1/0"))
        with pytest.raises(DBAPIError) as raised, guard(session, "q", "h", payload):
            session.execute(text("select 1/0"))
    printed = "".join(traceback.format_exception(raised.value))
    assert "in a savepoint" in printed
    assert payload not in printed


def test_a_refusal_names_what_came_with_its_module() -> None:
    with closing(sqlite3.connect(":memory:")) as lite:
        for wrong, message in (
            (lite, r"got sqlite3\.Connection$"),
            (b"password=secret", r"got builtins\.bytes$"),
            (create_engine("sqlite://"), "PostgreSQL; got one to sqlite"),
            (async_sessionmaker()(), r"sqlalchemy\.[\w.]+\.AsyncSession is asynchronous"),
            (async_sessionmaker(), r"sqlalchemy\.[\w.]+\.async_sessionmaker is asynchronous"),
        ):
            with pytest.raises(TypeError, match=message):
                submit(wrong, "q", "h", "x")
    with pytest.raises(TypeError, match=r"sqlalchemy\.[\w.]+\.Session is not asynchronous"):
        asyncio.run(submit_async(Session(), "q", "h", "x"))


def test_no_library_is_imported_for_an_application_that_lacks_it(project: Project) -> None:
    project.write("""# app.py
import sys, psycopg, rdq_runner
rdq_runner.submit(psycopg.connect, "q", "h", "x")
print(*sys.modules)
""")
    others = {"alembic", "asyncpg", "django", "psycopg2", "psycopg_pool", "sqlalchemy", "yoyo"}
    assert others.isdisjoint(project.type("python app.py").split())


@pytest.mark.parametrize("wrong", [1.5, True, b"key", ["key"]], ids=repr)
def test_a_name_that_is_no_text_or_id_is_refused_by_name(db: Connection, wrong: Any) -> None:
    with pytest.raises(TypeError, match=f"dedupe_key is of type {type(wrong).__name__}; give text"):
        submit(db, "q", "h", b"", dedupe_key=wrong)
