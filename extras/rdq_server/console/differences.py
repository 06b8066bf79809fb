"""Puts two texts side by side, and finds what differs: in lines, and within a line."""

import re
from collections.abc import Iterator
from difflib import SequenceMatcher
from itertools import zip_longest
from typing import Final, NamedTuple

from rdq_admin.operations.wording.excerpts import common_length

# difflib can take cubic time. A longer stretch of changes is compared line by line.
MOST_ALIGNED_LINES: Final = 200
_WORD: Final = re.compile(r"\w+|\W")


class Line(NamedTuple):
    """A line, in which `marked` differs from the line beside it."""

    head: str
    marked: str = ""
    tail: str = ""


class Pair(NamedTuple):
    """A row of a comparison: two lines, one line, or how many equal lines are left out."""

    old: Line | None = None
    new: Line | None = None
    skipped: int = 0


def side_by_side(old: str, new: str, context: int) -> Iterator[Pair]:
    """Compare two texts, and keep `context` equal lines on both sides of each difference."""
    for before, after in _stretches(old.split("\n"), new.split("\n")):
        if before != after:
            yield from (_pair(*lines) for lines in zip_longest(before, after))
            continue
        pairs = [Pair(Line(line), Line(line)) for line in before]
        if len(pairs) > 2 * context + 1:
            pairs[context:-context] = [Pair(skipped=len(pairs) - 2 * context)]
        yield from pairs


def _stretches(old: list[str], new: list[str]) -> Iterator[tuple[list[str], list[str]]]:
    head, old, new, tail = _without_common_ends(old, new)
    yield head, head
    if max(len(old), len(new)) > MOST_ALIGNED_LINES:
        yield old, new
    else:
        for _, old_from, old_to, new_from, new_to in SequenceMatcher(None, old, new).get_opcodes():
            yield old[old_from:old_to], new[new_from:new_to]
    yield tail, tail


def _pair(old: str | None, new: str | None) -> Pair:
    if old is None or new is None:
        return Pair(None if old is None else Line(old), None if new is None else Line(new))
    parts = _without_common_ends(_WORD.findall(old), _WORD.findall(new))
    head, removed, added, tail = map("".join, parts)
    return Pair(Line(head, removed, tail), Line(head, added, tail))


def _without_common_ends(old: list[str], new: list[str]) -> tuple[list[str], ...]:
    head = common_length(old, new)
    tail = common_length(old[head:][::-1], new[head:][::-1])
    old_end, new_end = len(old) - tail, len(new) - tail
    return old[:head], old[head:old_end], new[head:new_end], old[old_end:]
