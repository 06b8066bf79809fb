"""Connects beside an asynchronous pool that is closed, or whose event loop has ended.

The connection has the settings of the pool, but not what the pool's hooks would do to it.
"""

import asyncio
import inspect
import sys
from collections.abc import AsyncIterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    asynccontextmanager,
    suppress,
)
from typing import Any, Final

from rdq_runner.database.sessions import CHECK_SECONDS
from rdq_runner.producers.detours import source_of
from rdq_runner.producers.libraries import (
    SESSIONS,
    SQLALCHEMY_CONNECTIONS,
    database_of,
    is_instance,
)

_PSYCOPG_POOL: Final = "psycopg_pool.AsyncConnectionPool"
_ENGINE: Final = "sqlalchemy.ext.asyncio.AsyncEngine"
_LIBRARIES: Final = ("psycopg_pool.", "sqlalchemy.")


class SpareConnection:
    """One connection, for whoever holds `turn`. It is kept until it fails or the pool changes."""

    def __init__(self) -> None:
        self.turn = asyncio.Lock()
        self._pool = self._connection = None
        self._closing = AsyncExitStack()

    async def in_place_of(self, source: Any) -> object:
        """Return a block that lends it. What has no such pool behind it is returned as it is."""
        if is_instance(source, _PSYCOPG_POOL, "asyncpg.Pool", _ENGINE):
            return self._lent(source)
        if (lender := _lender_of(source)) is not None:
            return await self.in_place_of(lender)
        is_block = isinstance(source, AbstractContextManager | AbstractAsyncContextManager)
        if callable(source) and not is_block:
            return await self.in_place_of(await _value_of(source))
        return source

    async def close(self) -> None:
        """Close the connection, if there is one."""
        self._pool = None
        with suppress(Exception):
            async with asyncio.timeout(CHECK_SECONDS):
                await self._closing.aclose()

    @asynccontextmanager
    async def _lent(self, pool: Any) -> AsyncIterator[object]:
        try:
            if pool is not self._pool:
                await self.close()
                self._connection, self._pool = await self._connect(pool), pool
            yield self._connection
        except BaseException:
            await self.close()
            raise

    async def _connect(self, pool: Any) -> Any:
        if is_instance(pool, _ENGINE):
            engine = sys.modules["sqlalchemy"].Engine(pool.pool.recreate(), pool.dialect, pool.url)
            engine = sys.modules["sqlalchemy.ext.asyncio"].AsyncEngine(engine)
            self._closing.push_async_callback(engine.dispose)
            connection = await engine.connect()
        elif is_instance(pool, _PSYCOPG_POOL):
            dsn, options = await _value_of(pool.conninfo), await _value_of(pool.kwargs)
            connection = await pool.connection_class.connect(dsn, **(options or {}))
        else:
            # Nothing public has asyncpg's settings. The pool itself has been tried before.
            connect = getattr(pool, "_connect", sys.modules["asyncpg"].connect)
            connection = await connect(*pool._connect_args, **pool._connect_kwargs)
        self._closing.push_async_callback(connection.close)
        return connection


def _lender_of(value: Any) -> object:
    """Return the pool or engine behind a method, a session or a block of ``async with``."""
    if inspect.ismethod(value) and database_of(value):
        return value.__self__
    if is_instance(value, "asyncpg.pool.PoolAcquireContext"):
        return value.pool
    if is_instance(value, *SESSIONS, *SQLALCHEMY_CONNECTIONS):
        return source_of(value)
    # A block of the application's own may take one pool, and lend a connection of another database.
    maker = getattr(getattr(value, "func", None), "__module__", "")
    if isinstance(value, AbstractAsyncContextManager) and maker.startswith(_LIBRARIES):
        return getattr(value, "args", [None])[0]
    return None


async def _value_of(given: Any) -> Any:
    value = given() if callable(given) else given
    is_pending = inspect.isawaitable(value) and not isinstance(value, AbstractAsyncContextManager)
    return await value if is_pending else value
