"""Reads the key ``raised`` of a failure, from which the database tells whether a service was busy.

Unlike `hints`, it has only what the error itself says, or an error that it was raised from. One
that was merely being handled does not count: a timeout may follow a 429.

No library is imported here. Their exceptions are recognized by name.
"""

import re
from collections.abc import Callable, Mapping
from functools import lru_cache
from traceback import walk_tb
from typing import Any, Final, cast

from rdq_runner.tasks import connect_errors, hints, pushback
from rdq_runner.text.storable import Json

Link = dict[str, Json]

STANDS_FOR: Final = "rdq_stands_for"
"""The attribute in which a stand-in has the real error. A cause would change its fingerprint."""

_MOST_LINKS: Final = 100
_MOST_MEMBERS: Final = 100
# ``rdq._is_busy_failure`` looks no further than the first link that has one of these.
_DECISIVE: Final = frozenset({"busy", "status", "reply"})

_NO_CONNECTION: Final = frozenset(
    {
        "botocore.ConnectTimeoutError",
        "botocore.EndpointConnectionError",
        "psycopg_pool.PoolTimeout",
        "psycopg_pool.TooManyRequests",
    }
)
# libpq keeps only the words with which a server refuses a connection, and not their SQLSTATE.
_OF_LIBPQ: Final = frozenset({"psycopg.OperationalError", "psycopg2.OperationalError"})
_SQLSTATES: Final = {
    "53300": re.compile(
        "FATAL: +(sorry, too many clients|too many connections|remaining connection)"
    ),
    "57P03": re.compile("FATAL: +the database system is "),
}
# This one is also raised if the proxy hangs up after the request.
_NO_PROXY: Final = "botocore.ProxyConnectionError"
# These wrap an error without ``raise … from``.
_WRAPPERS: Final[Mapping[str, Callable[[Any], object]]] = {
    "boto3.S3UploadFailedError": lambda error: error.__context__,
    _NO_PROXY: lambda error: error.kwargs.get("error"),
    "requests.RetryError": lambda error: next(iter(error.args), None),
    "urllib3.MaxRetryError": lambda error: error.reason,
}
_OUT_OF_RETRIES: Final = "urllib3.ResponseError"
_ITS_STATUS: Final = re.compile("too many ([0-9]{3}) error responses")
_BY_NAME: Final = frozenset({*_NO_CONNECTION, *_WRAPPERS, _OUT_OF_RETRIES})

# grpcio says only in words that a call has found no connection.
_NO_CHANNEL: Final = re.compile(
    "failed to connect to all addresses|connections to all backends failing"
    "|DNS resolution failed|errors resolving"
)
# Like a 500 or a 504, these leave the work in doubt even if they name a wait.
_IN_DOUBT: Final = ("CANCELLED", "DATA_LOSS", "DEADLINE_EXCEEDED", "INTERNAL", "UNKNOWN")


def may_be_in(error: BaseException) -> bool:
    """Tell quickly whether `of` can find anything in an exception. In most, it cannot."""
    kind: type = type(error)
    has_cause = error.__cause__ is not None or STANDS_FOR in vars(error)
    return has_cause or _is_special(kind) or hints.may_be_in(error)


@lru_cache(maxsize=256)
def _is_special(kind: type) -> bool:
    return not _BY_NAME.isdisjoint(_names_of(kind)) or issubclass(kind, BaseExceptionGroup)


def names(value: object) -> frozenset[str]:
    """Return the package and name of each class that a value is an instance of."""
    kind: type = type(value)
    return _names_of(kind)


@lru_cache(maxsize=256)
def _names_of(kind: type) -> frozenset[str]:
    return frozenset(f"{k.__module__.partition('.')[0]}.{k.__name__}" for k in kind.__mro__)


def of(
    error: BaseException,
    statuses: Mapping[int, str],
    is_settled: Callable[[BaseException], bool],
    is_no_error: Callable[[BaseException], bool],
) -> Json:
    """Return a list of links for each different member of an error; None if they say nothing.

    :param statuses: the classes that ``http_errors`` gives to statuses.
    :param is_settled: the handler has judged this exception, so neither it nor its cause counts.
    :param is_no_error: this member of a group is left out.
    """
    members: dict[str, Json] = {}
    opened: set[int] = set()
    todo: list[tuple[BaseException, list[Json]]] = [(error, [])]
    while todo and len(members) <= _MOST_MEMBERS:
        member, outer = todo.pop()
        links, group = _links(member, statuses, is_settled, may_be_unsent=member is not error)
        links = [*outer, *links]
        if group is None:
            members[repr(links)] = links
        elif id(group) not in opened:  # a member may have its own group as its cause
            opened.add(id(group))
            todo += [(each, links) for each in reversed(group.exceptions) if not is_no_error(each)]
        else:
            members.setdefault("[]", [])
    return [*members.values()] if any(members.values()) and len(members) <= _MOST_MEMBERS else None


def _links(
    error: BaseException,
    statuses: Mapping[int, str],
    is_settled: Callable[[BaseException], bool],
    *,
    may_be_unsent: bool,
) -> tuple[list[Json], BaseExceptionGroup[BaseException] | None]:
    """Return what an error and its causes say, and the group that they lead to, if any.

    :param may_be_unsent: look for a failed connect. Alone, that does not get here.
    """
    links: list[Json] = []
    for _ in range(_MOST_LINKS):
        error = vars(error).get(STANDS_FOR, error)
        if isinstance(error, BaseExceptionGroup):
            return links, error
        if is_settled(error):
            break
        is_unsent = may_be_unsent and connect_errors.links(error)
        link: Link = {"busy": True} if is_unsent else _link(error, statuses)
        if link and link not in links:
            links.append(link)
        cause = _cause(error)
        if _DECISIVE.intersection(link) or not isinstance(cause, BaseException):
            break
        error, may_be_unsent = cause, _NO_PROXY in names(error)
    return links, None


def _link(error: BaseException, statuses: Mapping[int, str]) -> Link:
    known = names(error)
    if known & _NO_CONNECTION:
        return {"busy": True}
    # Google's clients give each code of gRPC an HTTP status, although none was sent.
    for call in (error, hints.read(error, ("response",))):
        if "grpc.RpcError" in names(call):
            return {"busy": True} if _is_turned_away(call) else {}
    if _is_about_quit(error):
        return {}
    link = hints.of(error, with_headers=False)
    if any(".SMTP" in name for name in known):
        reply = link.get("status") or _lowest_reply(error)
        return {"reply": reply} if reply else {}
    if _OUT_OF_RETRIES in known and (found := _ITS_STATUS.fullmatch(str(error))):
        link = {"status": int(found[1])}
    if known & _OF_LIBPQ and not link:
        codes: list[Json] = [code for code, words in _SQLSTATES.items() if words.search(str(error))]
    else:
        codes = hints.service_codes(error)
    if codes:
        link["codes"] = [*cast(list[Json], link.get("codes", [])), *codes]
    if isinstance(status := link.get("status"), int) and status in statuses:
        link["busy"] = statuses[status] == "TRANSIENT"
    return link


def _cause(error: BaseException) -> object:
    if _is_about_quit(error):  # it hides the error that has ended the block, if there was one
        return error.__context__ if type(error.__context__).__module__ == "smtplib" else None
    for name in names(error) & _WRAPPERS.keys():
        return error.__cause__ or _WRAPPERS[name](error)
    return error.__cause__


def _is_turned_away(call: Any) -> bool:
    """Whether a call of gRPC found no connection, or its server has asked for it again later."""
    if not callable(getattr(call, "code", None)):  # the base class has no methods
        return False
    code = call.code().name
    if (wait := pushback.milliseconds(call)) is not None:
        return wait >= 0 and code not in _IN_DOUBT
    return code == "UNAVAILABLE" and bool(_NO_CHANNEL.match(call.details() or ""))


def _is_about_quit(error: BaseException) -> bool:
    """Whether smtplib raised this at the end of a ``with`` block, which may have sent its mail."""
    return type(error).__module__ == "smtplib" and any(
        (frame.f_globals.get("__name__"), frame.f_code.co_name) == ("smtplib", "__exit__")
        for frame, _ in walk_tb(error.__traceback__)
    )


def _lowest_reply(error: BaseException) -> Json:
    # aiosmtplib has an exception for each refused address.
    refused = hints.read(error, ("recipients",))
    codes = [hints.read(each, ("code",)) for each in refused] if isinstance(refused, list) else []
    return min((code for code in codes if isinstance(code, int)), default=None)
