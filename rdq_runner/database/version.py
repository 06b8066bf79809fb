"""The numbers of this release, and the check that a schema has all that this package calls."""

import importlib.metadata
from typing import Final

import psycopg

from rdq_runner.database.functions import Functions

REVISION: Final = 46
"""The revision of this package's schema, which ``make revision`` raises."""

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
        revision = rdq.revision()
    except psycopg.errors.InvalidSchemaName as error:
        raise SchemaError("there is no rdq in this database: run rdq-runner migrate") from error
    except psycopg.errors.UndefinedFunction as error:
        raise _too_old("no revision") from error
    if not only_submits and rdq.is_front():
        raise FrontError(FRONT)
    require_revision(revision)


def require_revision(revision: int) -> None:
    """Check what ``rdq.revision()`` has returned.

    :raises SchemaError: the schema is older than this package.
    """
    if revision < REVISION:
        raise _too_old(f"revision {revision}")


def _too_old(found: str) -> SchemaError:
    return SchemaError(
        f"the schema rdq has {found}, this package needs revision {REVISION} or newer:"
        " run rdq-runner migrate"
    )
