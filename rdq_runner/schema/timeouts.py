"""Keeps the timeouts of the database, the role and the DSN from ending a change of the schema.

They are meant for an application's statements. A change of the schema has its own limits for each
wait that blocks others. ``idle_in_transaction_session_timeout`` stays, because it frees the locks
of a client that has frozen.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

import psycopg

from rdq_runner.database.functions import Functions

# By the SQLSTATE of their error. Only PostgreSQL 17 and later have the last one.
_TIMEOUTS: Final = {
    "55P03": "lock_timeout",
    "57014": "statement_timeout",
    "25P04": "transaction_timeout",
}
_SECONDS: Final = """
select name, extract(epoch from setting::interval)::float8
from unnest(%s::text[]) name, current_setting(name, true) setting
where setting <> '0'"""

LIFT: Final = """
select set_config(name, '0', true)
from unnest('{statement_timeout,transaction_timeout}'::text[]) name
where current_setting(name, true) is not null"""
"""Lets statements and the transaction take any time, until the transaction ends."""


class PooledTimeout(Exception):
    """A timeout has fired that could not be lifted. The message is its name and value."""


@contextmanager
def lifted_for_session(connection: psycopg.Connection[Any]) -> Iterator[None]:
    """Turn the timeouts off for good, for a statement that cannot run in a transaction.

    Behind a pooler they stay on, because a setting of the session could reach other clients.

    :raises PooledTimeout: one of them has ended the block there.
    """
    limits = dict(connection.execute(_SECONDS, [list(_TIMEOUTS.values())]).fetchall())
    if Functions(connection).is_direct():
        for name in limits:
            connection.execute("select set_config(%s, '0', false)", [name])
        limits = {}
    began = time.monotonic()
    try:
        yield
    except psycopg.Error as error:
        name = _TIMEOUTS.get(error.sqlstate or "", "")
        # A person's cancel has the SQLSTATE of statement_timeout.
        if name in limits and time.monotonic() - began >= limits[name]:
            raise PooledTimeout(f"{name} of {limits[name]:g} s") from error
        raise
