"""Recognizes a connection that was never made, however a library has wrapped the error.

Only that proves that no request was sent. So an exception counts if everything that it wraps is
such a failure, and if it did not arise while another failure of a request was being handled.
"""

import errno
import re
import socket
from typing import Any, Final

# These wrap the same TimeoutError as a timeout of the answer does.
_CONNECT_TIMEOUTS: Final = frozenset(
    {
        "httpx.ConnectTimeout",
        "psycopg.errors.ConnectionTimeout",
        "urllib3.exceptions.ConnectTimeoutError",
    }
)
# libpq, and asyncio for a host with several addresses, keep only the text of the system's error.
_OF_LIBPQ: Final = re.compile(
    r"(failed|could not connect to server): Connection refused"
    r"|^(failed to resolve host|could not translate host name)"
)
_OF_ASYNCIO: Final = re.compile(rf"Multiple exceptions: .*\[Errno {errno.ECONNREFUSED}\]")
# What the other addresses of a host that refuses may answer, for example without IPv6.
_NO_ROUTE: Final = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EADDRNOTAVAIL)


def links(error: BaseException, connecting: bool = False) -> list[BaseException]:
    """Return an exception and all that it wraps if no connection was made, otherwise nothing.

    :param connecting: it is known that the exception comes from connecting.
    :raises RecursionError: the exception wraps itself.
    """
    wrapped = _wrapped(error)
    connecting = connecting or _is_failed_connect(error)
    if not (wrapped or connecting):
        return []
    if id(error.__context__) not in map(id, wrapped) and not _is_harmless(error.__context__):
        return []
    if any(map(_is_failed_connect, wrapped)):
        wrapped = [inner for inner in wrapped if getattr(inner, "errno", None) not in _NO_ROUTE]
    parts = [links(inner, connecting) for inner in wrapped]
    if all(parts) and (parts or connecting):
        return [error, *(link for part in parts for link in part)]
    return []


def _wrapped(error: BaseException) -> list[BaseException]:
    """Return the cause of an exception, and the exceptions that it holds.

    Its context is one of them only if it is held, as by requests. Otherwise anything may have
    happened in between, such as a request to a second host.
    """
    members: Any = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    wrapped = {}
    for inner in (error.__cause__, *error.args, *vars(error).values(), *members):
        if isinstance(inner, BaseException):
            wrapped[id(inner)] = inner
    return [*wrapped.values()]


def _is_failed_connect(error: BaseException) -> bool:
    kind = type(error)
    if kind.__module__ in ("psycopg", "psycopg2") and kind.__name__ == "OperationalError":
        from_server = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
        return not from_server and bool(_OF_LIBPQ.search(str(error)))
    return (
        issubclass(kind, (ConnectionRefusedError, socket.gaierror))
        or f"{kind.__module__}.{kind.__name__}" in _CONNECT_TIMEOUTS
        or (kind is OSError and bool(_OF_ASYNCIO.match(str(error))))
    )


def _is_harmless(earlier: BaseException | None) -> bool:
    """Whether an exception that was being handled, such as a KeyError, is no sign of a request."""
    if earlier is None or links(earlier):
        return True
    is_plain = type(earlier).__module__ in ("builtins", "asyncio.exceptions")
    return (
        is_plain
        and not isinstance(earlier, ConnectionError | TimeoutError | BaseExceptionGroup | EOFError)
        and _is_harmless(earlier.__context__)
    )
