"""Reads connection strings, and sets what all connections of rdq have in common.

A connection string may contain a password. If it is malformed, libpq can take a part of the
password for a host name and show it in its error message. So the errors raised here contain none of
its text.

A password may expire. So call `parameters` or `connect` for each connection, and keep no result.
"""

import re
import subprocess
from collections.abc import Callable
from typing import Any, Final

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from rdq_runner.database.configuration_errors import (
    NO_CREDENTIALS,
    WRONG_DSN,
    CannotConnect,
    diagnosed,
)
from rdq_runner.database.watchdog import Connection

Dsn = str | Callable[[], str]
"""A connection string or URI, or a function that returns the one for the next connection."""

PASSWORD_COMMAND_SECONDS: Final = 30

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
# URLs of other libraries, which libpq cannot read. The first match counts.
_FOREIGN_URLS: Final = {
    r"postgres(?:ql)?\+\w+://": (
        "it is in SQLAlchemy's form, which names a driver; remove the + and the driver's name, so"
        " that it begins with postgresql://"
    ),
    r"jdbc:postgresql:": "it is in JDBC's form; remove jdbc:, so that it begins with postgresql://",
    r"[\w+.:-]+://": "a URL must begin with postgresql:// or postgres://",
}
_NUMBERS: Final = re.compile(r"\s*-?\d*\s*")


class _Renewable(str):
    renew: Callable[[], str]


def renewable(text: str, renew: Callable[[], str]) -> str:
    """Return a connection string that is `text` to others, while rdq calls `renew` to connect."""
    dsn = _Renewable(text)
    dsn.renew = renew
    return dsn


def with_password_from(command: str, dsn: str) -> str:
    """Return a `renewable` connection string whose password is what a shell command prints."""
    return renewable(dsn, lambda: make_conninfo(current(dsn), password=_password(command)))


def current(dsn: Dsn) -> str:
    """Return the connection string for a connection that is opened now.

    :raises CannotConnect: the function or command that supplies it has failed, or `dsn` is of
        another type.
    """
    source = dsn.renew if isinstance(dsn, _Renewable) else dsn
    if isinstance(source, str):
        return source
    if not callable(source):  # such as None, or the URL object of SQLAlchemy or pydantic
        raise CannotConnect.by(WRONG_DSN, f"dsn is of type {type(source).__name__}")
    try:
        text: object = source()
    except CannotConnect:
        raise
    except Exception as error:  # its message may contain a secret
        reason = f"asking for the connection string raised {type(error).__name__}"
        raise CannotConnect.by(NO_CREDENTIALS, reason) from error
    if not isinstance(text, str):
        reason = f"the function for the connection string returned {type(text).__name__}, not str"
        raise CannotConnect.by(NO_CREDENTIALS, reason)
    return text


def _password(command: str) -> str:
    try:
        # What it writes to stderr is dropped, because that may contain the password too.
        done = subprocess.run(
            command,
            shell=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=PASSWORD_COMMAND_SECONDS,
        )
    except subprocess.TimeoutExpired:
        problem = f"did not end within {PASSWORD_COMMAND_SECONDS} seconds"
    else:
        lines = done.stdout.strip(b"\r\n").splitlines()
        if done.returncode == 0 and len(lines) == 1:
            return lines[0].decode("utf-8-sig")
        problem = f"printed {len(lines)} lines instead of one"
        if done.returncode:
            problem = f"ended with status {done.returncode}"
    raise CannotConnect.by(NO_CREDENTIALS, f"the password command {problem}")


def parameters(dsn: Dsn) -> dict[str, Any]:
    """Return the keyword arguments for one `psycopg.connect`, with the current credentials.

    :param dsn: libpq's environment variables supply what it does not contain.
    :raises CannotConnect: as `current`.
    :raises psycopg.ProgrammingError: `dsn` is malformed. The message contains none of its text.
    """
    dsn = current(dsn)
    try:
        found: dict[str, Any] = conninfo_to_dict(dsn)
    except psycopg.ProgrammingError as error:
        raise psycopg.ProgrammingError(
            f"this is not a connection string that libpq can read: {_why_unreadable(dsn, error)}"
        ) from None
    if problem := _problem(dsn, found):
        raise psycopg.ProgrammingError(f"this is not a connection string: {problem}")
    return {**found, **_PINNED}


def connect(dsn: Dsn) -> psycopg.Connection[Any]:
    """Open a connection in autocommit that never prepares statements.

    Its transactions use the isolation level read committed.

    :raises psycopg.Error: the connection cannot be opened, or `dsn` is malformed.
    """
    with diagnosed(dsn):
        connection = Connection.connect(**parameters(dsn), autocommit=True, prepare_threshold=None)
    connection.isolation_level = ISOLATION
    return connection


def _why_unreadable(dsn: str, error: psycopg.Error) -> str:
    if str(error).startswith("invalid URI query parameter"):  # its name may be part of a password
        return f"libpq does not know a parameter after the ?, such as JDBC's; or else {_ESCAPES}"
    if not _URI.match(dsn):
        for start, reason in _FOREIGN_URLS.items():
            if re.match(start, dsn):
                return reason
    return f"{_FORM}; {_ESCAPES}"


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
