"""Sends a statement on whatever an application has: a connection, a session, a pool or a DSN.

The statement goes through the application's library, never around it to the driver. Only the
library knows the state of its transaction: SQLAlchemy, for example, tells asyncpg to begin when the
first statement is sent, so a statement that went around it would be committed by itself.
"""

import asyncio
import inspect
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    AsyncExitStack,
    contextmanager,
    nullcontext,
    suppress,
)
from functools import partial
from typing import Any, Final

import psycopg
from psycopg.rows import tuple_row

from rdq_runner.producers.detours import Detour
from rdq_runner.producers.libraries import (
    PSYCOPG_CONNECTIONS,
    PSYCOPG_POOLS,
    SESSION_MAKERS,
    SESSIONS,
    database_of,
    discard,
    is_instance,
    is_pooled,
)
from rdq_runner.producers.outages import note_commit
from rdq_runner.producers.own_connection import OwnConnection
from rdq_runner.producers.pool_backoff import end_backoff, end_backoff_async
from rdq_runner.producers.statements import Rows, Statement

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
    if isinstance(connection, str):
        _check_dsn(connection)
        return _own
    if found := _find(_SENDERS, connection):
        return found
    if _find(_ASYNC_SENDERS, connection) or inspect.iscoroutinefunction(connection):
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
    if isinstance(connection, str):
        _check_dsn(connection)
        return _own_async
    if found := _find(_ASYNC_SENDERS, connection):
        return found
    if _find(_SENDERS, connection):
        raise TypeError(
            f"{_name(connection)} is not asynchronous; use the function without _async in its name"
        )
    if _opens(connection):
        return _opened_async
    raise _unknown(connection, "psycopg, SQLAlchemy or asyncpg")


def is_source(connection: object) -> bool:
    """Whether rdq gets a connection from it and commits, instead of joining a transaction."""
    is_known = _find(_SENDERS, connection) or _find(_ASYNC_SENDERS, connection)
    return not is_known or is_instance(connection, *SESSION_MAKERS) or bool(database_of(connection))


def _find[S](senders: Mapping[str, S], connection: object) -> S | None:
    return next((found for path, found in senders.items() if is_instance(connection, path)), None)


def _opens(connection: object) -> bool:
    # A generator, such as a dependency of FastAPI, returns no connection.
    if inspect.isgeneratorfunction(connection) or inspect.isasyncgenfunction(connection):
        return False
    # Some connections can be called too, such as those of sqlite3.
    return callable(connection) and not hasattr(connection, "cursor")


def _name(connection: object) -> str:
    # Never the value, which may be a connection string with a password.
    return f"{type(connection).__module__}.{type(connection).__qualname__}"


def _unknown(connection: object, libraries: str) -> TypeError:
    return TypeError(
        f"connection must be a connection, session or pool of {libraries}, a connection string,"
        f" or a function that returns one of these; got {_name(connection)}"
    )


def _require_postgresql(vendor: str) -> None:
    if vendor != "postgresql":
        raise TypeError(f"rdq needs a connection to PostgreSQL; got one to {vendor}")


def _check_dsn(dsn: str) -> None:
    try:
        OwnConnection.to(dsn)
    except psycopg.ProgrammingError as error:
        raise TypeError(f"connection must be a connection or its string, but {error}") from None


def _committed(source: object, statement: Statement, commit: Callable[[], Rows]) -> Rows:
    rows = statement.call.store(source, commit) if statement.call else commit()
    note_commit(source)
    return rows


async def _committed_async(
    source: object, statement: Statement, commit: Callable[[], Awaitable[Rows]]
) -> Rows:
    async def noted() -> Rows:
        rows = await commit()
        note_commit(source)  # also if the caller was cancelled
        return rows

    return await (statement.call.store_async(source, noted) if statement.call else noted())


def _own(dsn: str, statement: Statement) -> Rows:
    commit = partial(OwnConnection.to(dsn).commit, partial(_on_own, statement), statement.call)
    return _committed(dsn, statement, commit)


async def _own_async(dsn: str, statement: Statement) -> Rows:
    work = partial(_on_own, statement)
    commit = partial(OwnConnection.to(dsn).commit_async, work, statement.call)
    return await _committed_async(dsn, statement, commit)


def _on_own(statement: Statement, connection: Any) -> Rows:
    try:
        return statement.answered(_psycopg(connection, statement.begin()))
    except psycopg.Error as error:
        if statement.needs_new_session(error):
            connection.close()
        raise


def _is_callers(returned: Any) -> bool:
    """Whether a function has returned what the caller is using, so that it has no other to give."""
    if is_instance(returned, *SESSIONS):
        return bool(returned.in_transaction())
    if is_instance(returned, "asyncpg.Connection"):
        return bool(returned.is_closed())
    if is_instance(returned, *PSYCOPG_CONNECTIONS):
        return bool(returned.closed)
    return isinstance(returned, nullcontext) and not is_source(returned.enter_result)


def _is_open_pool(returned: Any) -> bool:
    """Whether it is the application's to close. A pool that is not open yet was made for us."""
    if is_instance(returned, "asyncpg.Pool"):
        # Nothing public tells an empty pool from a new one. In doubt, it stays open.
        return bool(getattr(returned, "_initialized", True))
    return is_instance(returned, *PSYCOPG_POOLS) and not returned.closed


def _opened(open_one: Any, statement: Statement) -> Rows:
    def commit() -> Rows:
        if statement.call:
            end_backoff(open_one, statement.call)
        try:
            return _returned(open_one(), statement)
        except Detour as detour:
            return _returned(detour.source, statement)

    return _committed(open_one, statement, commit)


def _returned(returned: Any, statement: Statement) -> Rows:
    """Commit and close a connection or session that a function has returned; use all else."""
    if is_instance(returned, "sqlalchemy.orm.scoped_session"):
        returned = returned()
    if _is_open_pool(returned) or not isinstance(returned, AbstractContextManager):
        return send(returned, statement)
    statement.spare_transaction(returned)
    if _is_callers(returned):
        statement.forbid_repeat()
    if _has_block_of_psycopg2(returned):
        # Its block closes nothing, and would hide why the connection was lost.
        return _commit(returned, statement, may_close=False)
    with returned as connection:
        statement.spare_transaction(connection)
        if sender(connection) not in (_psycopg, _psycopg2, _sqlalchemy, _session):
            return send(connection, statement)
        # The end of the block may roll back, as with contextlib.closing, or do nothing at all.
        return _commit(connection, statement, _may_close(returned, connection))


def _has_block_of_psycopg2(returned: Any) -> bool:
    """False also for a subclass whose own block may close it, or return it to a pool."""
    if not is_instance(returned, "psycopg2.extensions.connection"):
        return False
    kind, base = type(returned), sys.modules["psycopg2.extensions"].connection
    return kind.__enter__ is base.__enter__ and kind.__exit__ is base.__exit__


def _may_close(returned: object, connection: object) -> bool:
    """False if a block of the application has lent a connection, which may be its only one."""
    return connection is returned or is_pooled(connection)


def _leave_session(connection: Any, may_close: bool) -> object:
    if not may_close:
        raise Detour(connection)
    return discard(connection)


def _commit(connection: Any, statement: Statement, may_close: bool) -> Rows:
    try:
        with _explicit_transaction(connection, statement, is_exclusive=may_close):
            try:
                rows = statement.answered(send(connection, statement.begin()))
            except Exception as error:
                if statement.needs_new_session(error):
                    _leave_session(connection, may_close)
                raise
        with _unless_in_block():
            connection.commit()
    except BaseException:
        with suppress(Exception):  # the first error says more
            connection.rollback()
        raise
    return rows


def _explicit_transaction(connection: Any, statement: Statement, *, is_exclusive: bool) -> Any:
    """Return a block in which a failed call gets its rows before it commits, also in autocommit.

    A connection that may be shared gets none, because the statements of others would join it.
    """
    is_needed = isinstance(connection, psycopg.BaseConnection) and connection.autocommit
    may_begin = is_exclusive and statement.wants_transaction
    return connection.transaction() if is_needed and may_begin else nullcontext()


def _blocks(returned: object) -> bool:
    if isinstance(returned, AbstractContextManager):
        return not isinstance(returned, AbstractAsyncContextManager)
    return _find(_SENDERS, returned) not in (None, _django)  # Django binds its own to a thread


async def _opened_async(open_one: Any, statement: Statement) -> Rows:
    return await _committed_async(open_one, statement, partial(_try_async, open_one, statement))


async def _try_async(open_one: Any, statement: Statement) -> Rows:
    if statement.call:
        await end_backoff_async(open_one, statement.call)
    connection = open_one()
    if inspect.isawaitable(connection) and not isinstance(connection, AbstractAsyncContextManager):
        connection = await connection
    try:
        return await _returned_async(connection, statement)
    except Detour as detour:
        return await _returned_async(detour.source, statement)


async def _returned_async(connection: Any, statement: Statement) -> Rows:
    if _blocks(connection):
        # It is too late to refuse it: a failed call depends on this statement.
        return await asyncio.to_thread(_returned, connection, statement)
    if is_instance(connection, "sqlalchemy.ext.asyncio.async_scoped_session"):
        connection = connection()
    statement.spare_transaction(returned := connection)
    if _is_callers(connection):
        statement.forbid_repeat()
    async with AsyncExitStack() as stack:
        if is_instance(connection, "asyncpg.Connection"):
            stack.push_async_callback(connection.close)
        elif is_instance(connection, "asyncpg.pool.PoolAcquireContext"):
            async with asyncio.timeout(None if connection.timeout else statement.pool_seconds):
                connection = await stack.enter_async_context(connection)
        elif isinstance(connection, AbstractAsyncContextManager) and not _is_open_pool(connection):
            connection = await stack.enter_async_context(connection)
        elif is_instance(connection, "asyncpg.Pool"):
            await connection  # opens it, if it is new after all
        statement.spare_transaction(connection)
        if async_sender(connection) in (_psycopg_async, _sqlalchemy_async, _session_async):
            return await _commit_async(connection, statement, _may_close(returned, connection))
        if statement.wants_transaction and is_instance(connection, "asyncpg.Connection"):
            return await _commit_asyncpg(connection, statement, _may_close(returned, connection))
        return await send_async(connection, statement)


async def _commit_async(connection: Any, statement: Statement, may_close: bool) -> Rows:
    try:
        async with _explicit_transaction(connection, statement, is_exclusive=may_close):
            try:
                rows = statement.answered(await send_async(connection, statement.begin()))
            except Exception as error:
                if statement.needs_new_session(error):
                    closing = _leave_session(connection, may_close)
                    if inspect.isawaitable(closing):
                        await closing
                raise
        with _unless_in_block():
            await connection.commit()
    except BaseException:
        with suppress(Exception):
            await connection.rollback()
        raise
    return rows


async def _commit_asyncpg(connection: Any, statement: Statement, may_close: bool) -> Rows:
    """Store a failed call in an explicit transaction, to get its rows before it commits."""
    is_ours = not connection.is_in_transaction()
    try:
        if is_ours:
            await connection.execute("begin")
        rows = statement.answered(await _asyncpg(connection, statement.begin()))
        if is_ours:
            await connection.execute("commit")
    except BaseException as error:
        with suppress(Exception):
            if may_close and statement.needs_new_session(error):
                connection.terminate()
            elif is_ours:
                await connection.execute("rollback")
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
    cursor = psycopg.Cursor(connection, row_factory=tuple_row)
    return cursor.execute(statement.query, statement.parameters).fetchall()


async def _psycopg_async(connection: Any, statement: Statement) -> Rows:
    cursor = psycopg.AsyncCursor(connection, row_factory=tuple_row)
    await cursor.execute(statement.query, statement.parameters)
    return await cursor.fetchall()


def _psycopg2(connection: Any, statement: Statement) -> Rows:
    plain = sys.modules["psycopg2.extensions"].cursor
    return _on_cursor(connection.cursor(cursor_factory=plain), statement)


def _django(connection: Any, statement: Statement) -> Rows:
    _require_postgresql(connection.vendor)
    statement.forbid_repeat()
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
    "asyncpg.Pool": lambda pool, what: _opened_async(pool.acquire, what),
    "sqlalchemy.ext.asyncio.AsyncConnection": _sqlalchemy_async,
    "sqlalchemy.ext.asyncio.AsyncEngine": lambda engine, what: _opened_async(engine.connect, what),
    "sqlalchemy.ext.asyncio.AsyncSession": _session_async,
    "sqlalchemy.ext.asyncio.async_scoped_session": _session_async,
    "sqlalchemy.ext.asyncio.async_sessionmaker": _opened_async,
}
