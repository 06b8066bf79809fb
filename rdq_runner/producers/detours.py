"""Finds another way to the database of a connection that rdq must leave as it is.

- A cancelled call avoids its caller's transaction. To commit that would keep half of a request's
  work, and to join it would lose the call in the rollback that usually follows a cancel.
- A failed call avoids a read-only session that it may not close, since that may stay read-only.
- A cancelled call that outlives its event loop avoids that loop's pools.
"""

import inspect
import sys
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager
from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.pq import TransactionStatus

from rdq_runner.producers.libraries import (
    PSYCOPG_CONNECTIONS,
    SESSIONS,
    SQLALCHEMY_CONNECTIONS,
    database_of,
    is_instance,
)


class Detour(Exception):
    """Leaves the block of a connection, so that the statement is sent on `source` instead."""

    def __init__(self, connection: object) -> None:
        super().__init__()
        self.source = source_of(connection)


def is_in_transaction(connection: Any) -> bool:
    """Whether this is a connection or session whose transaction has begun."""
    if is_instance(connection, *SESSIONS, *SQLALCHEMY_CONNECTIONS):
        # An async connection of SQLAlchemy cannot be asked before its block has started it.
        return bool(getattr(connection, "sync_connection", True) and connection.in_transaction())
    if is_instance(connection, *PSYCOPG_CONNECTIONS):
        return bool(connection.info.transaction_status != TransactionStatus.IDLE)
    return is_instance(connection, "asyncpg.Connection") and connection.is_in_transaction()


def source_of(connection: Any) -> object:
    """Return the engine or string from which a connection came; None for one of asyncpg."""
    if is_instance(connection, "sqlalchemy.ext.asyncio.async_scoped_session"):
        return connection.session_factory
    if is_instance(connection, *SESSIONS):
        return source_of(bind := getattr(connection, "bind", None)) or bind
    if is_instance(connection, *SQLALCHEMY_CONNECTIONS):
        return connection.engine
    if not is_instance(connection, *PSYCOPG_CONNECTIONS):
        return None
    if connection.closed and not getattr(connection, "broken", False):  # it has no settings left
        return None
    dsn = connection.info.dsn if isinstance(connection, psycopg.BaseConnection) else connection.dsn
    return make_conninfo(dsn, password=connection.info.password or None)


async def beside_pool(source: Any) -> object:
    """Return a new connection with the settings of an asynchronous pool, which may be closed.

    A function is called, and what has no such pool behind it is returned as it is.
    """
    if is_instance(source, "psycopg_pool.AsyncConnectionPool"):
        dsn, options = await _value_of(source.conninfo), await _value_of(source.kwargs)
        return await source.connection_class.connect(dsn, **(options or {}))
    if is_instance(source, "asyncpg.Pool"):
        # Nothing public has its settings. Only a call that could not be stored otherwise gets here.
        connect = getattr(source, "_connect", sys.modules["asyncpg"].connect)
        return await connect(*source._connect_args, **source._connect_kwargs)
    if is_instance(source, "sqlalchemy.ext.asyncio.AsyncEngine"):
        return _beside_engine(source)
    if (lender := _lender_of(source)) is not None:
        return await beside_pool(lender)
    if callable(source) and not isinstance(
        source, AbstractContextManager | AbstractAsyncContextManager
    ):
        return await beside_pool(await _value_of(source))
    return source


def _lender_of(value: Any) -> object:
    """Return the pool or engine behind a method, a session or a block of ``async with``."""
    if inspect.ismethod(value) and database_of(value):
        return value.__self__
    if is_instance(value, "asyncpg.pool.PoolAcquireContext"):
        return value.pool
    if is_instance(value, *SESSIONS, *SQLALCHEMY_CONNECTIONS):
        return source_of(value)
    if isinstance(value, AbstractAsyncContextManager):
        pools = (each for each in getattr(value, "args", ()) if not isinstance(each, str))
        return next(filter(database_of, pools), None)
    return None


async def _value_of(given: Any) -> Any:
    value = given() if callable(given) else given
    is_pending = inspect.isawaitable(value) and not isinstance(value, AbstractAsyncContextManager)
    return await value if is_pending else value


@asynccontextmanager
async def _beside_engine(engine: Any) -> AsyncIterator[object]:
    plain = sys.modules["sqlalchemy"].Engine(engine.pool.recreate(), engine.dialect, engine.url)
    twin = sys.modules["sqlalchemy.ext.asyncio"].AsyncEngine(plain)
    try:
        async with twin.connect() as connection:
            yield connection
    finally:
        await twin.dispose()
