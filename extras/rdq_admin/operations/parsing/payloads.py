"""Tells what kind of content a payload has, and whether it is what its type says."""

import json
import re
from itertools import accumulate
from typing import Final, NoReturn

MOST_BYTES: Final = 256 * 2**20
"""The highest ``max_payload_bytes`` that a queue can have."""

MOST_LEVELS: Final = 256
"""How deep typed JSON may be nested. Parsers call themselves for each level."""

_STRING_OR_BRACKET: Final = re.compile(r'"[^"\\]*+(?:\\.[^"\\]*+)*+"?|[][{}]', re.DOTALL)
_UNSTORABLE: Final = re.compile(r"\\u0000|[\ud800-\udfff]")
_STEPS: Final = {"[": 1, "{": 1, "]": -1, "}": -1}


def text_or_bytes(payload: bytes) -> str | bytes:
    """Return a payload as text if PostgreSQL and an editor can handle it as text."""
    try:
        text = payload.decode()
    except UnicodeDecodeError:
        return payload
    return payload if "\0" in text else text


def unframed(payload: bytes) -> bytes:
    """Return JSON without the five bytes of a schema registry. SQL gives them back to an edit."""
    return payload[5:] if payload[:1] == b"\0" and payload[5:6] in (b"{", b"[") else payload


def is_json(content_type: str) -> bool:
    """Whether payloads of this content type are JSON, such as ``application/problem+json``."""
    # "+json" is the suffix of RFC 6839, section 3.1.
    return (
        re.fullmatch(r"(application/|text/)?(\S+\+)?json\s*(;.*)?", content_type.lower())
        is not None
    )


def is_utf8(content_type: str) -> bool:
    """Whether payloads of this content type are UTF-8: JSON, and text without another charset."""
    if charset := re.search(r';\s*charset="?([^";\s]*)', content_type.lower()):
        return charset[1] in ("utf-8", "utf8")
    return is_json(content_type) or content_type.lower().startswith("text/")


def is_too_deep(text: str, most_levels: int = MOST_LEVELS) -> bool:
    """Whether JSON is nested more than `most_levels` deep."""
    steps = (_STEPS.get(token[0], 0) for token in _STRING_OR_BRACKET.finditer(text))
    return any(level > most_levels for level in accumulate(steps))


def check_json(text: str | bytes, most_levels: int = MOST_LEVELS) -> None:
    """Raise a `ValueError` with the cause, unless this is JSON within the limit of nesting."""
    if isinstance(text, bytes):
        text = text.decode(json.detect_encoding(text), "replace")
    if is_too_deep(text, most_levels):
        raise ValueError(f"it is nested more than {most_levels} levels deep")
    json.loads(text, parse_int=str, parse_constant=_refuse_constant)


def check_storable(text: str) -> None:
    """Raise a `ValueError` for JSON with a character that ``jsonb`` cannot hold.

    PostgreSQL would refuse it too, but quote the text in its log.
    """
    # As pairs, because a dict would hide the first of two members with one name.
    value = json.loads(text, parse_int=str, object_pairs_hook=list)
    if _UNSTORABLE.search(json.dumps(value, ensure_ascii=False).replace("\\\\", "")):
        raise ValueError(r"it has \u0000, or a character that is not valid Unicode")


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}; write null or a string")
