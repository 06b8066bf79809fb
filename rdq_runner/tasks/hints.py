"""Reads what the exceptions of libraries carry: a status, codes, and a request to wait.

No library is known here, only the places where they commonly keep these. The database judges them,
and they change no class.
"""

import errno
import math
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final

from rdq_runner.tasks import pushback
from rdq_runner.text import responses
from rdq_runner.text.storable import Json

Place = tuple[str, ...]

_STATUSES: Final[Sequence[Place]] = (
    ("status_code",),
    ("http_status",),
    ("status",),
    ("smtp_code",),
    ("response", "status_code"),
    ("response", "status"),
    ("response", "ResponseMetadata", "HTTPStatusCode"),
    ("code",),
)
_HEADERS: Final[Sequence[Place]] = (
    ("response", "headers"),
    ("response", "ResponseMetadata", "HTTPHeaders"),
    ("headers",),
    ("resp",),
)
_CODES: Final[Sequence[Place]] = (("sqlstate",), ("pgcode",), ("sqlite_errorname",), ("code",))
# AWS throttles with a 400, so its code is reported beside the status.
_SERVICE_CODE: Final[Place] = ("response", "Error", "Code")
# Stripe's code, and the type that Anthropic gives an error in a stream.
_VENDOR_CODES: Final[Sequence[Place]] = (("error", "code"), ("type",))
_ATTRIBUTES: Final = frozenset(
    {"recipients", "errno"} | {first for first, *_ in (*_STATUSES, *_CODES)}
)

_ERROR_STATUSES: Final = range(400, 600)
# Anything longer, or with a space, is a message, which may quote the payload.
_CODE: Final = re.compile(r"[\w.]{1,100}", re.ASCII)


def may_be_in(error: BaseException) -> bool:
    """Tell quickly whether `of` can find anything in an exception. In most, it cannot."""
    kind: type = type(error)
    return _class_has_any(kind) or not _ATTRIBUTES.isdisjoint(vars(error))


@lru_cache(maxsize=256)
def _class_has_any(kind: type) -> bool:
    return hasattr(kind, "__getattr__") or not _ATTRIBUTES.isdisjoint(dir(kind))


def of(error: BaseException, *names: str, with_headers: bool = True) -> dict[str, Json]:
    """Return one element of a failure's ``hints``; it is empty if the exception carries nothing.

    :param names: further codes, such as the type of an exception that another one wraps.
    """
    for status in _statuses(error):
        if isinstance(status, int) and status in _ERROR_STATUSES:
            answer: dict[str, Json] = {"status": int(status)}
            if with_headers:
                answer["headers"] = _headers(error) or _grpc_wait(read(error, ("response",)))
            return answer | _short_codes(read(error, _SERVICE_CODE))
    hint = _short_codes(*_codes(error), *names)
    if with_headers and (wait := _grpc_wait(error)):
        hint["headers"] = wait
    return hint


def service_codes(error: BaseException) -> list[Json]:
    """Return the codes with which a vendor says more than with its status, if it has sent one."""
    found = [read(error, place) for place in _VENDOR_CODES]
    if isinstance(reasons := read(error, ("response", "CancellationReasons")), list):  # DynamoDB
        found += [read(reason, ("Code",)) for reason in reasons]
    return [*dict.fromkeys(filter(_is_code, found))]


def _is_code(code: object) -> bool:
    return isinstance(code, str) and bool(_CODE.fullmatch(code))


def _grpc_wait(call: object) -> dict[str, Json]:
    """Return the pushback of a call of gRPC, as the header that would ask for it."""
    if type(call).__module__.startswith("grpc."):
        with suppress(Exception):  # the base class has no methods
            if (wait := pushback.milliseconds(call) or 0) > 0:
                return {"retry-after": str(math.ceil(wait / 1000))}
    return {}


def _short_codes(*found: object) -> dict[str, Json]:
    codes: list[Json] = [str(code) for code in found if _is_code(code)]
    return {"codes": codes} if codes else {}


def _statuses(error: BaseException) -> Iterator[object]:
    for place in _STATUSES:
        yield read(error, place)
    # smtplib has a reply for each address. The lowest is one that asks to come again, if any does.
    if isinstance(replies := read(error, ("recipients",)), dict):
        with suppress(TypeError, ValueError):
            yield min(code for code, _ in replies.values())


def _codes(error: BaseException) -> Iterator[object]:
    for place in (*_CODES, _SERVICE_CODE):
        yield read(error, place)
    if isinstance(error, OSError) and isinstance(error.errno, int):
        yield errno.errorcode.get(error.errno)
    elif type(error).__module__.startswith("grpc.") and callable(code := read(error, ("code",))):
        yield read(code(), ("name",))


def _headers(error: BaseException) -> dict[str, Json]:
    for place in _HEADERS:
        if (headers := read(error, place)) is not None:
            with suppress(Exception):  # it may be anything
                return responses.wait_fields(headers.items())
    return {}


def read(value: Any, place: Place) -> Any:
    """Follow attributes and keys; return None where one is missing, or its property raises."""
    try:
        for name in place:
            value = value.get(name) if type(value) is dict else getattr(value, name, None)
            if value is None:
                break
    except Exception:
        return None
    return value
