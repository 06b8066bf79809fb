"""Finds the SQL files of the schema, in the wheel or in the repository of an editable install."""

import re
from pathlib import Path

_PACKAGED = Path(__file__).parents[1] / "_schema"

FOLDER = _PACKAGED if _PACKAGED.is_dir() else Path(__file__).parents[2]
SQL = FOLDER / "sql"
MIGRATIONS = FOLDER / "migrations"

_INCLUDE = re.compile(r"^\\ir (\S+)$", re.MULTILINE)


def script() -> str:
    """Return `install.sql` as one script for psql, with the text of the files that it includes."""
    return _INCLUDE.sub(lambda include: _text(include[1]), _text("install.sql"))


def included() -> str:
    """Return only the text of the files that `install.sql` includes, in their order."""
    return "\n".join(map(_text, _INCLUDE.findall(_text("install.sql"))))


def _text(name: str) -> str:
    return (SQL / name).read_text(encoding="utf-8")
