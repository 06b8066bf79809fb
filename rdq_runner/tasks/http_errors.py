"""Finds the HTTP responses in the exceptions of a handler's own client. The database judges them.

No client is imported here. Their exceptions are recognized by name.
"""

import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from http.client import HTTPException
from operator import attrgetter
from typing import Any, Final, NamedTuple

from rdq_runner.tasks import raised
from rdq_runner.tasks.outcomes import (
    Classes,
    ErrorClass,
    Failure,
    HandlerError,
    chain,
    classify,
    leaves,
    raised_by,
)
from rdq_runner.text import responses
from rdq_runner.text.storable import Json

_MOST_CAUSES: Final = 10
_BODY_SECONDS: Final = 0.25


class _Response(NamedTuple):
    status: int
    fields: dict[str, list[str]]
    body: bytes | None
    ended: bool


# These return what has arrived of a body, and whether that is all. They must not wait for the rest:
# the handler's timeout does not apply here, and its client may be closed.


def _of_aiohttp(error: Any) -> tuple[bytes, bool]:
    return b"", False  # the exception does not have the response


def _of_httpx(error: Any) -> tuple[bytes, bool]:
    return error.response.content, True  # raises for a stream that was not read


def _of_requests(error: Any) -> tuple[bytes, bool]:
    stream = error.response.raw
    body = error.response.content if stream is None or stream.closed else None
    return body or b"", bool(body)  # a stream that was closed unread looks empty


def _of_urllib(error: Any) -> tuple[bytes, bool]:
    # urllib raises before the body arrives, and its handlers have a thread that can wait a moment.
    # It has no public way to limit that wait.
    socket, body, until = error.fp.fp.raw._sock, b"", time.monotonic() + _BODY_SECONDS
    with suppress(OSError, HTTPException):
        while len(body) <= responses.BODY_BYTES and "content-encoding" not in error.headers:
            if error.fp.isclosed() or error.fp.length == 0:
                return body, not error.fp.length
            if (left := until - time.monotonic()) <= 0:
                break
            socket.settimeout(left)
            body += error.fp.read1(responses.BODY_BYTES + 1)
    return body, False


_CLIENTS: Final[Mapping[str, tuple[Callable[[Any], Any], Callable[[Any], tuple[bytes, bool]]]]] = {
    "aiohttp.ClientResponseError": (attrgetter("status", "headers"), _of_aiohttp),
    "httpx.HTTPStatusError": (attrgetter("response.status_code", "response.headers"), _of_httpx),
    "httpx2.HTTPStatusError": (attrgetter("response.status_code", "response.headers"), _of_httpx),
    "requests.HTTPError": (attrgetter("response.status_code", "response.headers"), _of_requests),
    "urllib.HTTPError": (attrgetter("code", "headers"), _of_urllib),
}


def with_responses(
    failure: Failure, error: BaseException, errors: Classes, statuses: Mapping[int, ErrorClass]
) -> Failure:
    """Return a failure whose chains have the responses that caused it, if any did.

    :param errors: the handler's classes of exceptions.
    :param statuses: the handler's classes of statuses, which come before those of the database.
    """
    with suppress(Exception):  # a mock, or a subclass, may have anything in these attributes
        chains: dict[str, Json] = {}
        seen: set[int] = set()
        for leaf in leaves(error):
            if (response := _response(leaf, errors)) is None:
                links = chain(error, leaf, errors)
            else:
                # Of a group, only the first body with a status can become the detail.
                body = None if response.status in seen else response.body
                seen.add(response.status)
                answer = responses.detail(*response._replace(body=body))
                links = [answer | {"class": statuses.get(response.status)}]
            chains[repr(links)] = links
        if seen:
            # A lone answer says all that its hint would.
            hints = failure.hints if len(chains) > 1 else None
            return replace(
                failure,
                error_class=None,
                chains=[*chains.values()],
                hints=hints,
                raised=raised_by(error, errors, statuses, _is_of_a_client),
                is_answer=True,
            )
    return failure


def _response(error: BaseException, errors: Classes) -> _Response | None:
    """Return the response in an exception, or in one that it was raised from.

    An exception that wraps another and has a class of its own keeps that class.
    """
    for _ in range(_MOST_CAUSES):
        if isinstance(error, HandlerError):
            return None
        names = raised.names(error)
        for name in names & _CLIENTS.keys():
            # aiohttp also has a status for the refusal of a proxy, and 400 for a garbled response.
            if "aiohttp.ClientHttpProxyError" in names or (
                "aiohttp.HttpProcessingError" in raised.names(error.__cause__)
            ):
                return None
            head, read = _CLIENTS[name]
            (status, headers), body, ended = head(error), None, False
            with suppress(Exception):
                body, ended = read(error)
            fields: dict[str, list[str]] = {}
            for field, value in (headers or {}).items():
                fields.setdefault(field.lower(), []).append(value)
            return (
                _Response(int(status), fields, body if body or ended else None, ended)
                if status >= 300
                else None
            )
        if error.__cause__ is None or classify(error, errors):
            return None
        error = error.__cause__
    return None


def _is_of_a_client(error: BaseException) -> bool:
    return not raised.names(error).isdisjoint(_CLIENTS)
