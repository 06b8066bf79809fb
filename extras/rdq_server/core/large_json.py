"""Measures JSON without building its values, a piece at a time, and lets other requests run.

Building the values of a few megabytes takes seconds. A thread would not help, because the parser
holds the GIL. Skipping over them, as msgspec does for a `Raw`, is a hundred times faster.
"""

import asyncio
from collections.abc import AsyncIterator
from itertools import accumulate
from typing import Final

import msgspec

PIECE_BYTES: Final = 64 * 1024
# Less than this is not worth a turn of the event loop.
_SMALL_BYTES: Final = 4096
_STEPS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")  # as signed bytes
_NO_BRACKETS: Final = bytes(set(range(256)) - set(b"[{]}"))
_SPACES: Final = bytes.maketrans(b"[{]}:,", b" " * 6)


async def has_more_values(text: bytes, most: int, besides: bytes = b"") -> bool:
    """Tell whether JSON has more than `most` commas and opening brackets, `besides` a part's."""
    if len(text) - len(besides) <= most:
        return False
    most += sum([values(piece) async for piece in _without_strings(besides)])
    async for piece in _without_strings(text):
        if (most := most - values(piece)) < 0:
            return True
    return False


def values(without_strings: bytes) -> int:
    """Count the commas and opening brackets, which is about the number of values."""
    return sum(map(without_strings.count, b",[{"))


async def is_readable(text: bytes, most_levels: int) -> bool:
    """Tell whether a text is JSON that is not nested too deeply, and has no huge numbers."""
    level = 0
    try:
        msgspec.json.decode(text.decode(), type=msgspec.Raw)
        async for piece in _without_strings(text):
            steps = memoryview(piece.translate(_STEPS, _NO_BRACKETS)).cast("b")
            levels = [*accumulate(steps, initial=level)]
            if max(levels) > most_levels:
                return False
            level = levels[-1]
            msgspec.json.decode(b"[%b]" % b",".join(piece.translate(_SPACES).split()))
    except ValueError, msgspec.DecodeError, RecursionError:
        return False
    return True


async def give_way(size: int) -> None:
    """Let other requests run after work on so many bytes, unless they are few."""
    if size > _SMALL_BYTES:
        await asyncio.sleep(0)


async def _without_strings(text: bytes) -> AsyncIterator[bytes]:
    start, in_string = 0, False
    while start < len(text):
        # A piece ends with a comma, which cuts neither an escape nor a number in two.
        end = text.find(b",", start + PIECE_BYTES) + 1 or len(text)
        await give_way(end - start)
        parts = without_escapes(text[start:end]).split(b'"')
        yield b"".join(parts[in_string::2])
        start, in_string = end, in_string ^ (len(parts) % 2 == 0)


def without_escapes(text: bytes) -> bytes:
    """Remove two escapes, so that each quotation mark begins or ends a string."""
    return text.replace(b"\\\\", b"").replace(b'\\"', b"") if b"\\" in text else text
