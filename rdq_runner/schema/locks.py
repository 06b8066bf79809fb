"""Waits for locks with a time limit, and finds out which sessions hold them.

Any role that can connect can take an advisory lock and keep it. A transaction that somebody forgot
to end keeps its locks as well.
"""

import time
from collections.abc import Callable, Sequence
from typing import Any, Final

import psycopg
from psycopg import sql

from rdq_runner.text.terminal import visible

_PAUSE_SECONDS: Final = 0.05

_KEY: Final = sql.SQL("hashtextextended({}, 0)")
_TRY: Final = sql.SQL("select pg_try_advisory_xact_lock({})")

_HOLDERS: Final = sql.SQL("""
select distinct l.pid, a.usename, a.application_name
from pg_locks l
left join pg_stat_activity a on a.pid = l.pid
where l.granted and l.pid <> pg_backend_pid() and {}
  and l.database = (select d.oid from pg_database d where d.datname = current_database())
order by l.pid
limit 5
""")
_HOLDS_ADVISORY: Final = sql.SQL(
    "l.locktype = 'advisory' and l.objsubid = 1"
    " and (l.classid::bigint << 32) | l.objid::bigint = {}"
)
# The start of a transaction is null, which counts as long ago, if the session belongs to another
# role and we lack the right to see it.
_HOLDS_SCHEMA: Final = sql.SQL(
    "l.relation in (select c.oid from pg_class c"
    " where c.relnamespace = to_regnamespace('rdq') and c.relname = coalesce({}, c.relname))"
    " and coalesce(a.xact_start < clock_timestamp() - {} * interval '1 second', true)"
)
_SEES_LOCKS: Final = """
select has_table_privilege('pg_locks', 'select')
  and has_function_privilege('pg_lock_status()', 'execute')"""
# Autovacuum yields by itself, and the lock of a serializable transaction blocks nobody.
_USES_TABLES: Final = sql.SQL(
    "l.relation in (select to_regclass('rdq.' || name) from unnest({}::text[]) name)"
    " and l.mode not in ('ShareUpdateExclusiveLock', 'SIReadLock')"
)
_TRANSACTIONS: Final = sql.SQL("""
select l.virtualtransaction
from pg_locks l
where l.granted and l.pid is distinct from pg_backend_pid() and {}
  and l.database = (select d.oid from pg_database d where d.datname = current_database())
""")


def take_turn(connection: psycopg.Connection[Any], name: str, seconds: float) -> None:
    """Take the advisory lock of that name until the transaction ends.

    :param seconds: how long to wait for other sessions.
    :raises psycopg.errors.LockNotAvailable: another session kept the lock. The message names it.
    """
    key = _KEY.format(name)
    attempt = _TRY.format(key)
    deadline = time.monotonic() + seconds
    while not connection.execute(attempt).fetchall()[0][0]:
        if time.monotonic() > deadline:
            raise psycopg.errors.LockNotAvailable(
                _sessions(connection, _HOLDS_ADVISORY.format(key))
            )
        time.sleep(_PAUSE_SECONDS)


def outwait_users(
    connection: psycopg.Connection[Any],
    tables: Sequence[str],
    seconds: float,
    on_wait: Callable[[str], None],
) -> None:
    """Wait until the transactions that hold these tables of rdq now have ended.

    It asks for no lock, so nobody has to wait behind it.

    :param on_wait: called with the sessions that are left after a second.
    :raises psycopg.errors.LockNotAvailable: some outlasted `seconds`. The message names them.
    """
    if not connection.execute(_SEES_LOCKS).fetchall()[0][0]:
        return
    condition = _USES_TABLES.format(list(tables))
    first = [name for (name,) in connection.execute(_TRANSACTIONS.format(condition))]
    condition += sql.SQL(" and l.virtualtransaction = any ({}::text[])").format(first)
    began, has_told = time.monotonic(), False
    while connection.execute(_TRANSACTIONS.format(condition)).fetchall():
        if time.monotonic() > began + seconds:
            raise psycopg.errors.LockNotAvailable(_sessions(connection, condition))
        if not has_told and time.monotonic() > began + 1:
            on_wait(_sessions(connection, condition))
            has_told = True
        time.sleep(_PAUSE_SECONDS)


def schema_holders(
    connection: psycopg.Connection[Any], seconds: float, relation: str | None = None
) -> str:
    """Describe the sessions that have locked this table or view of rdq, or any, for `seconds`."""
    return _sessions(connection, _HOLDS_SCHEMA.format(relation, seconds))


def _sessions(connection: psycopg.Connection[Any], condition: sql.Composed) -> str:
    found = [
        f"process {pid} of role {visible(role or 'unknown')}"
        + (f" ({visible(application)})" if application else "")
        for pid, role, application in connection.execute(_HOLDERS.format(condition)).fetchall()
    ]
    return ", ".join(found) or "a session that has ended meanwhile"
