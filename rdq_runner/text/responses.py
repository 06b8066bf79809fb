"""What the database is told of a response that is no success, for callbacks and handlers alike.

A body may quote the payload or a secret. So it is kept only in the detail of a failure, which is
not logged, is not part of an event, and does not count for the fingerprint.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Final

import webencodings

from rdq_runner.text import storable
from rdq_runner.text.storable import Json

BODY_BYTES: Final = 4096
_FIELD_BYTES: Final = 256

# Those that ``rdq._answer_headers`` keeps. Any other may be a secret, and stays in this process.
_WAIT_FIELDS: Final = re.compile(
    "date|(x-ms-)?retry-after(-ms)?|ratelimit"
    "|(x-)?rate-?limit-(remaining|reset)(-after|-requests|-tokens)?"
)
_KEPT_FIELDS: Final = re.compile(f"content-type|location|server|{_WAIT_FIELDS.pattern}")
_CHALLENGE: Final = "www-authenticate"
_CONTROLS: Final = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
_CHARSET: Final = re.compile(r'charset="?([-\w]+)', re.IGNORECASE | re.ASCII)


def detail(
    status: int,
    fields: Mapping[str, Sequence[str]],
    body: bytes | None,
    ended: bool,
    *,
    with_challenge: bool = False,
) -> dict[str, Json]:
    """Return the status, some headers, and the beginning of the body, if that is known.

    :param fields: all values of each header, by name in lower case.
    :param ended: nothing follows `body`.
    :param with_challenge: also keep a 401's ``WWW-Authenticate``, which says what was wrong. It may
        quote the token, so this is for callbacks, whose secrets are known and have been masked.
    """
    headers = {name: ", ".join(fields[name]) for name in fields if _KEPT_FIELDS.fullmatch(name)}
    if with_challenge and status == HTTPStatus.UNAUTHORIZED and _CHALLENGE in fields:
        headers[_CHALLENGE] = ", ".join(fields[_CHALLENGE])
    kept: dict[str, Json] = {
        "status": status,
        "headers": {name: text(value, _FIELD_BYTES) for name, value in headers.items()},
    }
    if body is not None:
        ended = ended and len(body) <= BODY_BYTES
        charset = _CHARSET.search(headers.get("content-type", ""))
        encoding = charset and webencodings.lookup(charset[1])
        start, _ = webencodings.decode(body[:BODY_BYTES], encoding or "utf-8")
        # A body may have been cut within a character.
        kept["body"] = text(start if ended else start.removesuffix("\ufffd") + storable.CUT)
    return kept


def wait_fields(fields: Iterable[tuple[str, object]]) -> dict[str, Json]:
    """Return the headers from which the database reads a wait, by name in lower case."""
    return {
        name.lower(): text(str(value), _FIELD_BYTES)
        for name, value in fields
        if _WAIT_FIELDS.fullmatch(name.lower())
    }


def text(value: str, limit: int = BODY_BYTES) -> str:
    """Return a text of a response as it is stored."""
    # JSON needs six bytes for a control character, so many of them would exceed the limit of the
    # detail.
    return storable.text(_CONTROLS.sub("\N{REPLACEMENT CHARACTER}", value), limit)
