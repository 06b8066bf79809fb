"""Finds another way to the database of a connection that rdq must leave as it is.

- A cancelled call avoids its caller's transaction. To commit that would keep half of a request's
  work, and to join it would lose the call in the rollback that usually follows a cancel.
- A failed call avoids a read-only session that it may not close, since that may stay read-only.
"""

from typing import Any

import psycopg
from psycopg.conninfo import make_conninfo
from psycopg.pq import TransactionStatus

from rdq_runner.producers.libraries import (
    PSYCOPG_CONNECTIONS,
    SESSIONS,
    SQLALCHEMY_CONNECTIONS,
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
