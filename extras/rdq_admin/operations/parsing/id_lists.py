"""Reads the lists of task ids that people save or pipe: all of the ids, or none.

A list is JSON, records with a line for each field, or a table. Where a row could have several ids,
only the name ``task_id`` says which is meant. An error names the line, but repeats no cell.
"""

import csv
import json
import re
from collections.abc import Iterator, Sequence
from typing import IO, Any, Final
from uuid import UUID

from rdq_admin.operations.parsing import files, ids

_MOST_BYTES: Final = 100 * 1024 * 1024
_JSON: Final = re.compile(r'\s*(?:\[\s*[]["{]|\{\s*"[^"]*"\s*:)')
_NOT_SPACE: Final = re.compile(r"\S")
_PART_OF_ID: Final = re.compile("[0-9a-f]{8}-[0-9a-f]{4}|[0-9a-f]{20}", re.IGNORECASE)
# A line of psql's expanded display, or of --wide.
_FIELD: Final = re.compile(r"(?:\| )?(task_id|id)(?: *\| *| {2,}|$)(.*?)[ |]*")
# What psql, spreadsheets and rdq write around the rows.
_FRAME: Final = re.compile(
    r'[-+=:|,;"\s─-╿]*|\(\d+ \w+\)|sep=.|Time: \d.*|use --wide .*|[-+─-╿]*\[ RECORD \d+ \].*'
)
_ADVICE: Final = "give one id a line, or a heading with a column task_id"
_GAP: Final = "  "
_CSV_DELIMITERS: Final = (",", ";", "\t")
_ANY_DELIMITER: Final = re.compile(r"[|\t;]|(?<=\S) {2,}(?=\S)")


def read_ids(file: IO[bytes]) -> list[UUID]:
    """Read the ids in their order, with repetitions.

    :raises ValueError: with the cause and the line.
    """
    # Files that were joined have a byte order mark in the middle.
    text = files.decoded(files.read(file, _MOST_BYTES)).replace("\ufeff", "")
    if _JSON.match(text):
        return [*_from_json(text)]
    lines = re.split(r"\r*\n|\r", text.replace("│", "|"))
    first = next((n for n, line in enumerate(lines) if _PART_OF_ID.search(line)), len(lines))
    # Above a heading may be a title.
    for start, line in enumerate(lines[:first]):
        if "[ RECORD " in line:
            break
        for delimiter in (*_CSV_DELIMITERS, "|", _GAP):
            if _id_name([*map(_name, _split(line, delimiter))]):
                return [*_from_table(lines, start, delimiter)]
    fields = map(_FIELD.fullmatch, lines[first : first + 100])
    if any(field and _is_id(field[2]) for field in fields):
        return [*_from_records(lines)]
    return [*_from_bare_rows(lines)]


def _from_json(text: str) -> Iterator[UUID]:
    """Read an array of ids or of objects, or JSON Lines."""
    decoder = json.JSONDecoder(object_pairs_hook=_id_members, parse_int=float)
    number = end = 0
    while following := _NOT_SPACE.search(text, end):
        try:
            value, end = decoder.raw_decode(text, following.start())
        except json.JSONDecodeError as error:
            raise ValueError(f"line {error.lineno} is not JSON, or is cut off") from None
        except RecursionError:
            raise ValueError("it is nested too deeply") from None
        for item in value if isinstance(value, list) else [value]:
            number += 1
            if item == ():
                raise ValueError(f"item {number} has no member task_id")
            yield _the_id(item if isinstance(item, tuple) else [item], f"item {number}")


def _id_members(pairs: list[tuple[str, Any]]) -> tuple[Any, ...]:
    """Keep of an object only what it has as its task id."""
    names = [_name(name) for name, _ in pairs]
    wanted = _id_name(names)
    return tuple(value for name, (_, value) in zip(names, pairs, strict=True) if name == wanted)


def _from_records(lines: list[str]) -> Iterator[UUID]:
    fields = [_FIELD.fullmatch(line) for line in lines]
    wanted = _id_name([_name(field[1]) for field in fields if field])
    values: list[str] = []
    for number, (line, field) in enumerate(zip(lines, fields, strict=True), 1):
        if field and _name(field[1]) == wanted:
            values.append(field[2])
            found = _the_id(values, f"line {number}")
            if len(values) == 1:
                yield found
        elif _is_id(_ANY_DELIMITER.split(line)[0]) and not line.startswith(" "):
            raise ValueError(f"line {number} has an id without the name of its field")
        elif not line.startswith((" ", "|")) and _is_frame(line):
            values = []


def _from_table(lines: list[str], start: int, delimiter: str) -> Iterator[UUID]:
    """Read the rows below the heading in the line `start`."""
    heading = [_name(cell) for cell in _split(lines[start], delimiter)]
    places = [place for place, name in enumerate(heading) if name == _id_name(heading)]
    is_screen = delimiter == _GAP and any(line.startswith("─") for line in lines[: start + 5])
    for number, cells in _rows(lines, start + 1, delimiter):
        line = lines[number - 1]
        values = [cells[place] if place < len(cells) else "" for place in places]
        # psql marks a cell that goes on in the next line, and rdq indents the rest of a row.
        goes_on = delimiter == "|" and re.search(r"[+↵](?:\||$)", lines[number - 2])
        if (goes_on and not "".join(values).strip()) or (is_screen and line.startswith(" ")):
            continue
        if not _is_id(values[0]) and (_is_frame(line) or [*map(_name, cells)] == heading):
            continue
        if len(cells) != len(heading) and places != [0] and sum(map(_is_id, cells)) > 1:
            raise ValueError(
                f"line {number} has {len(cells)} columns and the heading {len(heading)},"
                " so it is not clear which id is the task's"
            )
        if any(map(_is_id, cells[len(heading) :])) and delimiter != _GAP:
            raise ValueError(f"line {number} has an id in a column that has no heading")
        yield _the_id(values, f"line {number}")


def _from_bare_rows(lines: list[str]) -> Iterator[UUID]:
    """Read rows whose columns have no names. Each must have one id, and in the same column."""
    column = None
    for number, cells in _rows([_ANY_DELIMITER.sub(",", line) for line in lines], 0, ","):
        match [place for place, cell in enumerate(cells) if _is_id(cell)]:
            case [place] if column in (None, place):
                column = place
                yield ids.whole_id(cells[place])
            case [_]:
                raise ValueError(f"line {number} has its id in another column; {_ADVICE}")
            case [_, *_]:
                raise ValueError(f"line {number} has several ids; {_ADVICE}")
            case [] if not _is_frame(lines[number - 1]):
                raise ValueError(f"line {number} has no whole task id; {_ADVICE}")


def _rows(lines: list[str], start: int, delimiter: str) -> Iterator[tuple[int, list[str]]]:
    """Yield the cells of each row, with the number of its first line."""
    number = start + 1
    if delimiter not in _CSV_DELIMITERS:
        yield from enumerate((_split(line, delimiter) for line in lines[start:]), number)
        return
    rest = (f"{line}\n" for line in lines[start:])
    reader = csv.reader(rest, delimiter=delimiter, skipinitialspace=True)
    try:
        for cells in reader:
            # A quote that is only a part of a message would swallow the rows up to the next one.
            for cell in cells:
                if "\n" in cell and any(map(_is_id, re.split(f"[\n{delimiter}]", cell))):
                    raise ValueError(f"line {number} opens a quote, and further ids are within it")
            yield number, cells
            number = start + reader.line_num + 1
    except csv.Error as error:
        raise ValueError(f"line {number}: {error}") from None


def _split(line: str, delimiter: str) -> list[str]:
    return re.split(" {2,}", line.strip()) if delimiter == _GAP else line.split(delimiter)


def _name(cell: str) -> str:
    """Return ``Task ID``, ``taskId`` and ``"task_id"`` as the same name."""
    return re.sub(r"""[-_\s"'`\u200b]""", "", cell.lower())


def _id_name(names: Sequence[str]) -> str | None:
    """Return the name that holds the task's id. In an envelope and in ``rdq.task``, that is id."""
    if "taskid" in names:
        return "taskid"
    return "id" if "id" in names and not any("task" in name for name in names) else None


def _is_frame(line: str) -> bool:
    return _FRAME.fullmatch(line.strip()) is not None


def _is_id(cell: str) -> bool:
    return len(cell) >= 32 and len(ids.digits(cell)) == 32


def _the_id(values: Sequence[Any], where: str) -> UUID:
    if not all(isinstance(value, str) and _is_id(value) for value in values):
        raise ValueError(f"{where} has no whole task id")
    found, *others = {ids.whole_id(value) for value in values}
    if others:
        raise ValueError(f"{where} has task_id twice, with different ids")
    return found
