"""Tables for people: fitted to the width of a terminal, or aligned plain text in a pipe.

Most of rich is imported only when a table is printed, so that JSON output starts faster.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Final

from rich.cells import cell_len

from rdq_runner.cli.output.json_text import json_text
from rdq_runner.cli.output.times import absolute, length, relative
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
    "PAUSED": "yellow",
    "CANCELLED": "yellow",
    "AMBIGUOUS": "yellow",
    "HALTED": "bold red",
    "OPEN": "red",
    "PROBING": "yellow",
    "RAMPING": "yellow",
    "DEAD": "red",
    "FAILED": "red",
    "PERMANENT": "red",
    "LEASE_EXPIRED": "magenta",
}

# A longer text is cut in a table.
CELL_CHARACTERS: Final = 200
# Only free text shrinks to fit the screen. Other columns are shown whole or left out, because half
# a number reads as a wrong number.
_FREE_TEXT: Final = frozenset({"message", "sample_message", "reason", "state_reason"})
_FREE_TEXT_WIDTH: Final = 14
# People copy these, so they are never cut.
_KEYS: Final = frozenset({"task_id", "redrive_id", "sample_task_id"})
_NAME_WIDTH: Final = 40
# Only those who use lanes need these, so a table has them only if some row has a value.
_OPTIONAL: Final = frozenset({"lane", "held_up_by", "blocked_until", "breaker"})
_PERCENTAGES: Final = frozenset({"share", "halt_at"})
# The time axis of a timeline is easier to read in absolute times.
_ABSOLUTE_TIMES: Final = frozenset({"bucket_at"})
# Between two columns; the edges of a table take as much.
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
    from rich import box
    from rich.console import Group
    from rich.table import Table
    from rich.text import Text

    texts = _texts(rows, columns, now)
    widths = _fitting({name: _width(name, texts[name]) for name in columns}, screen_width)
    shown = list(widths)
    table = Table(box=box.SIMPLE_HEAD, pad_edge=False, padding=(0, 1, 0, 0), header_style="bold")
    for name, width in widths.items():
        right = _is_number(name, rows)
        table.add_column(name, justify="right" if right else "left", no_wrap=True, width=width)
    for place in range(len(rows)):
        cells = (texts[name][place + 1] for name in shown)
        table.add_row(*(Text(cell, STYLES.get(cell, "")) for cell in cells))
    left_out = [name for name in columns if name not in shown]
    if not left_out:
        return table
    return Group(table, Text(f"use --wide to also see {', '.join(left_out)}", "dim"))


def record(row: Row, now: datetime) -> "Text":
    """Return one row with a line for each column; a text of several lines keeps them."""
    from rich.text import Text

    width = max(map(len, row)) + _GAP
    lines = []
    for name, value in row.items():
        text = cell_text(name, value, now, whole=True)
        shown = text.replace("\n", "\n" + " " * width)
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
    return _cut(visible(str(value), keep="\n" if whole else ""), whole)


def _cut(text: str, whole: bool) -> str:
    if whole or len(text) <= CELL_CHARACTERS:
        return text
    return f"{text[: CELL_CHARACTERS - 1]}…"


def _texts(rows: Sequence[Row], columns: Sequence[str], now: datetime) -> dict[str, list[str]]:
    """Return the texts of each column, its name first."""
    return {name: [name, *(cell_text(name, row[name], now) for row in rows)] for name in columns}


def _fitting(wanted: Mapping[str, int], screen_width: int) -> dict[str, int]:
    """Choose the columns that fit, and their widths; free text gets the room that is left.

    :param wanted: the full width of each column.
    """
    least = {
        name: min(width, _FREE_TEXT_WIDTH) for name, width in wanted.items() if name in _FREE_TEXT
    }
    left = screen_width - sum(width + _GAP for width in least.values())
    widths: dict[str, int] = {}
    full = False
    for name, width in wanted.items():
        # The first column is always shown.
        full = full or (name not in least and left < width + _GAP and bool(widths))
        if name in least:
            widths[name] = least[name]
        elif not full:
            widths[name] = width
            left -= width + _GAP
    for name in least:
        more = min(max(left, 0), wanted[name] - widths[name])
        widths[name] += more
        left -= more
    return widths


def _width(name: str, texts: Sequence[str]) -> int:
    width = max(map(cell_len, texts))
    return width if name in _FREE_TEXT or name in _KEYS else min(width, _NAME_WIDTH)


def _padded(name: str, texts: Sequence[str], rows: Sequence[Row]) -> Iterator[str]:
    width = max(map(cell_len, texts))
    right = _is_number(name, rows)
    for text in texts:
        space = " " * (width - cell_len(text))
        yield space + text if right else text + space


def _is_number(name: str, rows: Sequence[Row]) -> bool:
    given = [row[name] for row in rows if row[name] is not None]
    return bool(given) and isinstance(given[0], int | float) and not isinstance(given[0], bool)
