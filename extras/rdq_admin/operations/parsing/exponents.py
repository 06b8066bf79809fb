"""Limits the exponents in JSON that becomes ``jsonb``.

PostgreSQL writes ``1e131071`` with all its digits, so a few kilobytes can take a gigabyte there,
before rdq's own limits see them.
"""

import json
import re
from typing import Any, Final

MOST_DIGITS: Final = 1_000_000
TOO_LARGE: Final = f"numbers whose exponents add up to more than {MOST_DIGITS}"

_EXPONENT: Final = re.compile(rb"[eE][+-]?0*(\d{1,8})")


def added_up(without_strings: bytes) -> int:
    """Return about how many digits the exponents add."""
    return sum(map(int, _EXPONENT.findall(without_strings)))


def measured(text: str) -> tuple[Any, int]:
    """Parse JSON without its numbers, and return it with the sum of its exponents."""
    numbers: list[str] = []
    value = json.loads(text, parse_int=str, parse_float=numbers.append)
    return value, added_up(" ".join(numbers).encode())
