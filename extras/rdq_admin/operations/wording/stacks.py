"""Stacks as people read them: those of Python, Node.js, Java and Go."""

import re
from collections.abc import Iterator
from itertools import groupby, islice
from typing import Final, Literal, NamedTuple

# A redacted stack has only frames: no heading, no name of a Go function, and no last line break.
_RUNNER: Final = re.compile(
    r'(?:^|(?<=last\):\n))(?:([ |]+)File ".*[/\\]rdq_(?:runner|admin)[/\\].*\n?(?:\1  .*\n?)*)+'
)
# A frame with the lines that belong to it, or any other line. The group says where the frame is.
_PIECE: Final = re.compile(
    r'((?P<margin>[ |]*)File ".*)\n?(?:(?P=margin)  .*\n?)*'  # Python
    r"|([ \t]+at .*)\n?"  # Node.js and Java
    r"|(?:\S.*\n)?(\t.*\.(?:go|s):\d+.*)\n?"  # Go
    r"|.*\n|.+"
)
_FRAME: Final = re.compile(r'[ |]*File "[^"]*|\tat [^(]*|  +at .*|\t/.*\.go:.*')
_LIBRARY: Final = re.compile(
    r'-packages.|/lib(64)?/python|Python\d*.Lib.|File "<|rdq_runner'
    r"|node_modules|node:|<anonymous>\)|\(index |Object\.<anonymous>"
    r"|/pkg/mod/|/go/src/runtime/|\$\$|\$Proxy"
    r"|^\tat (\S*/)?("
    r"java|javax|jakarta|jdk|sun|kotlinx?|scala|okhttp3|okio|retrofit2|feign|reactor|redis|software"
    r"|oracle|(com|org|io)\.(sun|google|fasterxml|zaxxer|mysql|mongodb|amazonaws|apache"
    r"|springframework|hibernate|postgresql|eclipse|h2|netty|grpc))\."
)
_MOST_PARTS: Final = 200

Kind = Literal["application", "library", "text"]


class Part(NamedTuple):
    """Frames of one kind that follow each other, or the lines between frames."""

    kind: Kind
    text: str
    frames: int


def is_application(line: str) -> bool:
    """Whether a line of a stack opens a frame of the application.

    ``rdq._frames`` decides the same for fingerprints, but returns the frames rewritten and without
    their places. Marking only colours a text, so it stays here; a test holds the two together.
    """
    frame = _FRAME.match(line[:1000])
    return bool(frame and not _LIBRARY.search(frame[0]))


def without_runner(stack: str) -> str:
    """Drop the frames that only lead from rdq's runner to the handler."""
    return _RUNNER.sub("", stack)


def parts(stack: str) -> Iterator[Part]:
    """Split a stack, without the runner's frames, where its kind of lines changes."""
    stack, end = without_runner(stack), 0
    for kind, group in islice(groupby(_PIECE.finditer(stack), _kind), _MOST_PARTS):
        pieces = [*group]
        end = pieces[-1].end()
        yield Part(kind, stack[pieces[0].start() : end], 0 if kind == "text" else len(pieces))
    if stack[end:]:
        yield Part("text", stack[end:], 0)


def _kind(piece: re.Match[str]) -> Kind:
    if not (place := piece[1] or piece[3] or piece[4]):
        return "text"
    return "application" if is_application(place) else "library"
