"""Keeps the call of a plain function that its caller has cancelled, as a timeout around it does.

The call is stored on its caller's event loop, and the caller waits a moment for that, unless the
database is away. If the caller goes on first, a thread stands by. It takes over when that loop or
the pool ends, and the process waits for it at exit. The call has its id, so a repeat does no harm.

``sql/engine/cancelled_call.sql`` says what becomes of it.
"""

import asyncio
import atexit
import logging
import os
import sys
import threading
import time
from collections import defaultdict
from collections.abc import Hashable
from contextlib import closing, nullcontext, suppress
from contextvars import copy_context
from functools import partial
from typing import Any, Final, cast

from rdq_runner.database.sessions import CONNECT_SECONDS
from rdq_runner.producers import outages
from rdq_runner.producers.connections import is_source
from rdq_runner.producers.detours import source_of
from rdq_runner.producers.guarded_work import GuardedWork
from rdq_runner.producers.outage_errors import is_closed_pool
from rdq_runner.producers.own_connection import LastingExecutor
from rdq_runner.producers.spare_connection import SpareConnection
from rdq_runner.tasks.outcomes import Failure, describe
from rdq_runner.tasks.running import current_task
from rdq_runner.text.logs import log

LONGEST_DELAY_SECONDS: Final = 1.5
"""How long a cancellation waits until its call is stored."""
MOST_WAITING: Final = 10_000
"""How many cancelled calls of a process wait for a database that is away."""

_MESSAGE: Final = "its caller cancelled the call, which may have had its effect"


async def keep(connection: object, work: GuardedWork, cancel: asyncio.CancelledError) -> None:
    """Store the call as a dead letter. The caller must raise `cancel`, so errors are logged."""
    if (task := current_task()) and task.cancellation.is_requested:
        return  # the runner has stopped a handler, whose task stands for all its calls
    described = describe(cancel)
    failure = Failure(described.type, _MESSAGE, described.stack, error_class=cast(Any, "CANCELLED"))
    source = connection if is_source(connection) else source_of(connection)
    # anyio repeats its cancel at each await, unless that is shielded.
    anyio = sys.modules.get("anyio")
    with anyio.CancelScope(shield=True) if anyio else nullcontext():
        if source is not None:
            # Functions that call each other share the delay of one cancellation.
            until = vars(cancel).setdefault("_rdq_until", time.monotonic() + LONGEST_DELAY_SECONDS)
            await _Call(source, work, failure).wait(until - time.monotonic())
        else:
            await _join(connection, work, failure)


async def _join(connection: Any, work: GuardedWork, failure: Failure) -> None:
    """Use a connection of asyncpg in a savepoint, and leave nothing running on it."""
    try:
        async with asyncio.timeout(LONGEST_DELAY_SECONDS), connection.transaction():
            task_id = await work.hand_over_async(connection, failure)
    except BaseException as error:
        _log_lost(work, error)
        if not isinstance(error, Exception):
            raise
    else:
        _log_kept(work, task_id)


class _Call:
    """A cancelled call, from its cancellation until it is stored or given up."""

    def __init__(self, source: object, work: GuardedWork, failure: Failure) -> None:
        self.is_settled = self.is_stored = False
        # A short wait is meant to spare the caller, who does not wait for this call.
        self._deadline = time.monotonic() + max(work.patience or 0, outages.PATIENCE_SECONDS)
        self._source, self._work, self._failure = source, work, failure
        self._loop, self._context = asyncio.get_running_loop(), copy_context()
        self._is_left = self._is_taken_over = self._is_alone = False
        self._may_go_on = asyncio.Event()
        work.on_outage = self._note_outage
        self._storing = outages.in_background(self._store(source))
        self._storing.add_done_callback(self._note_end)

    async def wait(self, seconds: float) -> None:
        """Wait until the call is stored or meets an outage, and leave the rest to the standby."""
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self._may_go_on.wait()
        finally:
            self._is_left = True
            if not self.is_settled:
                _standbys[os.getpid()].add(self)

    def watch(self, spares: dict[Hashable, SpareConnection], stored_at: float) -> None:
        """Go on in the current event loop if the caller's cannot, and end a try that hangs.

        :param stored_at: when another call was last stored. A backlog that moves gets more time.
        """
        if not self._is_taken_over:
            has_ended = self._storing.done() or self._storing.cancelling() or self._loop.is_closed()
            if not (has_ended or self._loop.is_running()):
                if threading.main_thread().is_alive():
                    return  # as between two calls of run_until_complete
                has_ended = True
            if has_ended:
                self._is_taken_over, self._deadline = True, max(self._deadline, time.monotonic())
                spare = spares[outages.source_key(self._source)]
                self._storing = self._context.run(outages.in_background, self._store_on(spare))
        if time.monotonic() > max(self._deadline, stored_at) + CONNECT_SECONDS:
            self.give_up(TimeoutError())

    def leave_alone(self) -> None:
        """Let it go on in its caller's event loop, without a standby."""
        self._is_alone = True
        if self._storing.done():
            self._note_end(self._storing)

    def give_up(self, error: BaseException) -> None:
        """Log that the call is lost, and end its tries."""
        if not self.is_settled:
            self.is_settled = True
            _log_lost(self._work, error)
        with suppress(RuntimeError):  # the loop is closed
            self._storing.get_loop().call_soon_threadsafe(self._storing.cancel)

    def _note_end(self, _: object) -> None:
        self._may_go_on.set()
        if self._is_alone:
            self.give_up(asyncio.CancelledError())

    def _note_outage(self) -> None:
        if not self._is_left and len(_standbys[os.getpid()].calls) >= MOST_WAITING:
            raise OverflowError("too many cancelled calls wait for the database")
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._may_go_on.set)

    async def _store_on(self, spare: SpareConnection) -> None:
        async with spare.turn:
            if not self.is_settled:
                await self._store(partial(spare.in_place_of, self._source))

    async def _store(self, source: object) -> None:
        self._work.patience = max(self._deadline - time.monotonic(), 0)
        try:
            task_id = await self._work.hand_over_async(source, self._failure)
        except Exception as error:
            if source is not self._source or not (self._is_taken_over or is_closed_pool(error)):
                self.give_up(error)
        else:
            self.is_settled = self.is_stored = True
            _log_kept(self._work, task_id)


class _Standby:
    """The calls whose callers have gone on. It has a thread for as long as there are any."""

    def __init__(self) -> None:
        self.calls: list[_Call] = []
        self._lock = threading.Lock()

    def add(self, call: _Call) -> None:
        # A daemon thread that goes on cancelling calls must not keep its process from ending.
        if threading.current_thread().daemon and not threading.main_thread().is_alive():
            call.leave_alone()
            return
        try:
            with self._lock:
                if not self.calls:
                    threading.Thread(target=self._run, name="rdq-standby", daemon=False).start()
                self.calls.append(call)
        except RuntimeError:  # no thread can be started
            call.leave_alone()

    def _run(self) -> None:
        # Not asyncio.run(), which would wait for a driver that hangs although it was cancelled.
        try:
            with closing(asyncio.SelectorEventLoop()) as loop:
                loop.set_default_executor(LastingExecutor(thread_name_prefix="rdq-standby"))
                loop.run_until_complete(self._watch())
        except Exception:  # no file descriptor is free, or gevent allows no second event loop
            with self._lock:
                calls, self.calls = self.calls, []
            for call in calls:
                call.leave_alone()

    async def _watch(self) -> None:
        spares: dict[Hashable, SpareConnection] = defaultdict(SpareConnection)
        stored_at = time.monotonic()
        while calls := self._unsettled():
            for call in calls:
                call.watch(spares, stored_at)
            await asyncio.sleep(outages.PAUSE_SECONDS)
            if any(call.is_stored for call in calls):
                stored_at = time.monotonic()
        for spare in spares.values():
            await spare.close()

    def _unsettled(self) -> list[_Call]:
        with self._lock:
            self.calls = [call for call in self.calls if not call.is_settled]
            return [*self.calls]


# By process id, so that a fork neither stores the calls of its parent nor waits for them.
_standbys: Final[dict[int, _Standby]] = defaultdict(_Standby)


@atexit.register
def _give_up_all() -> None:
    """Log what is left if the wait at exit was interrupted."""
    for call in _standbys[os.getpid()].calls:
        call.give_up(KeyboardInterrupt())


def _log_kept(work: GuardedWork, task_id: object) -> None:
    if task_id:
        route = {"queue": work.queue, "handler": work.handler}
        log(logging.WARNING, "cancelled call kept", task=task_id, **route)


def _log_lost(work: GuardedWork, error: BaseException) -> None:
    route = {"queue": work.queue, "handler": work.handler}
    log(logging.ERROR, "cancelled call not stored", error_type=type(error).__name__, **route)
