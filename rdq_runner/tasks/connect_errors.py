"""Recognizes a connection that was never made, however a library has wrapped the error.

An exception counts if everything that it wraps is such a failure, and if it did not arise while the
failure of a request was being handled. A certificate that the client has rejected counts too. That
says nothing of what the handler or its client did before, so the database decides what follows.
"""

import errno
import re
import socket
import ssl
from traceback import walk_tb
from typing import Any, Final

# These wrap the same TimeoutError as a timeout of the answer does.
_CONNECT_TIMEOUTS: Final = frozenset(
    {
        "aiohttp.client_exceptions.ConnectionTimeoutError",
        "httpx.ConnectTimeout",
        "httpx2.ConnectTimeout",
        "psycopg.errors.ConnectionTimeout",
        "urllib3.exceptions.ConnectTimeoutError",
    }
)
# urllib, http.client and others raise the same exception before and after a request. Only its
# traceback tells them apart: these documented functions, by package, connect and send no request.
_CONNECTORS: Final = frozenset(
    {
        ("aiohappyeyeballs", "start_connection"),
        ("asyncio", "create_connection"),
        ("asyncpg", "connect"),
        ("gevent", "create_connection"),
        ("http", "connect"),
        ("socket", "create_connection"),
        ("urllib3", "create_connection"),
    }
)
# libpq, and asyncio for a host with several addresses, keep only the text of the system's error.
_OF_LIBPQ: Final = re.compile(
    r"(failed|could not connect to server): Connection refused"
    r"|^(failed to resolve host|could not translate host name)"
)
_CERTIFICATE_OF_LIBPQ: Final = re.compile(
    r"certificate verify failed|server certificate for .* does not match host name"
)
_OF_ASYNCIO: Final = re.compile(
    r"Multiple exceptions: .*\[Errno "
    rf"({errno.ECONNREFUSED}|{errno.ENETUNREACH}|{errno.EHOSTUNREACH})\]"
)
# What the other addresses of a host that refuses may answer, for example without IPv6.
_NO_ROUTE: Final = (errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
_SIGNS_OF_A_REQUEST: Final = (ConnectionError, TimeoutError, BaseExceptionGroup, EOFError)


def may_be_in(error: BaseException) -> bool:
    """Tell quickly whether `links` or `is_rejected_certificate` can find anything."""
    is_of_network = hasattr(error, "errno") or _is_of_libpq(error) or _is_connect_timeout(error)
    return is_of_network or bool(_wrapped(error))


def links(error: BaseException) -> list[BaseException]:
    """Return an exception and all that it wraps if no connection was made, otherwise nothing.

    :raises RecursionError: the exception wraps itself.
    """
    if not (may_be_in(error) and _Walk().is_unsent(error)):
        return []
    found: dict[int, BaseException] = {}
    todo = [error]
    while todo:
        if id(link := todo.pop()) not in found:
            found[id(link)] = link
            todo += reversed(_deciding(link))
    return [*found.values()]


def is_rejected_certificate(error: BaseException) -> bool:
    """Whether an exception comes only from a certificate that the client did not accept.

    :raises RecursionError: the exception wraps itself.
    """
    return _Walk().is_rejection(error)


class _Walk:
    """Judges each exception once, although many others may wrap it."""

    def __init__(self) -> None:
        self._unsent: dict[tuple[int, bool], bool] = {}
        self._rejections: set[int] = set()

    def is_unsent(self, error: BaseException, connecting: bool = False) -> bool:
        """Whether no connection was made. `connecting` says that the exception comes from that."""
        if (key := (id(error), connecting)) not in self._unsent:
            wrapped = _deciding(error)
            connecting = connecting or _is_failed_connect(error)
            self._unsent[key] = (
                bool(wrapped or connecting)
                and self._hides_no_request(error)
                and all(self.is_unsent(inner, connecting) for inner in wrapped)
            )
        return self._unsent[key]

    def is_rejection(self, error: BaseException) -> bool:
        """Whether a rejected certificate is the only reason. The first no ends the whole walk."""
        if id(error) in self._rejections:
            return True
        is_own = isinstance(error, ssl.SSLCertVerificationError) or (
            _is_of_libpq(error) and bool(_CERTIFICATE_OF_LIBPQ.search(str(error)))
        )
        if not (is_own or ((wrapped := _wrapped(error)) and all(map(self.is_rejection, wrapped)))):
            return False
        self._rejections.add(id(error))
        return self._hides_no_request(error)

    def _hides_no_request(self, error: BaseException) -> bool:
        earlier = error.__context__
        return id(earlier) in map(id, _wrapped(error)) or self._is_harmless(earlier)

    def _is_harmless(self, earlier: BaseException | None) -> bool:
        """Whether an exception that was being handled, such as a KeyError, shows no request."""
        if earlier is None or self.is_unsent(earlier):
            return True
        return (
            type(earlier).__module__ in ("builtins", "asyncio.exceptions")
            and not isinstance(earlier, _SIGNS_OF_A_REQUEST)
            and self._is_harmless(earlier.__context__)
        )


def lacks_ipv6(error: OSError) -> bool:
    """Whether an error says that this machine has no IPv6 address to connect from.

    The system reports a lack of free ports with the same number. A client that tries all addresses
    of a host may keep only the last error, which does not say for which address it came.
    """
    if error.errno != errno.EADDRNOTAVAIL:
        return False
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return True
    return False


def _deciding(error: BaseException) -> list[BaseException]:
    """Return what an exception wraps, without the other addresses of a host that has refused."""
    wrapped = _wrapped(error)
    if not any(map(_is_failed_connect, wrapped)):
        return wrapped
    return [
        inner
        for inner in wrapped
        if _is_failed_connect(inner) or getattr(inner, "errno", None) not in _NO_ROUTE
    ]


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


def _is_of_libpq(error: BaseException) -> bool:
    """Whether an exception is an error of PostgreSQL's client library, and not of its server."""
    kind = type(error)
    return (
        kind.__module__ in ("psycopg", "psycopg2")
        and kind.__name__ == "OperationalError"
        and not (getattr(error, "sqlstate", None) or getattr(error, "pgcode", None))
    )


def _is_failed_connect(error: BaseException) -> bool:
    kind = type(error)
    if _is_of_libpq(error):
        return bool(_OF_LIBPQ.search(str(error)))
    return (
        issubclass(kind, (ConnectionRefusedError, socket.gaierror))
        or _is_connect_timeout(error)
        or (kind is OSError and bool(_OF_ASYNCIO.match(str(error))))
        or (_is_out_of_reach(error) and _comes_from_connector(error))
    )


def _is_connect_timeout(error: BaseException) -> bool:
    return f"{type(error).__module__}.{type(error).__name__}" in _CONNECT_TIMEOUTS


def _is_out_of_reach(error: BaseException) -> bool:
    """Whether an exception means that a host gave no answer, or that there was no way to it."""
    if isinstance(error, OSError) and error.errno == errno.EADDRNOTAVAIL:
        return lacks_ipv6(error)
    return isinstance(error, TimeoutError) or getattr(error, "errno", None) in _NO_ROUTE


def _comes_from_connector(error: BaseException) -> bool:
    return any(
        (str(frame.f_globals.get("__name__")).partition(".")[0], frame.f_code.co_name)
        in _CONNECTORS
        for frame, _ in walk_tb(error.__traceback__)
    )
