"""Refuses JSON that would harm PostgreSQL as ``jsonb``, where rdq's own limits come too late.

PostgreSQL needs some hundred bytes for each value that it parses, writes ``1e131071`` with all its
digits, and logs the text before a NUL. A payload is bytes, so none of this applies to it.
"""

from collections.abc import Iterable
from typing import Final, NoReturn

from psycopg.types.json import Jsonb

from rdq_admin.operations.parsing import exponents
from rdq_server.core import exact_json, large_json
from rdq_server.core.errors import Invalid

MOST_VALUES: Final = 100_000
# What a body may have beside them: a thousand reports, and as many queues.
_MOST_OTHER_VALUES: Final = 10_000
_TOO_MANY: Final = f"more than {MOST_VALUES} commas and opening brackets"


async def check_body(text: bytes, payload: bytes) -> None:
    """Raise `Invalid` for a body with too many values beside its payload, before they are built."""
    if await large_json.has_more_values(text, MOST_VALUES + _MOST_OTHER_VALUES, besides=payload):
        _refuse(_TOO_MANY)


def check_count(values: int) -> None:
    """Do the same for a request that is not JSON, and has about so many values."""
    if values > MOST_VALUES:
        _refuse(f"more than {MOST_VALUES} values")


def check(arguments: Iterable[object]) -> None:
    """Raise `Invalid` unless all the JSON in the arguments of a statement is harmless."""
    values = digits = 0
    for array in arguments:
        for each in array if isinstance(array, list) else [array]:
            if not isinstance(each, Jsonb) or each.obj is None:
                continue
            text = large_json.without_escapes(exact_json.encode(each.obj))
            if b"\\u0000" in text:
                _refuse("a NUL character")
            # A member has at most four of them, so what is left unsplit is beyond the limit anyway.
            without_strings = b"".join(text.split(b'"', 4 * MOST_VALUES)[::2])
            if (values := values + large_json.values(without_strings)) > MOST_VALUES:
                _refuse(_TOO_MANY)
            if b"e" in without_strings.lower():
                digits += exponents.added_up(without_strings)
            if digits > exponents.MOST_DIGITS:
                _refuse(exponents.TOO_LARGE)


def _refuse(what: str) -> NoReturn:
    detail = f"the headers, errors, lists or patch of this request contain {what}"
    hint = "Leave that out, or send a smaller batch. Only a payload may be any JSON."
    raise Invalid(detail, hint, code="RD002")
