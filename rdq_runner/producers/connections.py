"""Sends a statement on whatever an application has: a connection, a session or a pool.

The statement goes through the application's library, never around it to the driver. Only the
library knows the state of its transaction: SQLAlchemy, for example, tells asyncpg to begin when the
first statement is sent, so a statement that went around it would be committed by itself.

No library is imported here. If the application has not imported one, it has no object of it.
"""

import re
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, contextmanager, suppress
from typing import Any, Final, LiteralString, NamedTuple, TypeVar

import psycopg
from psycopg.rows import tuple_row

S = TypeVar("S")
Rows = Sequence[Sequence[Any]]

_PLACEHOLDER: Final = re.compile(r"%\((\w+)\)[sb]")


class Statement(NamedTuple):
    """A query with the named placeholders of psycopg, and their values."""

    query: LiteralString
    parameters: Mapping[str, Any]

    def written(self, placeholder: Callable[[str], str]) -> str:
        """Return the query with the placeholders of another library, made from their names."""
        return _PLACEHOLDER.sub(lambda found: placeholder(found[1]), self.query)


Sender = Callable[[Any, Statement], Rows]
AsyncSender = Callable[[Any, Statement], Awaitable[Rows]]


def send(connection: object, statement: Statement) -> Rows:
    """Send a statement, and return its rows."""
    return sender(connection)(connection, statement)


async def send_async(connection: object, statement: Statement) -> Rows:
    """Send a statement asynchronously, and return its rows."""
    return await async_sender(connection)(connection, statement)


def sender(connection: object) -> Sender:
    """Return the function that sends statements on this kind of connection.

    :raises TypeError: if there is none.
    """
    if found := _find(_SENDERS, connection):
        return found
    if _find(_ASYNC_SENDERS, connection):
        raise TypeError(
            f"{_name(connection)} is asynchronous; use the function whose name ends in _async"
        )
    if _opens(connection):
        return _opened
    raise _unknown(connection, "psycopg, SQLAlchemy or Django")


def async_sender(connection: object) -> AsyncSender:
    """Return the coroutine function that sends statements on this kind of connection.

    :raises TypeError: if there is none.
    """
    if found := _find(_ASYNC_SENDERS, connection):
        return found
    if _find(_SENDERS, connection):
        raise TypeError(
            f"{_name(connection)} is not asynchronous; use the function without _async in its name"
        )
    if _opens(connection):
        return _opened_async
    raise _unknown(connection, "psycopg, SQLAlchemy or asyncpg")


def _find(senders: Mapping[str, S], connection: object) -> S | None:
    for path, found in senders.items():
        module, _, name = path.rpartition(".")
        if isinstance(connection, getattr(sys.modules.get(module), name, ())):
            return found
    return None


def _opens(connection: object) -> bool:
    # Some connections can be called too, such as those of sqlite3.
    return callable(connection) and not hasattr(connection, "cursor")


def _name(connection: object) -> str:
    # Never the value, which may be a connection string with a password.
    return f"{type(connection).__module__}.{type(connection).__qualname__}"


def _unknown(connection: object, libraries: str) -> TypeError:
    return TypeError(
        f"connection must be a connection, session or pool of {libraries}, or a function that opens"
        f" one; got {_name(connection)}"
    )


def _require_postgresql(vendor: str) -> None:
    if vendor != "postgresql":
        raise TypeError(f"rdq needs a connection to PostgreSQL; got one to {vendor}")


def _opened(open_one: Any, statement: Statement) -> Rows:
    with open_one() as connection:
        if sender(connection) not in (_psycopg, _psycopg2, _sqlalchemy, _session):
            return send(connection, statement)
        # The end of the block may roll back, as with contextlib.closing, or do nothing at all.
        try:
            rows = send(connection, statement)
            with _unless_in_block():
                connection.commit()
        except BaseException:
            with suppress(Exception):  # the first error says more
                connection.rollback()
            raise
    return rows


async def _opened_async(open_one: Any, statement: Statement) -> Rows:
    async with AsyncExitStack() as stack:
        connection = open_one()
        if not isinstance(connection, AbstractAsyncContextManager):
            connection = await connection
        if isinstance(connection, AbstractAsyncContextManager):
            connection = await stack.enter_async_context(connection)
        else:  # as from asyncpg.connect
            stack.push_async_callback(connection.close)
        if async_sender(connection) not in (_psycopg_async, _sqlalchemy_async, _session_async):
            return await send_async(connection, statement)
        try:
            rows = await send_async(connection, statement)
            with _unless_in_block():
                await connection.commit()
        except BaseException:
            with suppress(Exception):
                await connection.rollback()
            raise
    return rows


@contextmanager
def _unless_in_block() -> Iterator[None]:
    """Ignore that psycopg refuses a commit inside ``transaction()``, which commits at its end."""
    try:
        yield
    except psycopg.ProgrammingError as error:
        if error.sqlstate:  # the server has refused, not psycopg
            raise


# The application's connection may have its own cursor class and row factory.
def _psycopg(connection: Any, statement: Statement) -> Rows:
    return psycopg.Cursor(connection, row_factory=tuple_row).execute(*statement).fetchall()


async def _psycopg_async(connection: Any, statement: Statement) -> Rows:
    cursor = await psycopg.AsyncCursor(connection, row_factory=tuple_row).execute(*statement)
    return await cursor.fetchall()


def _psycopg2(connection: Any, statement: Statement) -> Rows:
    plain = sys.modules["psycopg2.extensions"].cursor
    return _on_cursor(connection.cursor(cursor_factory=plain), statement)


def _django(connection: Any, statement: Statement) -> Rows:
    _require_postgresql(connection.vendor)
    return _on_cursor(connection.cursor(), statement)


def _on_cursor(cursor: Any, statement: Statement) -> Rows:
    # These cursors write the values into the query, so none of them can be binary.
    with cursor:
        cursor.execute(statement.written("%({})s".format), statement.parameters)
        return list(cursor.fetchall())


async def _asyncpg(connection: Any, statement: Statement) -> Rows:
    names = list(statement.parameters)
    query = statement.written(lambda name: f"${names.index(name) + 1}")
    return list(await connection.fetch(query, *statement.parameters.values()))


def _sqlalchemy(connection: Any, statement: Statement) -> Rows:
    _require_postgresql(connection.dialect.name)
    sqlalchemy = sys.modules["sqlalchemy"]
    # Without the parentheses, SQLAlchemy misreads a name that is followed by a cast.
    query = sqlalchemy.text(statement.written("(:{})".format))
    try:
        return list(connection.execute(query, statement.parameters))
    except sqlalchemy.exc.StatementError as error:
        error.hide_parameters = True  # or its message would carry the payload into a log
        raise


async def _sqlalchemy_async(connection: Any, statement: Statement) -> Rows:
    return list(await connection.run_sync(_sqlalchemy, statement))


def _session(session: Any, statement: Statement) -> Rows:
    return _sqlalchemy(session.connection(), statement)


async def _session_async(session: Any, statement: Statement) -> Rows:
    return await _sqlalchemy_async(await session.connection(), statement)


_SENDERS: Final[Mapping[str, Sender]] = {
    "psycopg.Connection": _psycopg,
    "psycopg_pool.ConnectionPool": lambda pool, what: _opened(pool.connection, what),
    "psycopg2.extensions.connection": _psycopg2,
    "sqlalchemy.Connection": _sqlalchemy,
    "sqlalchemy.Engine": lambda engine, what: _opened(engine.connect, what),
    "sqlalchemy.orm.Session": _session,
    "sqlalchemy.orm.scoped_session": _session,
    "django.utils.connection.ConnectionProxy": _django,
    "django.db.backends.base.base.BaseDatabaseWrapper": _django,
}

_ASYNC_SENDERS: Final[Mapping[str, AsyncSender]] = {
    "psycopg.AsyncConnection": _psycopg_async,
    "psycopg_pool.AsyncConnectionPool": lambda pool, what: _opened_async(pool.connection, what),
    "asyncpg.Connection": _asyncpg,
    "asyncpg.Pool": _asyncpg,
    "sqlalchemy.ext.asyncio.AsyncConnection": _sqlalchemy_async,
    "sqlalchemy.ext.asyncio.AsyncEngine": lambda engine, what: _opened_async(engine.connect, what),
    "sqlalchemy.ext.asyncio.AsyncSession": _session_async,
    "sqlalchemy.ext.asyncio.async_scoped_session": _session_async,
    "sqlalchemy.ext.asyncio.async_sessionmaker": _opened_async,
}
