"""Reads the files that people save, on any system: as they are meant, or not at all."""

import codecs
import gzip
import io
import itertools
import os
import re
import zlib
from collections.abc import Iterator
from typing import IO, Any, Final

# UTF-32 comes first, because one of its marks begins with one of UTF-16.
_MARKS: Final = {
    codecs.BOM_UTF32_LE: "UTF-32",
    codecs.BOM_UTF32_BE: "UTF-32",
    codecs.BOM_UTF16_LE: "UTF-16",
    codecs.BOM_UTF16_BE: "UTF-16",
}
_GZIP: Final = b"\x1f\x8b"
_PACKED: Final = {b"PK\3\4": "zip", b"\x28\xb5\x2f\xfd": "zstd", b"\xfd7zX": "xz", b"BZh": "bzip2"}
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


def is_binary(content: bytes) -> bool:
    """Whether a file is no text in any encoding that people save in."""
    return b"\0" in content and not (content.startswith((*_MARKS,)) or _looks_wide(content))


def decoded(content: bytes) -> str:
    """Return the text of a file: UTF-8, or what its byte order mark says, without that mark.

    Other encodings cannot be told apart, so they are not guessed.

    :raises ValueError: with the cause and the line, but with nothing of the content.
    """
    encoding = _encoding(content)
    try:
        return content.decode(encoding).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        raise _undecodable(content.count(b"\n", 0, error.start) + 1, encoding) from None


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
        if stream.peek(4).startswith(_GZIP):
            stream = gzip.GzipFile(fileobj=stream)
        head = stream.peek(4)
        if packer := next((name for mark, name in _PACKED.items() if head.startswith(mark)), None):
            raise ValueError(f"it is packed with {packer}; unpack it first")
        encoding = _encoding(head)
        # The decoder reads ahead, so its own error would come lines too early.
        errors = "surrogateescape" if encoding == "UTF-8" else "surrogatepass"
        text = io.TextIOWrapper(stream, encoding, errors)
        for number in itertools.count(1):
            if not (line := text.readline(most_characters + 1)):
                return
            if len(line) > most_characters:
                raise ValueError(f"line {number} has more than {most_characters:,} characters")
            if not line.isascii() and _UNDECODED.search(line):
                raise _undecodable(number, encoding)
            # Files that were joined have a byte order mark in the middle.
            if (line := line.removeprefix("\ufeff")).strip():
                yield number, line
    except EOFError, zlib.error, gzip.BadGzipFile, UnicodeDecodeError:
        raise ValueError(f"it is damaged or cut off, at line {number} or later") from None


def _encoding(head: bytes) -> str:
    encoding = next((name for mark, name in _MARKS.items() if head.startswith(mark)), "UTF-8")
    if encoding == "UTF-8" and _looks_wide(head):
        raise ValueError("it is binary, or UTF-16 without a byte order mark; save it as UTF-8")
    return encoding


def _undecodable(line: int, encoding: str) -> ValueError:
    guess = ", but perhaps Windows-1252 or Latin-1" if encoding == "UTF-8" else ""
    return ValueError(f"line {line} is not {encoding}{guess}; save it as UTF-8")


def _looks_wide(content: bytes) -> bool:
    """Whether it begins as ASCII does in UTF-16 or UTF-32: every other byte is zero."""
    return b"\0\0" in (content[:4:2], content[1:4:2])
