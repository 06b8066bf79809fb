"""Reads connection strings, and sets what all connections of rdq have in common.

A connection string may contain a password. If it is malformed, libpq can take a part of the
password for a host name and show it in its error message. So the errors raised here contain none of
its text.
"""

import re
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_to_dict

from rdq_runner.database.mistakes import diagnosed

# Takes precedence over PGCLIENTENCODING and the encoding of the database. psycopg decodes text by
# this setting, and would return bytes for SQL_ASCII.
_PINNED: Final = {"client_encoding": "UTF8"}

# For the transactions of rdq and of transactional handlers, which can choose another level. A
# single statement outside of a transaction uses the default of its session.
ISOLATION: Final = psycopg.IsolationLevel.READ_COMMITTED

# These detect within half a minute that the peer has disappeared, also between two calls.
KEEPALIVES: Final = {
    "keepalives_idle": 15,
    "keepalives_interval": 5,
    "keepalives_count": 3,
    "tcp_user_timeout": 30_000,
}

_FORM: Final = "give postgresql://user:password@host/database or host=… user=… dbname=…"
_ESCAPES: Final = "write @ : / ? # % in a user name or password as %40 %3A %2F %3F %23 %25"

_URI: Final = re.compile(r"postgres(?:ql)?://")
_NUMBERS: Final = re.compile(r"\s*-?\d*\s*")


def parameters(dsn: str) -> dict[str, Any]:
    """Return the keyword arguments for `psycopg.connect`.

    :param dsn: a connection string or URI; libpq's environment variables supply what is missing.
    :raises psycopg.ProgrammingError: `dsn` is malformed. The message contains none of its text.
    """
    try:
        found: dict[str, Any] = conninfo_to_dict(dsn)
    except psycopg.ProgrammingError:
        raise psycopg.ProgrammingError(
            f"this is not a connection string that libpq can read: {_FORM}; {_ESCAPES}"
        ) from None
    if problem := _problem(dsn, found):
        raise psycopg.ProgrammingError(f"this is not a connection string: {problem}")
    return {**found, **_PINNED}


def connect(dsn: str) -> psycopg.Connection[Any]:
    """Open a connection in autocommit that never prepares statements.

    Its transactions use the isolation level read committed.

    :raises psycopg.Error: the connection cannot be opened, or `dsn` is malformed.
    """
    with diagnosed(dsn):
        connection = psycopg.connect(**parameters(dsn), autocommit=True, prepare_threshold=None)
    connection.isolation_level = ISOLATION
    return connection


def _problem(dsn: str, found: dict[str, Any]) -> str | None:
    if not all(_NUMBERS.fullmatch(port) for port in str(found.get("port", "")).split(",")):
        return f"its port is not a number; {_ESCAPES}"
    # If a password contains an unescaped @ or /, libpq takes the rest of it for one of these.
    misread = ["host", "dbname"] if _URI.match(dsn) else []
    if any("@" in str(found.get(name, "")).lstrip("@") for name in misread):
        return f"its host name or database name contains an @; {_ESCAPES}"
    if not _NUMBERS.fullmatch(str(found.get("connect_timeout", ""))):
        return "its connect_timeout is not a whole number of seconds"
    return None
