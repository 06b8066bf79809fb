"""Runs handlers that are Python functions, each in the way that it was registered for."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextvars import Context
from functools import partial

from rdq_runner.database.queue_policies import Policies
from rdq_runner.database.sessions import Database
from rdq_runner.database.timers import Timers
from rdq_runner.execution.checkpoints import DatabaseStore, SessionPool
from rdq_runner.execution.coroutines import Attempt, Coroutines
from rdq_runner.execution.greenlets import check_threads
from rdq_runner.execution.processes import ChildProcesses
from rdq_runner.execution.threads import Call, HandlerThreads
from rdq_runner.execution.timeouts import Overdue, TimeLimits, TooManyOverdue
from rdq_runner.execution.transactions import Transactions
from rdq_runner.handlers import Handlers
from rdq_runner.tasks.attempts import attempt, version_mismatch
from rdq_runner.tasks.executors import Finish
from rdq_runner.tasks.leases import Lease, by_handler
from rdq_runner.tasks.outcomes import Outcome, describe
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.saved_values import IN_TRANSACTION
from rdq_runner.tasks.shortages import NO_THREAD, handed_back
from rdq_runner.tasks.task import offer_store, set_store
from rdq_runner.text.logs import log

Body = Callable[[Registration, Lease, float | None], Outcome]
"""Runs a handler to its end in the calling thread; the timeout is in seconds."""


class FunctionExecutor:
    """The executor of Python functions.

    An async function runs on the event loop, any other in a thread. That thread may in turn open a
    transaction for the handler, or wait for a child process that runs it.

    :param finish: takes the outcome of each attempt.
    :param give_up: called when handlers hang so that the process has to be restarted.
    :raises HandlersError: a handler cannot run in the way that it is registered for.
    """

    def __init__(
        self,
        handlers: Handlers,
        policies: Policies,
        database: Database,
        concurrency: int,
        *,
        finish: Finish,
        give_up: Callable[[TooManyOverdue], None],
    ) -> None:
        check_threads(handlers)
        tuning = database.tuning
        self._handlers = handlers
        self._policies = policies
        self._finish = finish
        self.timers = Timers("rdq-timeouts")
        self._limits = limits = TimeLimits(self.timers, finish)
        self._overdue = overdue = Overdue(concurrency, tuning.least_overdue_limit, give_up)
        self._sessions = SessionPool(database)
        self._open_store = partial(DatabaseStore, self._sessions)
        self._threads = HandlerThreads(concurrency)
        self._transactions = Transactions(database, limits, overdue, concurrency)
        self._children = ChildProcesses(handlers, limits, tuning.attempts_per_child)
        self._coroutines = Coroutines(database, limits, overdue, finish, give_up)

    @property
    def overdue(self) -> int:
        """How many handlers run on after their timeout or their lease."""
        return self._overdue.count

    def use_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Run async handlers on this loop instead of a new one. Call it before `start`."""
        self._coroutines.given_loop = loop

    def warn_of_second_loop(self) -> None:
        """Warn if the caller runs on an event loop, and async handlers will run on another."""
        try:
            is_shared = asyncio.get_running_loop() is self._coroutines.given_loop
        except RuntimeError:  # the caller has no loop
            return
        if not is_shared and any(each.is_async for each in self._handlers.registrations()):
            hint = "they must share no pool or client with your loop; or use: async with Runner(…)"
            log(logging.WARNING, "async handlers run on a second event loop", hint=hint)

    def start(self) -> None:
        """Prepare to run attempts."""
        self.timers.start()
        self._children.start()

    def run(self, leases: Sequence[Lease]) -> None:
        """Start attempts and return at once."""
        calls: list[tuple[Lease, Call]] = []
        coroutines: list[Attempt] = []
        for (queue, name), group in by_handler(leases):
            handler = self._handlers.registration(name)
            policy = self._policies.of(queue)
            timeout = policy.handler_timeout if handler.timeout is None else handler.timeout
            is_strict, body = policy.on_version_mismatch == "dead", self._body(handler)
            for lease in group:
                if handler.transactional:
                    set_store(lease.task, IN_TRANSACTION)
                else:
                    offer_store(lease.task, lease.claim, self._open_store)
                if is_strict and (mismatch := version_mismatch(handler, lease.task)):
                    self._finish(lease, mismatch)
                elif handler.is_async:
                    coroutines.append(Attempt(handler, lease, timeout))
                else:
                    calls.append((lease, partial(self._attempt, body, handler, lease, timeout)))
        if calls:
            started = self._threads.run([call for _, call in calls])
            for lease, _ in calls[started:]:
                self._finish(lease, handed_back(NO_THREAD))
        if coroutines:
            self._coroutines.run(coroutines)

    def stop(self) -> None:
        """Stop what still runs. A plain function in a thread cannot be stopped; it is abandoned."""
        self._coroutines.stop()
        self._children.stop()
        self._transactions.stop()
        self._sessions.stop()
        self._threads.stop()
        self.timers.stop()

    def _body(self, handler: Registration) -> Body:
        if handler.isolation == "process":
            return self._children.attempt
        return self._transactions.attempt if handler.transactional else self._in_this_thread

    def _in_this_thread(
        self, handler: Registration, lease: Lease, timeout: float | None
    ) -> Outcome:
        with self._limits.limit(lease, timeout, partial(self._overdue.add, lease)):
            return attempt(handler, lease.task)

    def _attempt(
        self, body: Body, handler: Registration, lease: Lease, timeout: float | None
    ) -> Callable[[], object]:
        try:
            # Each attempt has its own context, so it does not see variables that another has set.
            outcome = Context().run(body, handler, lease, timeout)
        except BaseException as error:  # a bug of rdq costs one attempt, but not the thread
            outcome = describe(error)
        return partial(self._finish, lease, outcome)
