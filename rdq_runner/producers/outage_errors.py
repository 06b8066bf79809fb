"""Tells from the error of any driver whether the database is away, so that waiting may help."""

import re
import ssl
from traceback import walk_tb
from typing import Any, Final

import psycopg

from rdq_runner.database.configuration_errors import is_configuration_error
from rdq_runner.producers.libraries import PSYCOPG_POOLS, is_instance

_READ_ONLY: Final = "25006"
_NOT_ACCEPTING_CONNECTIONS: Final = "55000"
# A connection error, a read-only server, no free connection, and a shutdown or start.
_AWAY: Final = ("08", _READ_ONLY, "53300", "57P")

# What libpq says of parameters that can never work.
_WRONG_PARAMETER: Final = re.compile(
    r"invalid \w+ value|certificate|SSL was required|unrecognized configuration parameter"
)
# What psycopg2 and asyncpg say of a lost connection, in classes that have other uses too.
_LOST: Final = re.compile(
    r"(connection|cursor) (is|already) closed|closed the connection|SSL (SYSCALL|connection)"
    r"|released back to the pool|cannot switch to state"
)
_NONE_FREE_IN_PSYCOPG: Final = ("psycopg_pool.PoolTimeout", "psycopg_pool.TooManyRequests")


def is_outage(error: BaseException, source: object) -> bool:
    """Whether the database is down, out of reach or read-only.

    :param source: the connection string, or the function that was called for a connection.
    """
    error = _of_driver(error)
    if is_configuration_error(error) or isinstance(error.__cause__, psycopg.errors.QueryCanceled):
        return False
    if state := _sqlstate(error):
        is_closed = state == _NOT_ACCEPTING_CONNECTIONS and _is_from_asyncpg_connect(error)
        return is_closed or state.startswith(_AWAY)
    if is_instance(error, *_NONE_FREE_IN_PSYCOPG):
        return not _is_healthy_pool(getattr(source, "__self__", None))
    if is_instance(error, "psycopg.OperationalError", "psycopg2.OperationalError"):
        is_closed = is_instance(error, "psycopg_pool.PoolClosed")
        return not (is_closed or _WRONG_PARAMETER.search(str(error)))
    if isinstance(error, OSError) and not isinstance(error, ssl.SSLCertVerificationError):
        return isinstance(error, ConnectionError) or _is_from_asyncpg_connect(error)
    is_standby = is_instance(error, "asyncpg.TargetServerAttributeNotMatched")
    return is_standby or bool(_LOST.search(str(error)))


def is_read_only(error: BaseException) -> bool:
    """Whether the session has refused to write."""
    return _sqlstate(_of_driver(error)) == _READ_ONLY


def is_pool_timeout(error: BaseException) -> bool:
    """Whether a pool had no connection to lend."""
    others = ("sqlalchemy.exc.TimeoutError", "builtins.TimeoutError")
    return is_instance(error, *_NONE_FREE_IN_PSYCOPG, *others)


def is_closed_pool(error: BaseException) -> bool:
    """Whether the application has closed its asynchronous pool."""
    if isinstance(error, AttributeError):
        # asyncpg raises this if a connection is terminated between two steps of a statement.
        *_, (raiser, _) = walk_tb(error.__traceback__)
        return bool(raiser.f_globals.get("__package__") == "asyncpg")
    is_of_asyncpg = is_instance(error, "asyncpg.InterfaceError") and "pool is clos" in str(error)
    return is_of_asyncpg or is_instance(error, "psycopg_pool.PoolClosed")


def _of_driver(error: BaseException) -> BaseException:
    while error.__cause__ and type(error).__module__.startswith("sqlalchemy."):
        error = error.__cause__
    return error


def _sqlstate(error: BaseException) -> str | None:
    return getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)


def _is_from_asyncpg_connect(error: BaseException) -> bool:
    # After a timeout, only the cancellation that caused it shows what was under way.
    return any(
        frame.f_globals.get("__name__") == "asyncpg.connect_utils"
        for link in (error, error.__cause__ or error)
        for frame, _ in walk_tb(link.__traceback__)
    )


def _is_healthy_pool(pool: Any) -> bool:
    # It connects in the background, and times out alike whether that fails or all are lent.
    troubles = ("connections_errors", "connections_lost", "returns_bad")
    return is_instance(pool, *PSYCOPG_POOLS) and not any(map(pool.get_stats().get, troubles))
