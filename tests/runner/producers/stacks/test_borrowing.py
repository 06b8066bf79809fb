"""A connection goes back as it came, also after an error and to a pool that resets nothing."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, closing, nullcontext
from typing import Any, Final

import asyncpg
import psycopg
import psycopg2
import pytest
from psycopg.rows import dict_row
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import StaticPool, create_engine
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session

from rdq_runner import submit, submit_async
from tests.conftest import Connection
from tests.runner.producers.stacks.projects import Project
from tests.runner.producers.stacks.tasks import produce, produce_async, take
from tests.support.queues import Queue

SET: Final = "set statement_timeout = '77s'; set lock_timeout = '66s'; set search_path = mine"
# Modules such as PL/pgSQL add their settings when they are loaded.
SETTINGS: Final = "select array_agg(name || setting)::text from pg_settings where name !~ '[.]'"
MODES: Final = (
    "autocommit isolation_level read_only readonly deferrable prepare_threshold row_factory"
    " cursor_factory closed"
)
UNUSUAL: Final[dict[str, Any]] = {"prepare_threshold": 1, "row_factory": dict_row}
FAILING_COMMIT: Final = """
    create function public.fail() returns trigger language plpgsql as 'begin perform 1 / 0; end';
    create constraint trigger fail after insert on rdq.task initially deferred
    for each row when (new.handler = 'fails-at-commit') execute function public.fail()"""


@pytest.fixture(autouse=True)
def variables(project: Project, queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in project.environment.items():
        monkeypatch.setenv(name, value)
    queue.db.execute(FAILING_COMMIT)


def modes(connection: Any) -> list[object]:
    """Return what a connection of psycopg or psycopg2 knows about itself."""
    found = [getattr(connection, name, None) for name in MODES.split()]
    return [*found, connection.info.backend_pid, connection.info.transaction_status]


def use(db: Connection, pool: object, state: Callable[[], object]) -> None:
    """Submit and guard with each end, and compare the state after each."""
    before = state()
    take(db, produce(pool))
    assert state() == before
    for queue, handler in (("nowhere", "h"), ("q", "fails-at-commit")):
        with pytest.raises(Exception, match=r"nowhere|by zero"):
            submit(pool, queue, handler, "x")
        assert state() == before


def use_async(db: Connection, loop: asyncio.Runner, pool: object, state: Callable[[], Any]) -> None:
    before = loop.run(state())
    take(db, loop.run(produce_async(pool)))
    assert loop.run(state()) == before
    for queue, handler in (("nowhere", "h"), ("q", "fails-at-commit")):
        with pytest.raises(Exception, match=r"nowhere|by zero"):
            loop.run(submit_async(pool, queue, handler, "x"))
        assert loop.run(state()) == before


@pytest.fixture
def loop() -> Iterator[tuple[asyncio.Runner, AsyncExitStack]]:
    with asyncio.Runner() as runner:
        yield runner, (stack := AsyncExitStack())
        runner.run(stack.aclose())


@pytest.mark.parametrize("autocommit", [False, True])
@pytest.mark.parametrize("way", ["psycopg", "psycopg2", "pool"])
def test_a_connection_of_psycopg_goes_back_as_it_came(
    db: Connection, way: str, autocommit: bool
) -> None:
    def state() -> object:
        found = modes(own)
        with own.cursor() as cursor:
            cursor.execute(SETTINGS)
            found.append(cursor.fetchall())
        own.rollback()
        return found

    with ConnectionPool(min_size=1, kwargs=UNUSUAL) as pool:
        own: Any = psycopg2.connect("") if way == "psycopg2" else pool.getconn()
        with closing(own):
            own.cursor().execute(SET)
            own.commit()
            own.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            own.deferrable, own.autocommit = True, autocommit
            if way == "pool":
                pool.putconn(own)
            use(db, pool if way == "pool" else lambda: nullcontext(own), state)


@pytest.mark.parametrize("way", ["psycopg", "pool"])
def test_an_async_connection_of_psycopg_goes_back_as_it_came(
    db: Connection, loop: Any, way: str
) -> None:
    async def prepared() -> tuple[Any, Any]:
        pool = AsyncConnectionPool(min_size=1, kwargs=UNUSUAL, open=False)
        async with (await stack.enter_async_context(pool)).connection() as own:
            await own.set_isolation_level(psycopg.IsolationLevel.REPEATABLE_READ)
            await own.execute(SET, prepare=False)
        return pool, own

    async def state() -> object:
        found = [modes(own), await (await own.execute(SETTINGS)).fetchall()]
        await own.rollback()
        return found

    runner, stack = loop
    pool, own = runner.run(prepared())
    use_async(db, runner, pool if way == "pool" else lambda: nullcontext(own), state)


def test_a_connection_of_asyncpg_goes_back_as_it_came(db: Connection, loop: Any) -> None:
    class Unreset(asyncpg.Connection):
        async def reset(self, *, timeout: float | None = None) -> None: ...

    async def prepared() -> Any:
        pool = asyncpg.create_pool(min_size=1, max_size=1, connection_class=Unreset)
        await (await stack.enter_async_context(pool)).execute(SET)
        return pool

    async def state() -> object:
        async with pool.acquire() as own:
            return own.get_server_pid(), own.is_in_transaction(), await own.fetchval(SETTINGS)

    runner, stack = loop
    pool = runner.run(prepared())
    for source in (pool, pool.acquire):
        use_async(db, runner, source, state)


def through(connection: Any) -> object:
    """Return the state of a connection of SQLAlchemy, and leave it idle."""
    found = [connection.in_transaction(), modes(connection.connection.driver_connection)]
    found.append(connection.exec_driver_sql(SETTINGS).scalar())
    connection.rollback()
    return found


def set_up(connection: Any) -> None:
    connection.exec_driver_sql(SET)
    connection.commit()


UNRESET: Final[dict[str, Any]] = {
    "poolclass": StaticPool,
    "pool_reset_on_return": None,
    "isolation_level": "REPEATABLE READ",
}


def test_a_connection_of_sqlalchemy_goes_back_as_it_came(db: Connection) -> None:
    engine = create_engine("postgresql+psycopg://", **UNRESET)
    with engine.connect() as own, Session(engine) as session:
        set_up(own)
        for pool in (engine, lambda: nullcontext(own), lambda: nullcontext(session)):
            use(db, pool, lambda: (session.in_transaction(), through(own)))
    engine.dispose()


def test_an_async_connection_of_sqlalchemy_goes_back_as_it_came(db: Connection, loop: Any) -> None:
    async def state() -> object:
        return session.in_transaction(), await own.run_sync(through)

    runner, stack = loop
    engine = create_async_engine("postgresql+psycopg://", **UNRESET)
    stack.push_async_callback(engine.dispose)
    own, session = runner.run(stack.enter_async_context(engine.connect())), AsyncSession(engine)
    runner.run(own.run_sync(set_up))
    for pool in (engine, lambda: nullcontext(own), lambda: nullcontext(session)):
        use_async(db, runner, pool, state)


def test_a_submit_that_is_cancelled_leaves_no_transaction(db: Connection) -> None:
    async def application() -> None:
        async with await psycopg.AsyncConnection.connect() as own:
            before = modes(own)
            call = submit_async(lambda: nullcontext(own), "q", "h", "x")
            with db.transaction():
                db.execute("lock table rdq.task")
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(call, 0.3)
            assert modes(own) == before

    asyncio.run(application())


def test_a_transaction_that_is_handed_over_stays_open_with_its_local_settings() -> None:
    with psycopg.connect(**UNUSUAL) as own:
        own.execute(SET.replace("set ", "set local "), prepare=False)
        before = modes(own), own.execute(SETTINGS).fetchall()
        produce(own)
        assert (modes(own), own.execute(SETTINGS).fetchall()) == before
