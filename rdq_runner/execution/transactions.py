"""Runs handlers whose effects are committed together with the completion of their task.

The completion is the last statement of the handler's transaction. If the lease was lost, it changes
nothing and the transaction is rolled back; if the commit fails, the task is not completed either.
So the effects of a task in this database happen once, however often it is attempted.
Hooks are entered outside the transaction, so they see a commit that fails.

Connections are kept for later attempts, because the first calls of rdq's functions on a new one are
slow. The next handler finds nothing of the last one's: neither settings of the session, nor
changes to psycopg's object.
"""

import asyncio
import logging
import threading
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

import psycopg
from psycopg.pq import TransactionStatus

from rdq_runner.database.functions import RESET, complete, complete_async
from rdq_runner.database.pools import Pool
from rdq_runner.database.sessions import Database
from rdq_runner.database.watchdog import AsyncConnection, Connection, NoAnswer, shut
from rdq_runner.execution.timeouts import Overdue, TimeLimits
from rdq_runner.tasks import hooks
from rdq_runner.tasks.attempts import outcome_of
from rdq_runner.tasks.calls import call, call_async
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import (
    BEFORE_RULES,
    UNSENT,
    Committed,
    Failure,
    Outcome,
    Permanent,
    Release,
    describe,
)
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.shortages import handed_back
from rdq_runner.text import storable
from rdq_runner.text.logs import log
from rdq_runner.text.storable import Json

CANCEL_SECONDS: Final = 2.0
# psycopg limits each try to connect, but not the name lookup before it. The lookup needs a thread
# of the event loop's pool, and handlers may be using all of them.
TAKE_SECONDS: Final = 60.0

_REASON_BYTES: Final = 1000

# psycopg refuses commit() and rollback() in a handler, but not the statements. The setting ends
# with the transaction. That failure is permanent, because a retry could repeat committed writes.
_MARK: Final = "set local rdq.handling = 'on'"
_IS_OURS: Final = "select where current_setting('rdq.handling', true) = 'on'"
_ENDED: Final = "the handler must not end rdq's transaction; check what it has written"
_LOST: Final = Release("the lease was lost: the transaction is rolled back")
_LOCKED: Final = Release("another session holds the task: the transaction is rolled back")


class Transactions:
    """Runs plain functions in transactions.

    :param most_idle: how many idle connections are kept.
    """

    def __init__(
        self, database: Database, limits: TimeLimits, overdue: Overdue, most_idle: int
    ) -> None:
        self._database = database
        self._limits = limits
        self._overdue = overdue
        self._idle: Pool[Connection] = database.pools.new(Connection.close, most_idle)
        self._lock = threading.Lock()
        self._running: dict[Connection, Lease] = {}
        self._ended: set[Connection] = set()

    def attempt(self, handler: Registration, lease: Lease, timeout: float | None) -> Outcome:
        """Run a handler, and commit or roll back its transaction."""
        try:
            connection = self._take(lease)
        except (psycopg.Error, OSError) as error:
            return _not_started(error)
        _allow_long_statements(connection, lease)

        def interrupt() -> None:
            # In a thread of its own, because it waits for the server.
            threading.Thread(
                target=self._end, args=[connection, lease], name="rdq-cancel", daemon=True
            ).start()
            self._overdue.add(lease)

        try:
            with connection.lent(), self._limits.limit(lease, timeout, interrupt):
                return _transact(connection, handler, lease)
        finally:
            self._give_back(connection)

    def stop(self) -> None:
        """End the open transactions, whose locks would delay the next attempts of the tasks."""
        self._idle.stop()
        with self._lock:
            running = list(self._running.items())
        for connection, lease in running:
            self._end(connection, lease)

    def _take(self, lease: Lease) -> Connection:
        while connection := self._idle.take():
            _limit_statements(connection)
            try:
                connection.execute(RESET)
                break
            except psycopg.Error as error:
                connection.close()
                if isinstance(error, NoAnswer):  # each of the others could take as long
                    self._idle.clear()
        else:
            connection = self._database.connect()
        with self._lock:
            self._running[connection] = lease
        return connection

    def _give_back(self, connection: Connection) -> None:
        with self._lock:
            del self._running[connection]
            keep = _is_reusable(connection) and connection not in self._ended
            self._ended.discard(connection)
        if keep:
            self._idle.put(connection)
        else:
            connection.close()

    def _end(self, connection: Connection, lease: Lease) -> None:
        """End a connection that another thread is using, so that the server rolls back.

        The current statement is cancelled first, because the server notices a lost client only when
        the statement has ended.
        """
        with self._lock:
            if self._running.get(connection) is not lease:  # another attempt may have it by now
                return
            self._ended.add(connection)
        with suppress(psycopg.Error):
            connection.cancel_safe(timeout=CANCEL_SECONDS)
        with self._lock:
            # As long as it is running it is not closed, so its file descriptor is still valid.
            if connection in self._running:
                shut(connection)


class AsyncTransactions:
    """Runs async functions in transactions, on one event loop."""

    def __init__(self, database: Database) -> None:
        self._database = database
        # Not `close`, which needs the event loop: the one who waits for room may be blocking it.
        self._idle: Pool[AsyncConnection] = database.pools.new(lambda idle: idle.pgconn.finish())

    async def take(self) -> AsyncConnection | Release:
        """Return a connection, or the outcome of the attempt if there is none."""
        try:
            async with asyncio.timeout(TAKE_SECONDS):
                return await self._take()
        except BaseException as error:
            return _not_started(error)

    async def attempt(
        self, handler: Registration, lease: Lease, connection: AsyncConnection
    ) -> Outcome:
        """Run a handler, and commit or roll back its transaction."""
        _allow_long_statements(connection, lease)
        with connection.lent():
            outcome = await _transact_async(connection, handler, lease)
        if _is_reusable(connection):
            self._idle.put(connection)
        else:
            await connection.close()
        return outcome

    def stop(self) -> None:
        """Close the idle connections."""
        self._idle.stop()

    async def _take(self) -> AsyncConnection:
        while connection := self._idle.take():
            _limit_statements(connection)
            try:
                await connection.execute(RESET)
            except psycopg.Error as error:
                await connection.close()
                if isinstance(error, NoAnswer):
                    self._idle.clear()
            else:
                return connection
        return await self._database.connect_async()


def _transact(connection: Connection, handler: Registration, lease: Lease) -> Outcome:
    ended: Outcome | None = None
    try:
        with hooks.enter(handler.hooks, lease.task):
            ended = _commit(connection, handler, lease)
            lease.is_committed = isinstance(ended, Committed)
    except BaseException as error:
        lease.is_committing = lease.is_committed
        return _failed(error, connection.session_end.error, handler, lease, ended)
    return ended


async def _transact_async(
    connection: AsyncConnection, handler: Registration, lease: Lease
) -> Outcome:
    ended: Outcome | None = None
    try:
        async with await hooks.enter_async(handler.hooks, lease.task):
            ended = await _commit_async(connection, handler, lease)
            lease.is_committed = isinstance(ended, Committed)
    except BaseException as error:
        lease.is_committing = lease.is_committed
        return _failed(error, connection.session_end.error, handler, lease, ended)
    return ended


def _commit(connection: psycopg.Connection[Any], handler: Registration, lease: Lease) -> Outcome:
    """Call a handler and complete its task, in one transaction."""
    outcome = _LOST
    with connection.transaction() as transaction:
        connection.execute(_MARK)
        try:
            call(handler.function, lease.task, connection)
        finally:
            with suppress(psycopg.Error):  # then the completion fails too
                if _can_answer(connection) and connection.execute(_IS_OURS).rowcount == 0:
                    raise Permanent(_ENDED)
        try:
            if complete(connection, lease.claim):
                lease.is_committing = True
                return Committed()
        except psycopg.errors.LockNotAvailable:  # not the handler's fault
            outcome = _LOCKED
        raise psycopg.Rollback(transaction)
    return outcome


async def _commit_async(
    connection: psycopg.AsyncConnection[Any], handler: Registration, lease: Lease
) -> Outcome:
    outcome = _LOST
    async with connection.transaction() as transaction:
        await connection.execute(_MARK)
        try:
            await call_async(handler.function, lease.task, connection)
        finally:
            with suppress(psycopg.Error):  # then the completion fails too
                if _can_answer(connection) and (await connection.execute(_IS_OURS)).rowcount == 0:
                    raise Permanent(_ENDED)
        try:
            if await complete_async(connection, lease.claim):
                lease.is_committing = True
                return Committed()
        except psycopg.errors.LockNotAvailable:  # not the handler's fault
            outcome = _LOCKED
        raise psycopg.Rollback(transaction)
    return outcome


def _only_finds_it_lost(error: BaseException) -> bool:
    kind = type(_unwrapped(error))
    is_invalidated = (kind.__module__, kind.__name__) == ("sqlalchemy.exc", "PendingRollbackError")
    return kind is psycopg.OperationalError or is_invalidated


def _can_answer(connection: psycopg.BaseConnection[Any]) -> bool:
    return connection.info.transaction_status in (TransactionStatus.IDLE, TransactionStatus.INTRANS)


def _not_started(error: BaseException) -> Release:
    """Hand back a task whose handler was not called, so that it costs the task no attempt."""
    why = next(iter(str(error).splitlines()), "") or type(error).__name__
    reason = storable.text(f"no connection for a transaction: {why}", _REASON_BYTES)
    return handed_back(reason)


def _allow_long_statements(connection: Connection | AsyncConnection, lease: Lease) -> None:
    """Let a handler's statements take any time while its lease is kept.

    Once the lease is lost, waiting is useless: either the server is silent, or the transaction will
    be rolled back.
    """
    if connection.watch:
        connection.watch.excused = lambda: not lease.lost


def _limit_statements(connection: Connection | AsyncConnection) -> None:
    if connection.watch:
        connection.watch.excused = None


def _is_reusable(connection: psycopg.Connection[Any] | psycopg.AsyncConnection[Any]) -> bool:
    idle = TransactionStatus.IDLE
    return (
        not connection.closed
        and connection.autocommit
        and connection.info.transaction_status == idle
    )


def _failed(
    error: BaseException,
    session_end: psycopg.Error | None,
    handler: Registration,
    lease: Lease,
    ended: Outcome | None,
) -> Outcome:
    """Return the outcome of an attempt that raised an exception.

    :param session_end: the error with which the server has ended the session, if it has.
    :param ended: how the transaction had ended before, which a hook can no longer change.
    """
    if ended is not None:
        kind = type(error).__name__
        log(logging.ERROR, "hook failed after the transaction", **lease.labels, error_type=kind)
        return ended
    outcome = outcome_of(error, handler, lease.task)
    if not isinstance(outcome, Failure):
        return outcome
    # The server's error only names the failure. Hooks and `errors` meet the one that was raised.
    if session_end and _only_finds_it_lost(error):
        reason = describe(session_end)
        outcome = replace(outcome, type=reason.type, message=reason.message)
    # A lost connection is like one that was never made: its transaction was rolled back, but the
    # handler may have had an effect elsewhere. If the commit succeeded and only its answer was
    # lost, the task is completed, and this report is stale.
    is_lost = issubclass(type(_unwrapped(error)), psycopg.OperationalError)
    if outcome.error_class is None and is_lost:
        chain: Json = [{"type": outcome.type}, BEFORE_RULES, UNSENT]
        return replace(outcome, chains=[chain], raised=None)
    return outcome


def _unwrapped(error: BaseException) -> BaseException:
    """Return the driver's error if SQLAlchemy has wrapped one, and otherwise the error itself."""
    cause = error.__cause__ if type(error).__module__ == "sqlalchemy.exc" else None
    return error if cause is None else cause
