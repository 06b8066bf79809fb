"""Each kind of `connection` on which rdq commits by itself."""

import asyncio
import threading
from concurrent.futures import Future
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager

import asyncpg
import psycopg
import psycopg2.pool
from psycopg.conninfo import conninfo_to_dict
from psycopg_pool import AsyncConnectionPool, ConnectionPool
from sqlalchemy import create_engine
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from sqlalchemy.orm import sessionmaker

from rdq_runner import Transient, guard, guard_async

POOLS = ["pool", "async pool", "async asyncpg pool"]
ENGINES = ["psycopg engine", "psycopg2 engine", "async psycopg engine", "async asyncpg engine"]
UNPOOLED = ["string", "async string", "connect", "psycopg2 connect", "async asyncpg connect"]
KINDS = [*POOLS, *ENGINES, *UNPOOLED, "psycopg2 pool", "sessions", "async sessions", "autocommit"]


async def opened(kind, dsn, stack):
    given = conninfo_to_dict(dsn)
    of_asyncpg = {name: given.get(name) for name in ("host", "port", "user", "password")}
    of_asyncpg |= {"database": given["dbname"], "statement_cache_size": 0, "ssl": False}
    match kind.split():
        case [*_, "string"]:
            return dsn
        case ["connect" | "autocommit"]:
            return lambda: psycopg.connect(dsn, autocommit=kind == "autocommit")
        case ["psycopg2", "connect"]:
            return lambda: closing(psycopg2.connect(dsn))
        case ["async", "asyncpg", "connect"]:
            return lambda: asyncpg.connect(**of_asyncpg)
        case ["pool"]:
            (pool := stack.enter_context(ConnectionPool(dsn, min_size=2, open=False))).wait()
            return pool
        case ["async", "pool"]:
            pool = AsyncConnectionPool(dsn, min_size=2, open=False, close_returns=True)
            await stack.enter_async_context(pool)
            await pool.wait()
            return pool
        case ["async", "asyncpg", "pool"]:
            pool = await asyncpg.create_pool(min_size=2, max_size=2, **of_asyncpg)
            stack.callback(pool.terminate)
            return pool
        case ["psycopg2", "pool"]:
            stack.callback((pool := psycopg2.pool.ThreadedConnectionPool(2, 9, dsn)).closeall)
            return lambda: _lent(pool)
        case [driver, "engine"]:
            engine = create_engine(f"postgresql+{driver}:///{given['dbname']}", connect_args=given)
            stack.callback(engine.dispose)
            return engine
        case ["async", driver, "engine"]:
            arguments = of_asyncpg if driver == "asyncpg" else given
            url = f"postgresql+{driver}:///{given['dbname']}"
            engine = create_async_engine(url, connect_args=arguments)
            stack.push_async_callback(engine.dispose)
            return engine
        case ["sessions"]:
            return sessionmaker(await opened("psycopg engine", dsn, stack))
        case ["async", "sessions"]:
            return async_sessionmaker(await opened("async asyncpg engine", dsn, stack))


@contextmanager
def _lent(pool):
    connection = pool.getconn()
    try:
        yield connection
    finally:
        pool.putconn(connection)


def fail(kind, source):
    """Start a call that fails, and return a future of its task's id."""

    def call():
        try:
            with guard(source, "q", "h", 1) as state:
                raise Transient("down")
            done.set_result(state.handed.task_id)
        except Exception as error:
            done.set_exception(error)

    async def call_async():
        async with guard_async(source, "q", "h", 1) as state:
            raise Transient("down")
        return state.handed.task_id

    if kind.startswith("async"):
        return asyncio.create_task(call_async())
    done = Future()
    threading.Thread(target=call, daemon=True).start()
    return asyncio.wrap_future(done)


@asynccontextmanager
async def failing(dsn, *kinds):
    """Yield a function that starts a failed call on a source of each kind."""
    async with AsyncExitStack() as stack:
        sources = {kind: await opened(kind, dsn, stack) for kind in kinds}
        yield lambda: asyncio.gather(*(fail(*source) for source in sources.items()))
