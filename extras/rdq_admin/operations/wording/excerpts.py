"""Keeps different errors apart in a list that shows only the beginning of each."""

import re
from collections.abc import Iterable, Sequence
from itertools import pairwise, takewhile
from typing import Final

# Messages that differ only in ids or amounts are one error. A status has only three digits.
_DATA: Final = re.compile(r"\b(?=\w*\d)\w{4,}")
_LAST_WORD: Final = re.compile(r"\w{1,10}$")
# So many characters of a difference should be seen.
_MARGIN: Final = 12
_MOST_COMPARED: Final = 4096
# SQL's lists of causes and tasks return so many characters of a message.
_LISTED_LENGTH: Final = 200


def with_ellipsis(message: str | None, example: str | None = None) -> str | None:
    """Mark a message that has the length at which SQL cuts it, or a template whose example has."""
    return f"{message}…" if message and len(example or message) == _LISTED_LENGTH else message


def excerpts(texts: Iterable[str | None], room: int) -> list[str]:
    """Return the texts, so changed that different errors differ within `room` characters.

    A text that begins like another loses the middle of what they share, and its ids become #.
    """
    given = [text or "" for text in texts]
    masked = [_DATA.sub("#", text[:_MOST_COMPARED]) for text in given]
    shared = dict.fromkeys(masked, 0)
    for pair in pairwise(sorted(shared)):
        for text in pair:
            shared[text] = max(shared[text], common_length(*pair))
    seen = max(room - _MARGIN, 1)
    alike: dict[str, set[str]] = {}
    for text, error in zip(given, masked, strict=True):
        alike.setdefault(text[:seen], set()).add(error)
    return [
        _from_difference(error, shared[error], room // 3)
        if len(text) > room and len(alike[text[:seen]]) > 1
        else text
        for text, error in zip(given, masked, strict=True)
    ]


def _from_difference(text: str, shared: int, head: int) -> str:
    start = len(_LAST_WORD.sub("", text[:shared]))
    return f"{text[:head]}…{text[start:]}" if start > head else text


def common_length(one: Sequence[str], other: Sequence[str]) -> int:
    """Return the length of the beginning that two texts, or two lists of texts, share."""
    return sum(takewhile(bool, map(str.__eq__, one, other, strict=False)))
