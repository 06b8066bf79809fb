"""Tells a mistake in the configuration from an outage, and says how to correct it.

libpq gives no SQLSTATE when it cannot connect, so this reads the messages of PostgreSQL and
PgBouncer. A message in another language than English counts as an outage.
"""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple, Self

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.recorded_names import RecordedName

# If a handler raises one of these errors, the path of its class becomes the attempt's error_type.
# Stored fingerprints and error_rules have this path.
_RECORDED_MODULE: Final = "rdq_runner.database.mistakes"


class Mistake(NamedTuple):
    """What is wrong, and what to do about it.

    :param problem: contains no names, because ``/readyz`` shows it to everybody.
    """

    problem: str
    hint: str


class Misconfigured(psycopg.Error, metaclass=RecordedName):
    """An error that lasts until somebody corrects a mistake. Its second line is the hint."""

    __module__ = _RECORDED_MODULE
    _defined_in = __name__

    mistake: Mistake
    reason: str

    @classmethod
    def by(cls, mistake: Mistake, cause: object) -> Self:
        """Make the error, with the first line of its cause as the reason."""
        reason = str(cause).partition("\n")[0]
        error = cls(f"{reason}\nHint: {mistake.hint}")
        error.mistake, error.reason = mistake, reason
        return error


class CannotConnect(Misconfigured, psycopg.OperationalError):
    """The connection string is missing or cannot be had, or the server refuses it."""

    __module__ = _RECORDED_MODULE
    _defined_in = __name__


class NoAccess(Misconfigured, psycopg.errors.InsufficientPrivilege):
    """The role lacks a capability."""

    __module__ = _RECORDED_MODULE
    _defined_in = __name__


_NO_DSN: Final = Mistake(
    "no connection string",
    "No database was given, so libpq tried its default. Set --dsn or RDQ_DSN, for example to"
    " postgresql://user@host/database.",
)

WRONG_DSN: Final = Mistake(
    "no connection string",
    "Give a connection string as a str, or a function that returns one.",
)

NO_CREDENTIALS: Final = Mistake(
    "no credentials",
    "Run the password command, or call the function, as the same user to see why it fails.",
)

# The first match counts. After a wrong password libpq tries again without TLS, which pg_hba.conf
# may refuse as well.
_MISTAKE_BY_MESSAGE: Final = {
    r'database ".*" does not exist|no such database': Mistake(
        "database does not exist",
        "Correct the name of the database in --dsn or RDQ_DSN, or create the database.",
    ),
    r'role ".*" does not exist|no such user': Mistake(
        "role does not exist", "Correct the user in --dsn or RDQ_DSN, or create the role."
    ),
    r"no password supplied": Mistake(
        "no password", "Give the password in RDQ_DSN, in PGPASSWORD or in a password file."
    ),
    r"authentication failed": Mistake(
        "wrong role or password",
        "Check the user and the password. The log of the server says which of them is wrong.",
    ),
    r"not permitted to log in|permission denied for database|pg_hba\.conf": Mistake(
        "role may not connect",
        "The role needs LOGIN, CONNECT on the database, and an entry in pg_hba.conf for this host.",
    ),
    r"unsupported startup parameter(:| in) options": Mistake(
        "pooler refuses options",
        "The pooler does not pass on the parameter options, which also carries Django's"
        " assume_role. Connect directly, or leave it out and set it for the login instead:"
        " ALTER ROLE login SET role = 'name'.",
    ),
}

_REMEDIES: Final = {
    "42501": "Give the role the capability worker with rdq.grant_access.",
    "42883": "Run rdq-runner migrate.",
}

_VARIABLES: Final = ("PGHOST", "PGHOSTADDR", "PGPORT", "PGDATABASE", "PGSERVICE")


def is_configuration_error(error: BaseException) -> bool:
    """Whether the error of any driver shows a mistake, such as a wrong password."""
    return isinstance(error, Misconfigured) or bool(
        re.search("|".join(_MISTAKE_BY_MESSAGE), str(error))
    )


@contextmanager
def diagnosed(dsn: object, *, has_worked: bool = False) -> Iterator[None]:
    """Explain why the block cannot open a connection, unless the reason is an outage.

    :param has_worked: `dsn` has led to a database before, so it is no mistake if it is empty.
    :raises CannotConnect: instead of the error of the block, if that shows a mistake.
    """
    try:
        yield
    except CannotConnect:
        raise
    except psycopg.OperationalError as error:
        if not (dsn or has_worked or any(map(os.environ.get, _VARIABLES))):
            raise CannotConnect.by(_NO_DSN, error) from error
        for pattern, mistake in _MISTAKE_BY_MESSAGE.items():
            if line := re.search(f"^.*({pattern}).*", str(error), re.MULTILINE):
                raise CannotConnect.by(mistake, line[0]) from error
        raise


@contextmanager
def needs(rdq: Functions, capability: str, queues: Sequence[str] | None = None) -> Iterator[None]:
    """Name the missing grant if the block is denied a privilege. Use it outside of transactions.

    :param queues: where the capability is needed; None means in all queues.
    :raises NoAccess: its hint has the call of ``rdq.grant_access``.
    """
    try:
        yield
    except psycopg.errors.InsufficientPrivilege as error:
        hint = rdq.grant_hint(capability, queues)
        raise NoAccess.by(Mistake(f"role is not a {capability}", hint), error) from error


def remedy(error: psycopg.Error) -> str | None:
    """Return what to do if a worker's call was denied, or its function is missing."""
    return _REMEDIES.get(error.sqlstate or "")
