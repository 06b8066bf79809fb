"""Reads the files that people save: as UTF-8, as UTF-16 with a byte order mark, or not at all."""

import gzip
import io
import itertools
import os
import re
import zlib
from collections.abc import Iterator
from typing import IO, Any, Final

import webencodings

_GZIP: Final = b"\x1f\x8b"
_MARK_BYTES: Final = 3
_UNDECODED: Final = re.compile("[\ud800-\udfff]")


def read(file: IO[bytes], most_bytes: int) -> bytes:
    """Return the content of a file or a pipe. A file that is too large is not read.

    :raises ValueError: if it has more than `most_bytes`.
    """
    size = 0
    if file.seekable():
        start = file.tell()
        size = file.seek(0, os.SEEK_END) - start
        file.seek(start)
    if size > most_bytes or len(content := file.read(most_bytes + 1)) > most_bytes:
        raise ValueError(f"it is larger than {most_bytes / 2**20:g} MiB")
    return content


def decoded(content: bytes) -> str:
    """Return the text of a file, without its byte order mark.

    :raises ValueError: with the cause and the line, but with nothing of the content.
    """
    try:
        text: str = webencodings.decode(content, "utf-8", "strict")[0]
    except UnicodeDecodeError as error:
        raise _no_text(error.object.count(b"\n", 0, error.start) + 1) from None
    # Without a mark, ASCII in UTF-16 is valid UTF-8 that has a zero beside each character.
    if text[:4].count("\0") > 1:
        raise _no_text(1)
    return text.removeprefix("\ufeff")  # a conversion may keep the old mark behind its own


def lines(file: IO[bytes], most_characters: int) -> Iterator[tuple[int, str]]:
    """Yield the lines that are not blank, with their numbers, from a file of any size.

    It is decoded as by `decoded`, and may be gzipped. Each line ends in a newline, except that
    the last may not.

    :raises ValueError: with the cause and the line, but with nothing of the content.
    """
    number = 1
    stream: Any = file
    try:
        stream = io.BufferedReader(stream)
        if stream.peek(_MARK_BYTES).startswith(_GZIP):
            stream = gzip.GzipFile(fileobj=stream)
        _, encoding = webencodings.decode(stream.peek(_MARK_BYTES), "utf-8")
        # The decoder reads ahead, so its own error would come lines too early.
        text = io.TextIOWrapper(stream, encoding.name, "surrogateescape")
        for number in itertools.count(1):
            if not (line := text.readline(most_characters + 1)):
                return
            if len(line) > most_characters:
                raise ValueError(f"line {number} has more than {most_characters:,} characters")
            if "\0" in line or (not line.isascii() and _UNDECODED.search(line)):
                raise _no_text(number)
            # Files that were joined have a byte order mark in the middle.
            if (line := line.removeprefix("\ufeff")).strip():
                yield number, line
    except EOFError, zlib.error, gzip.BadGzipFile, UnicodeDecodeError:
        raise ValueError(f"it is damaged or cut off, at line {number} or later") from None


def _no_text(line: int) -> ValueError:
    return ValueError(
        f"line {line} is not UTF-8 text, but perhaps Windows-1252, UTF-16 without a byte order"
        " mark, a workbook or an archive; unpack it, or save it as UTF-8"
    )
