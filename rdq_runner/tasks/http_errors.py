"""What an HTTP status means: for callbacks, and for the exceptions of a handler's own client.

No client is imported here. Their exceptions are recognized by name.
"""

import time
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from http.client import HTTPException
from operator import attrgetter
from typing import Any, Final, NamedTuple

from rdq_runner.tasks.outcomes import (
    Classes,
    ErrorClass,
    Failure,
    HandlerError,
    classify,
    leaves,
    strictest,
)
from rdq_runner.text import responses, retry_after

# 408, 425, 429 and 503 mean that the receiver has not acted on the request. After any other 5xx it
# may have acted, especially after 502 and 504, when a gateway has passed the request on. A redirect
# that was not followed will come again.
_CLASSES: Final[Mapping[str, ErrorClass]] = {
    "408": "TRANSIENT",
    "425": "TRANSIENT",
    "429": "TRANSIENT",
    "503": "TRANSIENT",
    "4??": "PERMANENT",
    "3??": "PERMANENT",
}
# These speak of the service, not of one request. rdq._hold_lanes knows them for callbacks.
_OVERLOADED: Final = (429, 503)
_MOST_CAUSES: Final = 10
_BODY_SECONDS: Final = 0.25


class _Response(NamedTuple):
    status: int
    fields: dict[str, list[str]]
    body: bytes | None
    ended: bool


# These return what has arrived of a body, and whether that is all. The public ways could wait
# for ever: the handler's timeout does not apply here, and its client may be closed.


def _of_aiohttp(error: Any) -> tuple[bytes, bool]:
    # The exception does not have the response, but raise_for_status() is its method.
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    response = frame.f_locals["self"]
    return response._body or b"".join(response.content._buffer), response.content.is_eof()


def _of_httpx(error: Any) -> tuple[bytes, bool]:
    return error.response.content, True  # raises for a stream that was not read


def _of_requests(error: Any) -> tuple[bytes, bool]:
    return bytes(error.response._content[: responses.BODY_BYTES + 1]), True  # False if not read


def _of_urllib(error: Any) -> tuple[bytes, bool]:
    # urllib raises before the body arrives, and its handlers have a thread that can wait a moment.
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
    "requests.HTTPError": (attrgetter("response.status_code", "response.headers"), _of_requests),
    "urllib.HTTPError": (attrgetter("code", "headers"), _of_urllib),
}


def class_of(status: int) -> ErrorClass:
    """Return the class of a status that is no success; an undefined one is AMBIGUOUS."""
    matches = (kind for form, kind in _CLASSES.items() if fnmatchcase(str(status), form))
    return next(matches, "AMBIGUOUS")


def classed(
    failure: Failure, error: BaseException, errors: Classes, statuses: Mapping[int, ErrorClass]
) -> Failure:
    """Return a failure with the class and the Retry-After of the responses that caused it.

    Unless the handler gave a detail, the first response of that class becomes the detail.

    :param errors: the handler's classes of exceptions.
    :param statuses: the handler's classes of statuses, which come before `class_of`.
    """
    with suppress(Exception):  # a mock, or a subclass, may have anything in these attributes
        classes: list[ErrorClass | None] = []
        firsts: dict[ErrorClass | None, _Response] = {}
        for leaf in leaves(error):
            if (response := _response(leaf, errors)) is None:
                classes.append(classify(leaf, errors))
                continue
            classes.append(statuses.get(response.status) or class_of(response.status))
            firsts.setdefault(classes[-1], response)
            if wait := retry_after.wait(response.fields, datetime.now(UTC)):
                failure = replace(
                    failure,
                    retry_after=max(wait, failure.retry_after or 0),
                    hold_lane=failure.hold_lane or response.status in _OVERLOADED,
                )
        if firsts:
            failure = replace(failure, error_class=strictest(classes))
        if failure.detail is None and failure.error_class in firsts:
            failure = replace(failure, detail=responses.detail(*firsts[failure.error_class]))
    return failure


def _response(error: BaseException, errors: Classes) -> _Response | None:
    """Return the response in an exception, or in one that it was raised from.

    An exception that wraps another and has a class of its own keeps that class.
    """
    for _ in range(_MOST_CAUSES):
        if isinstance(error, HandlerError):
            return None
        names = _names(error)
        for name in names & _CLIENTS.keys():
            # aiohttp also has a status for the refusal of a proxy, and 400 for a garbled response.
            if "aiohttp.ClientHttpProxyError" in names or (
                "aiohttp.HttpProcessingError" in _names(error.__cause__)
            ):
                return None
            head, read = _CLIENTS[name]
            (status, headers), body, ended = head(error), None, False
            with suppress(Exception):
                body, ended = read(error)
            fields = {name.lower(): [value] for name, value in (headers or {}).items()}
            return (
                _Response(int(status), fields, body if body or ended else None, ended)
                if status >= 300
                else None
            )
        if error.__cause__ is None or classify(error, errors):
            return None
        error = error.__cause__
    return None


def _names(error: BaseException | None) -> set[str]:
    """Return the package and name of each class that an exception is an instance of."""
    return {f"{kind.__module__.partition('.')[0]}.{kind.__name__}" for kind in type(error).__mro__}
