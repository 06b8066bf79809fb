"""Finds the SQL files of the schema, in the wheel or in the repository of an editable install."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

_PACKAGED = Path(__file__).parents[1] / "_schema"

FOLDER = _PACKAGED if _PACKAGED.is_dir() else Path(__file__).parents[2]
SQL = FOLDER / "sql"
MIGRATIONS = FOLDER / "migrations"

BEGIN: Final = "upgrade/begin.sql"
"""Comes first in every transaction that changes the schema. It states the rules for steps."""

FORMER_TABLES: Final = "upgrade/former_tables.sql"


def _has_relation(name: str) -> str:
    return f"to_regclass('rdq.{name}') is not null"


def _has_column(table: str, name: str) -> str:
    column = f"attrelid = to_regclass('rdq.{table}') and attname = '{name}'"
    return f"exists (select from pg_attribute where {column})"


_RELEASES: Final = {
    "0015": _has_relation("cause_note"),
    "0034": _has_relation("trip_unread"),
    "0048": _has_relation("trip_by_offset"),
    "0053": _has_relation("trip_silent"),
    "0057": _has_relation("lease_by_place"),
    "0059": _has_relation("recovery_task_by_failure"),
    "0061": _has_relation("lease_by_lane_expiry"),
    "0062": _has_relation("saved_value"),
    # If rdq.saved_value is lost, the step above makes it again, and it needs its later columns.
    "0068": _has_column("saved_value", "changed_at")
    + f" and {_has_column('access', 'has_functions')}",
}
"""The last step of each release since 0.2.0, and a test for the last thing that it creates."""

_INCLUDE = re.compile(r"^\\ir (\S+)$", re.MULTILINE)
_CHANGE = re.compile(r"\b(?:alter table|index if not exists \w+\s+on) rdq\.(\w+)")
_CREATE = re.compile(r"\bcreate (?:or replace )?(\w+) (?:if not exists )?rdq\.(\w+)")
_INDEX = re.compile(r"create (?:unique )?index if not exists (\w+)\s[^;]*;")


@dataclass(frozen=True)
class Step:
    """A file of `migrations/`."""

    id: str
    text: str

    @property
    def is_base(self) -> bool:
        """Whether it is part of 0.2.0. Each of these steps may change several tables."""
        return self.id < "0016"

    @property
    def marker(self) -> str | None:
        """A condition in SQL that holds once all steps of its release, if any, are applied."""
        return next((test for last, test in _RELEASES.items() if self.id[:4] <= last), None)

    @property
    def tables(self) -> list[str]:
        """The tables that it alters or indexes, unless it creates them."""
        return sorted(set(_CHANGE.findall(self.text)) - self.new_tables)

    @property
    def new_tables(self) -> set[str]:
        """The tables that it creates."""
        return set(re.findall(r"table if not exists rdq\.(\w+)", self.text))

    @property
    def indexes(self) -> dict[str, str]:
        """Its statements by the name of their index, if it does nothing but create indexes."""
        code = re.sub(r"--.*", "", self.text)
        return {} if _INDEX.sub("", code).strip() else {m[1]: m[0] for m in _INDEX.finditer(code)}


def steps() -> list[Step]:
    """Return all steps, in their order."""
    return [Step(path.stem, path.read_text("utf-8")) for path in sorted(MIGRATIONS.glob("*.sql"))]


def functions() -> dict[str, str]:
    """Return the files that follow the steps in `install.sql`, by name and in their order."""
    names = _INCLUDE.findall(text("install.sql"))
    return {name: text(name) for name in names if name != BEGIN and not name.startswith("../")}


def last_release() -> int:
    """Return the revision of the last release. An older schema is upgraded in one transaction."""
    return int(re.findall(r"last_release constant integer := (\d+);", text(BEGIN))[0])


def former_tables() -> set[str]:
    """Return the tables that steps create, and that each installation drops in the end."""
    body = text("base/own.sql").partition("function rdq._former_tables()")[2]
    return set(re.findall(r"\w+", body.partition("{")[2].partition("}")[0]))


def objects() -> set[tuple[str, str]]:
    """Return the kind and name of each object that this or an earlier version creates in rdq."""
    files = [*MIGRATIONS.glob("*.sql"), *SQL.rglob("*.sql")]
    created = {found for file in files for found in _CREATE.findall(file.read_text("utf-8"))}
    former = text("base/own.sql").partition("function rdq._former_names()")[2]
    others = re.findall(r"\b(view|type) (\w+)", former)
    routines = re.findall(r"\b(_\w+|\w+(?=/\d))", former)
    kinds = ("function", "procedure")
    return {*created, *others, *((kind, name) for name in routines for kind in kinds)}


def script() -> str:
    """Return `install.sql` as one script for psql, with the text of the files that it includes."""
    return _INCLUDE.sub(lambda include: text(include[1]), text("install.sql"))


def text(name: str) -> str:
    """Return a file of `sql/`."""
    return (SQL / name).read_text(encoding="utf-8")
