"""A database whose sessions serve one test after the other.

A new session needs longer to compile and plan rdq's functions than most races need to run. Between
two tests, the tables are emptied and the sessions reset. If a test leaves anything else behind, the
next one gets a new database and new sessions.
"""

from contextlib import ExitStack, closing

import psycopg
from psycopg.pq import TransactionStatus

from tests.conftest import Connection
from tests.sql.emptying import empty_tables
from tests.support import pages
from tests.support.pool import Pool

# Without what TRUNCATE and let_pass change: the files of tables, and a temporary function.
_CATALOGUE = """
select
  array(select (oid, reloptions, relacl)::text from pg_class order by oid)::text,
  array(select (oid, tgenabled)::text from pg_trigger order by oid)::text,
  (select sum(xmin::text::bigint) from pg_proc where proname <> 'pass'),
  (select sum(xmin::text::bigint) from pg_attribute),
  (select sum(xmin::text::bigint) from pg_constraint),
  (select sum(xmin::text::bigint) from pg_statistic),
  (select sum(xmin::text::bigint) from pg_namespace where nspname !~ '^pg_')"""
_CLIENTS = """
select pid from pg_stat_activity
where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()
"""
_RESET = "reset role; reset all; close all; select pg_advisory_unlock_all()"


class KeptDatabase:
    def __init__(self, pool: Pool, setup: str = "") -> None:
        """:param setup: SQL for each new database, whose changes the tests then share."""
        self._setup = setup
        self._pool, self._stack = pool, ExitStack()
        self._dsn = ""
        self._sessions: list[Connection] = []
        self._lent = 0

    def begin_test(self) -> str:
        """Take back all sessions, and return a superuser's DSN of the empty database."""
        if self._dsn and self._reset_sessions() and self._is_unchanged():
            empty_tables(self._keeper)
        else:
            self.close()
            self._open()
        self._lent = 0
        return self._dsn

    def connect(self, autocommit: bool = True) -> Connection:
        """Return a session that this test does not have yet."""
        if self._lent == len(self._sessions):
            self._sessions.append(self._new_session())
        session = self._sessions[self._lent]
        self._lent += 1
        session.autocommit = autocommit
        return session

    def close(self) -> None:
        self._dsn, self._sessions = "", []
        self._stack.close()

    def _open(self) -> None:
        self._dsn = self._stack.enter_context(self._pool.database())
        self._keeper = self._new_session()
        # The rows of earlier tests would call a vacuum, whose locks a later test would meet.
        pages.stop_autovacuum(self._keeper)
        self._keeper.execute(self._setup.encode())
        self._catalogue = self._keeper.execute(_CATALOGUE).fetchall()

    def _new_session(self) -> Connection:
        return self._stack.enter_context(closing(psycopg.connect(self._dsn, autocommit=True)))

    def _reset_sessions(self) -> bool:
        """Return False if one is lost, in a transaction, or may have notifications to deliver."""
        for session in self._sessions[: self._lent]:
            if session.info.transaction_status != TransactionStatus.IDLE:
                return False
            try:
                session.autocommit, session.isolation_level = True, None
                session.execute(_RESET)
                if session.execute("select pg_listening_channels()").fetchall():
                    return False
            except psycopg.OperationalError:
                return False
        return True

    def _is_unchanged(self) -> bool:
        clients = {pid for (pid,) in self._keeper.execute(_CLIENTS)}
        ours = {session.info.backend_pid for session in self._sessions}
        return clients == ours and self._keeper.execute(_CATALOGUE).fetchall() == self._catalogue
