"""Recognizes the objects of an application's database libraries.

No library is imported here. If the application has not imported one, it has no object of it.
"""

import inspect
import sys
from collections.abc import Hashable
from contextlib import suppress
from functools import lru_cache, partial
from typing import Any, Final

import psycopg

from rdq_runner.database import conninfo

PSYCOPG_POOLS: Final = ("psycopg_pool.ConnectionPool", "psycopg_pool.AsyncConnectionPool")
PSYCOPG_CONNECTIONS: Final = ("psycopg.BaseConnection", "psycopg2.extensions.connection")
SQLALCHEMY_CONNECTIONS: Final = ("sqlalchemy.Connection", "sqlalchemy.ext.asyncio.AsyncConnection")
ENGINES: Final = ("sqlalchemy.Engine", "sqlalchemy.ext.asyncio.AsyncEngine")
SESSIONS: Final = ("sqlalchemy.orm.Session", "sqlalchemy.ext.asyncio.AsyncSession")
SESSION_MAKERS: Final = ("sqlalchemy.orm.sessionmaker", "sqlalchemy.ext.asyncio.async_sessionmaker")


def is_instance(value: object, *paths: str) -> bool:
    """Whether a value is of one of these classes, whose modules need not be installed."""
    names = (path.rpartition(".") for path in paths)
    return any(isinstance(value, getattr(sys.modules.get(at), name, ())) for at, _, name in names)


def is_pooled(connection: Any) -> bool:
    """Whether a pool replaces this connection if it is discarded."""
    kinds = (*SESSIONS, *SQLALCHEMY_CONNECTIONS, "asyncpg.pool.PoolConnectionProxy")
    return is_instance(connection, *kinds) or getattr(connection, "_pool", None) is not None


def discard(connection: Any) -> object:
    """End a connection without a rollback. That of async SQLAlchemy returns an awaitable."""
    if isinstance(connection, psycopg.BaseConnection):
        connection.pgconn.finish()  # with close_returns, close() would put it back into its pool
        return None
    return getattr(connection, "invalidate", connection.close)()


@lru_cache
def without_password(dsn: str) -> str:
    """Return what names the database and the role. A password may be new for each submit."""
    return repr([pair for pair in conninfo.parameters(dsn).items() if pair[0] != "password"])


def database_of(source: Any) -> Hashable:
    """Return a key for the database of a connection string, pool or engine; otherwise None.

    A method of a pool or engine, such as ``pool.acquire``, has the key of its object.
    """
    source = source.__self__ if inspect.ismethod(source) else source
    if isinstance(source, str):
        with suppress(psycopg.ProgrammingError, UnicodeError):
            return without_password(str(source))
    if is_instance(source, *SESSION_MAKERS):
        return database_of(source.kw.get("bind"))
    if is_instance(source, *ENGINES):
        return str(source.url)
    # These are hashed because they may hold a password.
    if is_instance(source, *PSYCOPG_POOLS):
        return hash(repr((source.conninfo, source.kwargs)))
    if is_instance(source, "asyncpg.Pool"):
        with suppress(AttributeError):  # nothing public has its settings
            address = [source._connect_kwargs.get(name) for name in ("host", "port", "database")]
            return hash(repr((source._connect_args, address)))
        return id(source)
    return None


def _databases(values: list[Any]) -> Hashable:
    # Not isinstance(), which would make a framework's lazy object load its value.
    packages = ("builtins", "asyncpg", "psycopg", "sqlalchemy")
    return tuple(database_of(v) for v in values if type(v).__module__.startswith(packages))


def getter_key(getter: Any) -> Hashable:
    """Return a key for a function that returns connections: its code, and the databases it holds.

    The function itself would not do, because ``lambda: connect(dsn)`` is a new one in each call.
    """
    if isinstance(getter, partial):
        held = [*getter.args, *getter.keywords.values()]
        return getter_key(getter.func), _databases(held)
    getter = inspect.unwrap(getter)
    held = [getter, *(getattr(getter, "__defaults__", None) or ())]
    for cell in getattr(getter, "__closure__", None) or ():
        with suppress(ValueError):  # the variable has no value yet
            held.append(cell.cell_contents)
    code: Any = getattr(getter, "__code__", type(getter))
    return code, _databases(held)
