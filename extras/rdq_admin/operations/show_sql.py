"""Statements as ``--show-sql`` prints them: with literals, ready to be pasted into psql."""

import json
from datetime import datetime, timedelta
from math import isfinite
from typing import Final
from uuid import UUID

from psycopg.types.json import Jsonb

from rdq_admin.operations.statements import Null, Secret, Statement
from rdq_runner.text.terminal import is_visible

LONGEST_LITERAL: Final = 2000
"""In characters. A longer value, such as a payload, becomes a psql variable."""


def pasteable(statement: Statement) -> str:
    """Return the statement with its arguments as literals, and a semicolon.

    For a secret, and a value longer than `LONGEST_LITERAL`, it uses a psql variable, and a comment
    above the statement says how to set it.
    """
    comments, literals = [], {}
    for name, value in statement.arguments.items():
        if isinstance(value, Secret):
            literals[name] = f":'{name}'"
            example = "{one,two}" if isinstance(value.value, list) else "text"
            comments.append(f"-- {name} is not shown; set it with: \\set {name} '{example}'\n")
            continue
        literals[name] = _literal(value)
        if len(literals[name]) > LONGEST_LITERAL and isinstance(value, str | bytes):
            command, literals[name] = _variable(name, value)
            unit = "bytes" if isinstance(value, bytes) else "characters"
            comments.append(f"-- {name} has {len(value)} {unit}; set it with: {command}\n")
    return f"{''.join(comments)}{statement.text % literals};"


def _variable(name: str, value: str | bytes) -> tuple[str, str]:
    if isinstance(value, bytes):
        return rf"\set {name} `xxd -p FILE | tr -d '\n'`", f"decode(:'{name}', 'hex')"
    return rf"\set {name} `cat FILE`", f":'{name}'"


def _literal(value: object) -> str:
    match value:
        case None | Null():
            return "null"
        case bool():
            return str(value).lower()
        case int() | float():
            return repr(value) if isfinite(value) else _quoted(str(value))
        case bytes():
            return rf"'\x{value.hex()}'::bytea"
        case datetime():
            return _quoted(value.isoformat())
        case timedelta():
            return _quoted(f"{value.total_seconds():.15g} seconds")
        case Jsonb():
            return _quoted(json.dumps(value.obj, ensure_ascii=False))
        case [] | [UUID(), *_]:
            return _quoted("{" + ",".join(map(str, value)) + "}")
        case list():
            return f"array[{', '.join(map(_literal, value))}]"
        case str() | UUID():
            return _quoted(str(value))
    raise TypeError(f"a {type(value).__name__} has no literal")


def _quoted(text: str) -> str:
    quoted = "'" + text.replace("'", "''") + "'"
    # With standard_conforming_strings off, a backslash in a plain literal could end it early.
    if all(map(is_visible, text)) and "\\" not in text:
        return quoted
    # Control characters are escaped, so that the terminal does not act on them.
    return "E" + "".join(c if is_visible(c) else _escape(c) for c in quoted.replace("\\", "\\\\"))


def _escape(character: str) -> str:
    if character == "\n":
        return r"\n"
    return f"\\u{ord(character):04x}" if ord(character) < 0x10000 else f"\\U{ord(character):08x}"
