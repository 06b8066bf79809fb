"""Tables for people: fitted to the width of a terminal, or aligned plain text in a pipe.

Most of rich is imported only when a table is printed, so that JSON output starts faster.
"""

import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from rich.cells import cell_len, set_cell_size

from rdq_admin.cli.output.json_text import json_text
from rdq_admin.cli.output.times import absolute, length, relative
from rdq_admin.operations.wording.excerpts import excerpts
from rdq_runner.text.terminal import visible

if TYPE_CHECKING:
    from rich.console import Console, RenderableType
    from rich.text import Text

Row = Mapping[str, Any]

STYLES: Final = {
    "RUNNING": "green",
    "DONE": "green",
    "SUCCEEDED": "green",
    "IN_FLIGHT": "cyan",
    "SENT": "cyan",
    "SNOOZED": "cyan",
    "PAUSED": "yellow",
    "CANCELLED": "yellow",
    "AMBIGUOUS": "yellow",
    "HALTED": "bold red",
    "OPEN": "red",
    "failing": "red",
    "PROBING": "yellow",
    "RAMPING": "yellow",
    "SENDING": "green",
    "STOPPED": "yellow",
    "OVER": "green",
    "ONGOING": "red",
    "FIX_FAILED": "bold red",
    "DEAD": "red",
    "FAILED": "red",
    "PERMANENT": "red",
    "LEASE_EXPIRED": "magenta",
}

# A longer text is cut in a table.
CELL_CHARACTERS: Final = 200
_MESSAGES: Final = frozenset({"message", "sample_message", "last_message", "answer"})
# Only free text, a table's last column, shrinks to fit the screen. Other columns are shown whole or
# left out, because half a number reads as a wrong number.
_FREE_TEXT: Final = _MESSAGES | {"reason", "state_reason", "note", "cause", "summary", "excerpt"}
# SQL bounds a summary, whose end may name the latest error.
_NEVER_CUT: Final = "summary"
_FREE_TEXT_WIDTH: Final = 30
_ERROR_TYPES: Final = frozenset({"error_type", "error_types", "last_error_type"})
# What says why is never left out. On a narrow screen, it gets a second line in each row.
_WHY: Final = _FREE_TEXT | _ERROR_TYPES | {"dead_reason", "dead_reasons"}
_NAME_WIDTH: Final = 40
# These are often empty, so a table has them only if some row has a value.
_OPTIONAL: Final = frozenset(
    {"lane", "held_up_by", "blocked_until", "task_id", "last_error_type", "last_message"}
    | {"presumed", "verb"}
)
_PERCENTAGES: Final = frozenset({"share"})
# The time axis of a timeline is easier to read in absolute times.
_ABSOLUTE_TIMES: Final = frozenset({"bucket_at"})
# Keys for which people read another name, so that one thing has one name in all tables.
_HEADINGS: Final = {"redrive_id": "run_id"}
# Between two columns.
_GAP: Final = 2


def console(*, err: bool = False) -> "Console":
    """Return stdout or stderr as rich sees it, without markup in what is printed."""
    from rich.console import Console

    return Console(stderr=err, highlight=False, markup=False, emoji=False)


def is_screen(console: "Console") -> bool:
    """Whether the output is a terminal that can move its cursor.

    The file is asked too, because FORCE_COLOR makes rich treat any file as a terminal.
    """
    return console.is_terminal and console.file.isatty()


def present(rows: Sequence[Row], columns: Sequence[str]) -> list[str]:
    """Return the columns that the rows have, without optional ones that are empty."""
    return [
        name
        for name in columns
        if any(row.get(name) if name in _OPTIONAL else name in row for row in rows)
    ]


def plain_table(rows: Sequence[Row], columns: Sequence[str], now: datetime) -> str:
    """Return aligned lines with a header, for a pipe.

    :param rows: at least one.
    """
    texts = _texts(rows, columns, now)
    lines = zip(*(_padded(name, texts[name], rows) for name in columns), strict=True)
    return "\n".join((" " * _GAP).join(line).rstrip() for line in lines)


def screen_table(
    rows: Sequence[Row], columns: Sequence[str], now: datetime, screen_width: int
) -> "RenderableType":
    """Return a table for a terminal; columns that do not fit are left out and named below it.

    :param screen_width: in characters.
    """
    from rich.console import Group
    from rich.constrain import Constrain
    from rich.rule import Rule
    from rich.text import Text

    texts = {name: _fitted(name, column) for name, column in _texts(rows, columns, now).items()}
    layout = _layout(texts, screen_width)
    for *before, last in layout:
        if last in _MESSAGES:
            indent = sum(max(map(cell_len, texts[name])) + _GAP for name in before)
            # It gets two lines, but the first ends between words.
            texts[last] = _column(last, rows, now, (screen_width - indent) * 3 // 2)
    padded = {name: [*_padded(name, column, rows)] for name, column in texts.items()}

    def lines(place: int, style: str = "") -> Iterator[Text]:
        for number, names in enumerate(layout):
            if not number or any(texts[name][place] != "-" for name in names):
                cells = [padded[name][place] for name in names]
                cells = ["", *cells] if number else cells
                yield from _lines(cells, style, screen_width, whole=names[-1] == _NEVER_CUT)

    header = [*lines(0, "bold")]
    body = [line for place in range(len(rows)) for line in lines(place + 1)]
    rule = Constrain(Rule(style="none"), max(line.cell_len for line in header + body))
    if left_out := [name for name in columns if not any(name in names for names in layout)]:
        body.append(Text(f"use --wide to also see {', '.join(map(_heading, left_out))}", "dim"))
    return Group(*header, rule, *body)


def record(row: Row, now: datetime, screen_width: int | None = None) -> "Text":
    """Return one row with a line for each column; a text of several lines keeps them.

    :param screen_width: of a terminal, in which free text is broken between words.
    """
    from rich.text import Text

    row = {_heading(name): value for name, value in row.items()}
    width = max(map(len, row)) + _GAP
    lines = []
    for name, value in row.items():
        text = cell_text(name, value, now, whole=True)
        parts = text.split("\n")
        if screen_width and name in _FREE_TEXT:
            parts = [line for part in parts for line in broken(part, screen_width - width)]
        shown = ("\n" + " " * width).join(parts)
        lines.append(Text.assemble((f"{name:<{width}}", "bold"), (shown, STYLES.get(text, ""))))
    return Text("\n").join(lines)


def cell_text(name: str, value: Any, now: datetime, *, whole: bool = False) -> str:
    """Return a value as people read it.

    :param name: the column, which decides how numbers and times are written.
    :param whole: keep long texts and their line breaks, and add the absolute time.
    """
    match value:
        case None | "":
            return "-"
        case dict() | list() if not value:
            return "-"
        case dict() if name == "held_up_by":
            return ", ".join(f"{cause} ({tasks})" for cause, tasks in value.items())
        case bool():
            return "yes" if value else "no"
        case datetime() if name in _ABSOLUTE_TIMES:
            return absolute(value)
        case datetime():
            ago = relative(value, now)
            return f"{absolute(value)} ({ago})" if whole else ago
        case timedelta():
            return length(value)
        case float() if name in _PERCENTAGES:
            return f"{value:.1%}"
        case float():
            return f"{value:.6g}"
        case list() if not any(isinstance(item, dict | list) for item in value):
            return ", ".join(cell_text(name, item, now, whole=whole) for item in value)
        case dict() | list() | bytes():
            return _cut(json_text(value), whole)
        case str() if name in _FREE_TEXT and not whole:
            value = re.sub(r"[ \t\r\n]+", " ", value).strip(" ")
    return _cut(visible(str(value), keep="\n" if whole else ""), whole or name == _NEVER_CUT)


def _cut(text: str, whole: bool) -> str:
    if whole or len(text) <= CELL_CHARACTERS:
        return text
    return f"{text[: CELL_CHARACTERS - 1]}…"


def _texts(rows: Sequence[Row], columns: Sequence[str], now: datetime) -> dict[str, list[str]]:
    """Return the texts of each column, its heading first."""
    return {name: _column(name, rows, now) for name in columns}


def _column(
    name: str, rows: Sequence[Row], now: datetime, room: int = CELL_CHARACTERS
) -> list[str]:
    """Return the texts of a column, of which at least `room` characters will be seen."""
    values = [row[name] for row in rows]
    if name in _MESSAGES:
        values = [*excerpts(values, min(room, CELL_CHARACTERS))]
    return [_heading(name), *(cell_text(name, value, now) for value in values)]


def _heading(name: str) -> str:
    return _HEADINGS.get(name, name)


def _layout(texts: Mapping[str, Sequence[str]], screen_width: int) -> list[list[str]]:
    """Choose the columns for each line of a row. The lines after the first are indented."""

    def width(name: str) -> int:
        longest = max(map(cell_len, texts[name]))
        return min(longest, _FREE_TEXT_WIDTH) if name in _FREE_TEXT else longest

    def fit(names: list[str], indent: int = 0) -> bool:
        return indent + sum(width(name) + _GAP for name in names) - _GAP <= screen_width

    key, *others = texts
    others.sort(key=lambda name: name in _FREE_TEXT)
    if fit([key, *others]):
        return [[key, *others]]
    first = [key]
    further: list[list[str]] = []
    for name in others:
        if name not in _WHY:
            if fit([*first, name]):
                first.append(name)
        elif further and fit([*further[-1], name], _GAP):
            further[-1].append(name)
        else:
            further.append([name])
    return [first, *further]


def _fitted(name: str, texts: Sequence[str]) -> list[str]:
    """Cut very long names, so that they leave room for other columns."""

    def fitted(text: str) -> str:
        if name in _FREE_TEXT or cell_len(text) <= _NAME_WIDTH:
            return text
        if name == "error_types" and ", " in text:
            first, *others = text.split(", ")
            return f"{fitted(first)} and {len(others)} more"
        if name in _ERROR_TYPES:
            # The middle of its package says least.
            return f"{set_cell_size(text, 9)}…{set_cell_size(text[::-1], _NAME_WIDTH - 10)[::-1]}"
        return f"{set_cell_size(text, _NAME_WIDTH - 1)}…"

    return [*map(fitted, texts)]


def _lines(cells: Sequence[str], style: str, screen_width: int, *, whole: bool) -> Iterator["Text"]:
    """Yield a line of cells. If the last one is too long, it goes on in its own column.

    :param whole: go on for as many lines as it takes, and not only for one.
    """
    from rich.text import Text

    *before, last = cells
    indent = sum(cell_len(cell) + _GAP for cell in before)
    last = last.rstrip()
    start = broken(last, screen_width - indent)[0] if before else last
    lines = [[*before, start]]
    if rest := last.removeprefix(start).lstrip():
        more = textwrap.wrap(rest, max(screen_width - indent, 1)) if whole else [rest]
        lines += [[" " * indent + part] for part in more]
    for parts in lines:
        line = Text(" " * _GAP).join(
            Text(part, style or STYLES.get(part.strip(), "")) for part in parts
        )
        line.truncate(screen_width, overflow="ellipsis")
        yield line


def broken(text: str, width: int) -> list[str]:
    """Break a line between words. A word that is too long, such as a URL, stays whole."""
    return textwrap.wrap(text, max(width, 1), break_long_words=False, break_on_hyphens=False) or [
        ""
    ]


def _padded(name: str, texts: Sequence[str], rows: Sequence[Row]) -> Iterator[str]:
    width = max(map(cell_len, texts))
    right = _is_number(name, rows)
    for text in texts:
        space = " " * (width - cell_len(text))
        yield space + text if right else text + space


def _is_number(name: str, rows: Sequence[Row]) -> bool:
    given = [row[name] for row in rows if row[name] is not None]
    return bool(given) and isinstance(given[0], int | float) and not isinstance(given[0], bool)
