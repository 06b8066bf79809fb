"""Connections that recover after a restart, a failover, a silence or a read-only server.

Each thread has its own connection in autocommit, so none stays idle in a transaction. After an
error it opens a new one, because only a new one finds the new primary. The exception are errors
that only mean a conflict with another session.

A server that is full admits no new connection, so one that works is kept until its successor is
there. After another session's error, a connection only has to answer a short check. It is given up
once a newer one has reached another primary.

Behind a pooler the next transaction may run in a server session that others use. So the isolation
level of a session is set only if the connection is direct, or the listener has found that sessions
last. Statements are prepared only if it is direct: a pooler can change its mode under an open
connection, and the name of a statement could then mean another client's.

Results do not depend on the settings of a database or a role: they are binary, and text is UTF-8.
"""

import asyncio
import itertools
import logging
import math
import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import psycopg

from rdq_runner.database import conninfo
from rdq_runner.database.configuration_errors import Misconfigured, remedy
from rdq_runner.database.connector import Connector
from rdq_runner.database.functions import Functions
from rdq_runner.database.outage_grace import OutageGrace
from rdq_runner.database.pools import Pools
from rdq_runner.database.timers import Timers
from rdq_runner.database.watchdog import AsyncConnection, Connection, Watch
from rdq_runner.text.logs import LogThrottle, log
from rdq_runner.tuning import DEFAULTS, Tuning

UNAVAILABLE: Final = "database unavailable"

FIRST_PAUSE_SECONDS: Final = 0.1

CONNECT_SECONDS: Final = 10
# libpq raises a shorter limit to this one.
LEAST_CONNECT_SECONDS: Final = 2

# How long a connection has to answer after another one was lost.
CHECK_SECONDS: Final = 2.0

# After how long without a first answer a new connection counts as queued by a pooler.
QUEUED_SECONDS: Final = 0.25

# A statement is prepared after it was sent this many times.
PREPARE_AFTER: Final = 2

# SQLSTATE classes of errors that may be gone at the next try: connection, read-only server,
# rollback, resources, locks, operator, system. Also rights and functions that an administrator has
# yet to add, and prepared statements that are missing or older than an upgrade of the function they
# call.
_OUTAGES: Final = frozenset(
    {"08", "0A", "25", "26", "28", "3F", "40", "42", "53", "55", "57", "58"}
)

# rdq refused a claim that arrived too late.
_TOO_LATE: Final = "RD009"

# Conflicts with other sessions: serialization_failure, deadlock_detected, lock_not_available.
_CONFLICTS: Final = frozenset({"40001", "40P01", "55P03"})

# Errors that this connection would raise again: connection, prepared statements, read-only server,
# operator.
_WORN_OUT: Final = ("08", "0A", "26", "25", "57P")

# Errors that affect every client of the database: connection, read-only server, resources,
# operator, and a late claim. An error without an SQLSTATE means that there was no connection.
_ABSENCES: Final = ("08", "25006", "53", "57P", _TOO_LATE)


def is_conflict(error: psycopg.Error) -> bool:
    """Whether the call only met another session's lock or change, so that it can be repeated."""
    return error.sqlstate in _CONFLICTS


def is_absence(error: psycopg.Error) -> bool:
    """Whether the error means that the database is unavailable to every client."""
    return is_outage(error) and (error.sqlstate or "08").startswith(_ABSENCES)


def is_outage(error: psycopg.Error) -> bool:
    """Whether the same call may work later; if not, the database will never accept it."""
    if error.sqlstate is None:
        return isinstance(error, psycopg.OperationalError | psycopg.InterfaceError)
    return error.sqlstate[:2] in _OUTAGES or error.sqlstate == _TOO_LATE


class Database:
    """The database of one runner. It opens connections, and logs each outage once.

    :param dsn: libpq's environment variables supply what it does not contain.
    :param application_name: what ``pg_stat_activity`` shows, unless `dsn` has a name.
    :raises psycopg.ProgrammingError: `dsn` is not a valid connection string.
    """

    def __init__(self, dsn: conninfo.Dsn, application_name: str, tuning: Tuning = DEFAULTS) -> None:
        defaults = {
            "connect_timeout": CONNECT_SECONDS,
            "fallback_application_name": application_name,
        }
        self.connector = Connector(dsn, defaults, tuning.refused_seconds)
        self.pools = Pools()
        self.sessions_last = False
        """Whether the listener has found that a connection keeps its server session."""
        self.tuning = tuning
        self.outages = 0
        """How many outages there have been."""
        self.primary: float | None = None
        """The primary that a new connection has reached last, as `Functions.primary` names it."""
        self.optional: set[str] = set()
        """The sessions whose loss is no outage once another one has worked after it."""
        self.missing: set[str] = set()
        """Those of them that the others now work without."""
        self.problem = UNAVAILABLE
        """Why the database is `out`, while it is."""
        self.outage_grace = OutageGrace(tuning.outage_grace_seconds)
        self.backends: dict[int, str] = {}
        """The purpose of each session, by the process id of its server process."""
        self._lock = threading.Lock()
        self._lost_by: set[str] = set()
        self._absence_reported_by: set[str] = set()
        self._when_back: list[Callable[[], None]] = []
        self._log_throttle = LogThrottle()
        self._timers = Timers("rdq-watchdog")

    @property
    def out(self) -> bool:
        """Whether at least one session cannot work with the database now."""
        return bool(self._lost_by)

    def lacks(self, purpose: str) -> bool:
        """Whether this session cannot work with the database now."""
        return purpose in self._lost_by

    def when_back(self, act: Callable[[], None]) -> None:
        """Call `act` each time a session works again after an error.

        The other sessions can then try at once instead of finishing their pause.
        """
        self._when_back.append(act)

    def connect(self, patience: float | None = None) -> Connection:
        """Open a connection in autocommit.

        :param patience: the time limit in seconds for each answer of the server. It also limits the
            time to connect if the connection string allows more, but never below two seconds.
        :raises psycopg.Error: the connection cannot be opened.
        """
        patience = patience or self.tuning.answer_seconds
        connection = self._open(patience)
        connection.watch = self._watch(patience)
        connection.isolation_level = conninfo.ISOLATION
        if self.pools.have_idle:
            with self._queued(connection):
                connection.execute("select")
        return connection

    async def connect_async(self) -> AsyncConnection:
        """Open a connection in autocommit for the running event loop.

        :raises psycopg.Error: the connection cannot be opened.
        """
        patience = self.tuning.answer_seconds
        connection = await self._open_async(patience)
        connection.watch = self._watch(patience)
        await connection.set_isolation_level(conninfo.ISOLATION)
        if self.pools.have_idle:
            with self._queued(connection):
                await connection.execute("select")
        return connection

    def _open(self, patience: float) -> Connection:
        retries = itertools.count()
        while True:
            try:
                with self.connector.connecting():
                    return Connection.connect(**_within(patience, self.connector.parameters()))
            except psycopg.OperationalError as error:
                time.sleep(self.pools.give_way(error, next(retries)))

    async def _open_async(self, patience: float) -> AsyncConnection:
        retries = itertools.count()
        while True:
            try:
                with self.connector.connecting():
                    parameters = await self.connector.parameters_async()
                    return await AsyncConnection.connect(**_within(patience, parameters))
            except psycopg.OperationalError as error:
                await asyncio.sleep(self.pools.give_way(error, next(retries)))

    @contextmanager
    def _queued(self, connection: Connection | AsyncConnection) -> Iterator[None]:
        """Close the idle connections if the block, a new connection's first statement, has to wait.

        A full pooler in session mode refuses nobody. It holds that statement until a client leaves.
        """
        timer = self._timers.after(QUEUED_SECONDS, self.pools.clear)
        try:
            yield
        except BaseException:
            connection.pgconn.finish()
            raise
        finally:
            self._timers.cancel(timer)

    def pause(self, failures: int) -> float:
        """Return the seconds to wait after so many failures: exponential backoff with jitter."""
        # The exponent is bounded because 2.0**1024 overflows.
        longest = FIRST_PAUSE_SECONDS * 2.0 ** min(failures, 16)
        return min(longest, self.tuning.longest_pause_seconds) * random.uniform(0.5, 1)

    def close(self) -> None:
        """Stop watching connections; the runner has ended."""
        self._timers.stop()

    def _watch(self, patience: float) -> Watch:
        self._timers.start()
        return Watch(self._timers, patience)

    def lost(self, purpose: str, error: psycopg.Error, seen: int) -> None:
        """Record that a session failed.

        :param seen: the value of `outages` when the session began its call. A thread may learn only
            now that an earlier outage has broken its connection; that is not another outage.
        """
        mistake = error.mistake if isinstance(error, Misconfigured) else None
        with self._lock:
            first = not self._lost_by
            if purpose in self.missing or (first and seen != self.outages):
                return
            # Each session reports the absence only once until it works again. It may be the only
            # one that gets no connection, and could otherwise prolong the outage for ever.
            reported = purpose in self._absence_reported_by
            if is_absence(error) and seen == self.outages and not reported:
                self._absence_reported_by.add(purpose)
                self.outage_grace.lost()
            self.outages += first
            self.problem = mistake.problem if mistake else UNAVAILABLE
            self._lost_by.add(purpose)
        event = UNAVAILABLE if is_outage(error) else "database refuses"
        if not self._log_throttle.allows(mistake or event, always=first):
            return
        if isinstance(error, Misconfigured):
            problem, hint = error.mistake
            log(
                logging.ERROR,
                "wrong configuration",
                problem=problem,
                reason=error.reason,
                hint=hint,
            )
        else:
            _log(event, purpose, error)

    def found(self, purpose: str, waited: float | None, seen: int) -> None:
        """Record that a session works.

        :param waited: how long the server took to answer, in seconds; None if it was not asked.
        :param seen: as for `lost`.
        """
        with self._lock:
            was_out, was_lost = self.out, purpose in self._lost_by
            if was_out and waited is not None and seen == self.outages:
                self.missing |= self._lost_by & self.optional
                self._lost_by -= self.optional
            self._lost_by.discard(purpose)
            self.missing.discard(purpose)
            self._absence_reported_by.discard(purpose)
            last = was_out and not self.out
            if waited is not None:
                self.outage_grace.found(waited)
        if last:
            log(logging.INFO, "database available again", session=purpose)
        if was_lost:
            for act in self._when_back:
                act()

    def hindered(self, purpose: str, error: psycopg.Error, seen: int) -> None:
        """Record a conflict with another session. The call is repeated, so nothing is lost."""
        self.found(purpose, 0.0, seen)
        event = "conflict with another session"
        if self._log_throttle.allows(event):
            _log(event, purpose, error)


def _log(event: str, purpose: str, error: psycopg.Error) -> None:
    log(
        logging.WARNING,
        event,
        session=purpose,
        sqlstate=error.sqlstate,
        error_type=type(error).__name__,
        reason=next(iter(str(error).splitlines()), None),
        hint=remedy(error),
    )


def _within(patience: float, parameters: dict[str, Any]) -> dict[str, Any]:
    most = max(math.ceil(patience), LEAST_CONNECT_SECONDS)
    return {**parameters, "connect_timeout": min(_seconds(parameters["connect_timeout"]), most)}


def _seconds(connect_timeout: object) -> int:
    """Return the time limit for connecting. Zero, which for libpq means none, gets our default."""
    seconds = int(str(connect_timeout).strip() or 0)
    return seconds if seconds > 0 else int(DEFAULTS.answer_seconds)


class Session:
    """One thread's connection. It is opened when first used and replaced after an error.

    :param purpose: the name of the session in the log.
    :param opened: called before the first use of a connection, and the first after an error.
    :param quiet: no work depends on this session, so its errors do not count as an outage.
    """

    def __init__(
        self,
        database: Database,
        purpose: str,
        opened: Callable[[Functions], None] = lambda rdq: None,
        *,
        quiet: bool = False,
    ) -> None:
        self.purpose = purpose
        self._database = database
        self._opened = opened
        self._quiet = quiet
        self.patience = database.tuning.answer_seconds
        """The time limit in seconds for each answer; after it the connection is given up."""
        self._connection: Connection | None = None
        self._functions: Functions
        self._pid = 0
        self._is_read_committed = False
        self._primary: float | None = None
        self._has_failed = False
        self._outages = 0
        self._outages_at_opening = 0
        self._failures = 0

    @contextmanager
    def functions(self) -> Iterator[Functions]:
        """Provide the functions of the schema. Errors but conflicts lead to a new connection.

        :raises psycopg.Error: the connection cannot be opened, or a call in the block failed.
        """
        began_at = time.monotonic()
        try:
            connection = self._connection_now()
            if connection.watch:
                connection.watch.waited = 0.0
            yield self._functions
        except psycopg.Error as error:
            self._failures += 1
            if not is_conflict(error):
                self._has_failed = True
                if (error.sqlstate or "08").startswith(_WORN_OUT):
                    self.close()
                if not self._quiet:
                    self._database.lost(self.purpose, error, self._outages)
            elif not self._quiet:
                self._database.hindered(self.purpose, error, self._outages)
            raise
        self._failures = 0
        if not self._quiet:
            self._database.found(self.purpose, self._waited_since(began_at), self._outages)

    def _waited_since(self, moment: float) -> float | None:
        """Return the longest wait for an answer since then, None if there was no answer."""
        watch = self._connection.watch if self._connection else None
        return watch.waited if watch and watch.answered_at > moment else None

    @property
    def is_connected(self) -> bool:
        """Whether it has a connection, which may have broken since its last use."""
        return self._connection is not None

    @property
    def pause(self) -> float:
        """Seconds to wait before the next try."""
        return self._database.pause(self._failures)

    def _connection_now(self) -> Connection:
        database, outages = self._database, self._outages
        self._outages = database.outages
        # Once for each outage at most, because a proxy may show each connection another server.
        is_outdated = self._outages_at_opening != self._outages
        if is_outdated and database.primary not in (None, self._primary):
            self.close()
        if (self._has_failed or outages != self._outages) and not self._can_write():
            self.close()
        connection = self._connection
        if connection is None or self._has_failed:
            connection = self._replace()
        if not self._is_read_committed and database.sessions_last:
            self._functions.read_committed()
            self._is_read_committed = True
        if connection.watch:
            connection.watch.patience = self.patience
        return connection

    def _can_write(self) -> bool:
        """Whether the connection is open, and answers soon that it leads to a primary."""
        if self._connection is None or self._connection.watch is None:
            return False
        self._connection.watch.patience = min(self.patience, CHECK_SECONDS)
        try:
            return self._functions.primary() is not None
        except psycopg.Error:
            return False
        finally:
            self._connection.watch.patience = self.patience

    def _replace(self) -> Connection:
        """Return a new connection, or the present one if there is no other to be had."""
        try:
            successor = self._database.connect(self.patience)
        except psycopg.Error:
            if self._connection is None:
                raise
        else:
            self.close()
            self._connection = successor
            try:
                self._set_up(successor)
            except psycopg.Error:
                self.close()
                raise
        self._has_failed = True  # so that `opened` is called again if it fails, also in a conflict
        self._opened(self._functions)
        self._has_failed = False
        return self._connection

    def _set_up(self, connection: Connection) -> None:
        database = self._database
        rdq = self._functions = Functions(connection)
        self._pid = rdq.backend_pid()
        database.backends[self._pid] = self.purpose
        self._primary, self._outages_at_opening = rdq.primary(), self._outages
        database.primary = self._primary or database.primary
        self._is_read_committed = rdq.is_direct()
        if self._is_read_committed:
            connection.prepare_threshold = PREPARE_AFTER
            rdq.read_committed()

    def close(self) -> None:
        """Close the connection. The next use opens another one."""
        connection, self._connection = self._connection, None
        if connection is not None:
            # A pooler may have given the server process to another of our sessions already.
            if self._database.backends.get(self._pid) == self.purpose:
                self._database.backends.pop(self._pid, None)
            connection.close()
