"""Runs async handlers, all on one event loop in a thread of its own.

A handler that blocks the loop delays all others. A loop that no longer responds is therefore
abandoned: it finishes what it has started, and everything else starts on a new loop.
"""

import asyncio
import logging
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass
from typing import Any, Final

from rdq_runner.database.sessions import Database
from rdq_runner.database.timers import Timer
from rdq_runner.execution.timeouts import HandlerCall, Overdue, TimeLimits
from rdq_runner.execution.transactions import AsyncTransactions
from rdq_runner.tasks.attempts import attempt_async
from rdq_runner.tasks.executors import Finish
from rdq_runner.tasks.handlers import Registration
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Outcome, Release
from rdq_runner.tasks.shortages import handed_back, shortage
from rdq_runner.text.logs import say

STOP_SECONDS: Final = 2.0


class EventLoop:
    """An event loop in a daemon thread."""

    def __init__(self, database: Database) -> None:
        self.transactions = AsyncTransactions(database)
        self._loop = asyncio.new_event_loop()
        self._closing = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._sweep_at = 0
        self._main = self._loop.create_task(self._serve())
        self._thread = threading.Thread(target=self._run, name="rdq-async", daemon=True)
        self._thread.start()

    def submit(self, coroutines: Iterable[Coroutine[Any, Any, None]]) -> None:
        """Run coroutines, which must not raise. The iterable is read in the loop's thread."""
        self.call(lambda: self._start(coroutines))

    def call(self, function: Callable[[], object]) -> None:
        """Call a function in the loop's thread, unless the loop is closed."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(function)

    def drain(self) -> None:
        """End the loop when everything that runs on it has ended."""
        self.call(self._closing.set)

    def stop(self) -> None:
        """Cancel everything that runs, and end the loop."""
        self.call(self._cancel)
        self.drain()

    def join(self, seconds: float) -> None:
        """Wait for the thread to end, at most for `seconds`."""
        self._thread.join(seconds)

    def _start(self, coroutines: Iterable[Coroutine[Any, Any, None]]) -> None:
        # Finished tasks are dropped in bulk. A callback for each would double the loop's work.
        if len(self._tasks) >= self._sweep_at:
            self._sweep()
        for coroutine in coroutines:
            # Each attempt has its own context, so it does not see variables that another has set.
            self._tasks.add(self._loop.create_task(coroutine, context=Context()))

    def _sweep(self) -> None:
        self._tasks = {task for task in self._tasks if not task.done()}
        self._sweep_at = 2 * len(self._tasks)

    def _cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _serve(self) -> None:
        await self._closing.wait()
        while self._tasks:
            await asyncio.wait(self._tasks)
            self._sweep()
        await self.transactions.close()

    def _run(self) -> None:
        while not self._main.done():
            try:
                self._loop.run_until_complete(self._main)
            except BaseException as error:
                # A task that a handler left behind can raise SystemExit, which asyncio lets
                # through.
                say(logging.ERROR, "event loop interrupted", error_type=type(error).__name__)
        with suppress(Exception):
            self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()


@dataclass(eq=False, slots=True)
class Attempt:
    """One call of an async handler; the timeout is in seconds."""

    handler: Registration
    lease: Lease
    timeout: float | None
    batch: "_Batch | None" = None


@dataclass(eq=False, slots=True)
class _Batch:
    """Attempts that were sent to a loop together.

    :param waiting: how many of them have not started yet.
    :param check: checks after a while that all have started.
    """

    loop: EventLoop
    waiting: int
    check: Timer | None = None


class Coroutines:
    """Runs async handlers.

    :param finish: takes the outcome of each attempt.
    """

    def __init__(
        self, database: Database, limits: TimeLimits, overdue: Overdue, finish: Finish
    ) -> None:
        self._database = database
        self._limits = limits
        self._overdue = overdue
        self._finish = finish
        self._lock = threading.Lock()
        self._loop: EventLoop | None = None
        self._abandoned: list[EventLoop] = []
        self._waiting: set[Attempt] = set()
        self._running: set[Attempt] = set()

    def run(self, attempts: Sequence[Attempt]) -> None:
        """Start attempts and return at once."""
        with self._lock:
            self._waiting.update(attempts)
        self._start_waiting(attempts)

    def _start_waiting(self, attempts: Sequence[Attempt]) -> None:
        """Send attempts to a loop, except those that have started on an abandoned one meanwhile."""
        with self._lock:
            waiting = [attempt for attempt in attempts if attempt in self._waiting]
            if not waiting:
                return
            try:
                loop = self._loop = self._loop or EventLoop(self._database)
            except (OSError, RuntimeError) as error:  # the system allows no new loop or thread
                short = shortage(error)
                if short is None:
                    raise
                self._waiting.difference_update(waiting)
            else:
                self._submit(waiting, loop)
                return
        for attempt in waiting:
            self._finish(attempt.lease, handed_back(short))

    def _submit(self, attempts: Sequence[Attempt], loop: EventLoop) -> None:
        batch = _Batch(loop, len(attempts))
        batch.check = self._limits.timers.after(
            self._database.tuning.blocked_loop_seconds, lambda: self._check_started(batch)
        )
        for attempt in attempts:
            attempt.batch = batch
        # The caller holds the lock. So the loop cannot be abandoned, and end, before it has these.
        loop.submit(self._attempt(attempt, batch) for attempt in attempts)

    def stop(self) -> None:
        """Hand back the tasks whose handlers still run, and cancel these handlers."""
        with self._lock:
            running = [*self._running, *self._waiting]
            loops = [*self._abandoned, *([self._loop] if self._loop else [])]
        for attempt in running:
            self._finish(attempt.lease, Release("shutdown"))
        for loop in loops:
            loop.stop()
        if self._loop:
            self._loop.join(STOP_SECONDS)

    async def _attempt(self, attempt: Attempt, batch: _Batch) -> None:
        with self._lock:
            if attempt not in self._waiting:
                return  # it has started on another loop
            self._waiting.discard(attempt)
            self._running.add(attempt)
            self._record_start(attempt)
        try:
            outcome = await self._outcome(attempt, batch.loop)
        finally:
            with self._lock:
                self._running.discard(attempt)
        self._finish(attempt.lease, outcome)

    async def _outcome(self, attempt: Attempt, loop: EventLoop) -> Outcome:
        handler, lease = attempt.handler, attempt.lease
        if handler.transactional:
            # The time to connect does not count towards the handler's timeout.
            connection = await loop.transactions.take()
            if isinstance(connection, Release):
                return connection
            outcome = loop.transactions.attempt(handler, lease, connection)
        else:
            outcome = attempt_async(handler, lease.task)
        if attempt.timeout is None:
            return await outcome
        return await self._in_time(attempt, attempt.timeout, loop, outcome)

    def _record_start(self, attempt: Attempt) -> None:
        # This is the attempt's latest batch. The attempt may start on an abandoned loop although it
        # was sent to a new one too.
        batch = attempt.batch
        if batch:
            batch.waiting -= 1
            if not batch.waiting and batch.check:
                self._limits.timers.cancel(batch.check)

    async def _in_time(
        self, attempt: Attempt, timeout: float, loop: EventLoop, outcome: Awaitable[Outcome]
    ) -> Outcome:
        lease = attempt.lease
        call = HandlerCall(**lease.labels)
        task = asyncio.current_task()
        assert task
        late = lambda: self._cancel(loop, task, call)  # noqa: E731
        try:
            with self._limits.limit(lease, timeout, late):
                return await outcome
        finally:
            self._overdue.end(call)

    def _cancel(self, loop: EventLoop, task: asyncio.Task[Any], call: HandlerCall) -> None:
        """Cancel a handler; if its loop does not respond, abandon the loop."""
        responded = threading.Event()
        loop.call(task.cancel)
        loop.call(responded.set)

        def check() -> None:
            self._overdue.add(call)
            if not responded.is_set():
                self._abandon(loop)

        self._limits.timers.after(self._database.tuning.cancel_seconds, check)

    def _check_started(self, batch: _Batch) -> None:
        with self._lock:
            late = batch.waiting > 0
        if late:
            self._abandon(batch.loop)

    def _abandon(self, loop: EventLoop) -> None:
        """Let a blocked loop finish what it has started, and start the rest on a new one."""
        with self._lock:
            if self._loop is not loop:
                return
            self._loop = None
            self._abandoned.append(loop)
            waiting = list(self._waiting)
        say(logging.WARNING, "an async handler blocks its event loop: others begin on a new one")
        loop.drain()
        self._start_waiting(waiting)
