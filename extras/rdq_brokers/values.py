"""Tells whether the value of a letter contradicts that of a record.

A consumer's copy may lack parts of its record, add some, or spell them otherwise. If it says
something else, it may be another message, which the record must not replace. No content makes
this raise.
"""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Final

from rdq_brokers import formats
from rdq_brokers.letters import Message
from rdq_brokers.schemas import wire

_WORD: Final = re.compile(rb"[-.\w\x80-\xff]+")
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0e-\x1f]")
_NOT_ASCII: Final = bytes(range(0x80, 0x100))


def disagree(copy: Message, record: Message) -> bool:
    """Values in two formats, or of two schemas, cannot be compared, and so do not disagree."""
    ours, theirs = copy.body, record.body
    if not ours or not theirs or ours in (theirs, b"null"):
        return False
    if formats.is_mangled(ours):
        return not _is_within(ours.translate(None, _NOT_ASCII), theirs)
    (our_schema, ours), (their_schema, theirs) = _unframed(copy), _unframed(record)
    one, other = _document(ours), _document(theirs)
    if (our_schema or their_schema) and None in (one, other):
        return our_schema == their_schema
    if one is None and other is None:
        if _is_text(ours):
            return _is_text(theirs) and _texts_disagree(ours, theirs)
        return not _is_within(ours, theirs)
    if isinstance(one, dict) and isinstance(other, dict) and one.keys().isdisjoint(other):
        return _texts_disagree(ours, theirs)  # an envelope may quote the record
    try:
        return one is not None and other is not None and _differ(one, other)
    except RecursionError:
        return True


def _unframed(message: Message) -> tuple[object, bytes]:
    """Return what names the schema of a value, if it has one, and the value without that."""
    body = message.body or b""
    if frame := wire.frame_of(body, message.headers, wire.VALUE):
        return frame.schema, body[frame.size :]
    return dict(message.headers).get(wire.VALUE), body


def _differ(ours: object, theirs: object) -> bool:
    if ours == theirs:
        return False
    if ours is None or theirs is None:  # a class may read null as zero, or as empty
        return bool(ours or theirs)
    if isinstance(ours, dict) and isinstance(theirs, dict):
        return any(_differ(ours[name], theirs[name]) for name in ours.keys() & theirs.keys())
    if isinstance(ours, list) and isinstance(theirs, list):
        return len(ours) != len(theirs) or any(map(_differ, ours, theirs, strict=True))
    with suppress(ValueError, ArithmeticError):
        if isinstance(ours, str) and isinstance(theirs, str):
            return datetime.fromisoformat(ours) != datetime.fromisoformat(theirs)
        # A number may have gained or lost its quotes, or have been rounded to a double.
        exact = Decimal(str(theirs))
        return Decimal(str(ours)) not in (exact, Decimal(repr(float(exact))))
    return True


def _texts_disagree(ours: bytes, theirs: bytes) -> bool:
    fewer, more = sorted((_WORD.findall(ours), _WORD.findall(theirs)), key=len)
    return not _is_within(fewer, more)


def _is_within(part: Iterable[object], whole: Iterable[object]) -> bool:
    """Whether `part` is `whole` with some of its items left out."""
    rest = iter(whole)
    return all(item in rest for item in part)


def _document(body: bytes) -> object:
    """Return a JSON object or array, or else None."""
    if body.lstrip()[:1] in (b"{", b"["):
        with suppress(ValueError, ArithmeticError, RecursionError):
            return json.loads(body, parse_float=Decimal, parse_int=Decimal, parse_constant=str)
    return None


def _is_text(body: bytes) -> bool:
    try:
        body.decode()
    except UnicodeDecodeError:
        return False
    return not _CONTROL.search(body)
