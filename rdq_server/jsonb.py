"""Refuses JSON that would harm PostgreSQL as ``jsonb``, where rdq's own limits come too late.

PostgreSQL needs some hundred bytes for each value that it parses, writes ``1e131071`` with all its
digits, and logs the text before a NUL. A payload is bytes, so none of this applies to it.
"""

import re
from collections.abc import Iterable
from typing import Final, NoReturn

from psycopg.types.json import Jsonb

from rdq_server import exact_json
from rdq_server.problems import Problem

MOST_VALUES: Final = 100_000
MOST_DIGITS: Final = 1_000_000
_EXPONENT: Final = re.compile(rb"[eE][+-]?0*(\d{1,8})")


def check(arguments: Iterable[object]) -> None:
    """Raise a 400 unless the JSON in the arguments of a statement is harmless, taken together."""
    arrays = (each if isinstance(each, list) else [each] for each in arguments)
    documents = [each.obj for array in arrays for each in array if isinstance(each, Jsonb)]
    if not documents:
        return
    # Without these two escapes, every quotation mark begins or ends a string.
    text = exact_json.encode(documents).replace(b"\\\\", b"").replace(b'\\"', b"")
    if b"\\u0000" in text:
        _refuse("a NUL character")
    # A member has at most four of them, so what is left unsplit is beyond the limit anyway.
    without_strings = b"".join(text.split(b'"', 4 * MOST_VALUES)[::2])
    if sum(map(without_strings.count, b",[{")) > MOST_VALUES:
        _refuse(f"more than {MOST_VALUES} commas and opening brackets")
    if sum(map(int, _EXPONENT.findall(without_strings))) > MOST_DIGITS:
        _refuse(f"numbers whose exponents add up to more than {MOST_DIGITS}")


def _refuse(what: str) -> NoReturn:
    detail = f"the headers, errors or patch of this request contain {what}"
    hint = "Leave that out, or send a smaller batch. Only a payload may be any JSON."
    raise Problem(400, detail, hint, code="RD002")
