"""The numbers of this release, and the check that a schema has all that this package calls.

People are shown the package's version and the schema's revision. The text of ``rdq.version()`` is
neither: released programs compare it, and `named` puts it into words.
"""

import importlib.metadata
import re
from typing import Final

import psycopg

from rdq_runner.database.functions import Functions

KNOWN_SCHEMA: Final = "0.2"
"""Begins every ``rdq.version()``, because the runners of 0.2.0 accept no other."""

REVISION: Final = 41
"""The revision of this package's schema, which ``make release`` raises. Higher ones serve too."""

NEEDED_SCHEMA: Final = f"{KNOWN_SCHEMA}.{REVISION}"
"""What ``rdq.version()`` returns at that revision."""

FRONT: Final = "this is the front of a cluster, which only takes submits in SQL: connect to a node"


class SchemaError(Exception):
    """rdq is not installed in the database, or its revision is older than this package needs.

    The message says what to do.
    """


class FrontError(SchemaError):
    """The database is the coordinator of a Citus cluster whose tasks are on the workers."""


def package_version() -> str:
    """Return the version of this package."""
    try:
        return importlib.metadata.version("rdq-runner")
    except importlib.metadata.PackageNotFoundError:
        return "unknown"


def check_schema(rdq: Functions, *, only_submits: bool = False) -> None:
    """Check that rdq is installed, at the revision of this package or a higher one.

    :param only_submits: the front of a cluster will do.
    :raises SchemaError: it is not.
    """
    try:
        version = rdq.version()
    except (psycopg.errors.InvalidSchemaName, psycopg.errors.UndefinedFunction) as error:
        raise SchemaError("there is no rdq in this database: run rdq-runner migrate") from error
    if not only_submits and rdq.is_front():
        raise FrontError(FRONT)
    require_schema(version)


def require_schema(version: str) -> None:
    """Check what ``rdq.version()`` has returned.

    :raises SchemaError: the schema is older than this package.
    """
    if ordinal(version) < ordinal(NEEDED_SCHEMA):
        raise SchemaError(
            f"the schema rdq has {named(version)}, this package needs revision {REVISION} or newer:"
            " run rdq-runner migrate"
        )


def named(version: str | None) -> str:
    """Put what ``rdq.version()`` has returned into words. Up to 0.2.1, it told no revision."""
    number = (version or "").removeprefix(f"{KNOWN_SCHEMA}.")
    if number.isdecimal() and int(number) > 1:
        return f"revision {number}"
    return f"version {version}" if version else "nothing"


def ordinal(version: str) -> tuple[tuple[int, ...], bool, int]:
    """Return a sort key for versions. As in PEP 440, 1.0.dev1 comes before 1.0."""
    release, dev, number = version.partition(".dev")
    return tuple(map(int, re.findall(r"\d+", release))), not dev, int(number or 0)
