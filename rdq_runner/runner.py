"""A runner: its threads, how they are connected, and how they start and stop.

All threads are daemons, so none of them keeps the process alive.

These five work with the database, each on a connection of its own:

=============  ==================================  ==========================================
thread         what it does                        what wakes it
=============  ==================================  ==========================================
rdq-claims     claims tasks and starts their       a notification, the time of the next due
               attempts; calls ``rdq.upkeep``      task, a free slot, a report that makes
                                                   room in a lane, the poll interval
rdq-reports    reports how attempts ended; after   the end of an attempt
               successes in lanes, claims too
rdq-heartbeat  renews the leases                   a third of the shortest lease; a new lease
                                                   that is shorter; a report that failed;
                                                   a waiting task that must be confirmed
rdq-listener   hears PostgreSQL's notifications    a notification
rdq-registry   updates ``rdq.runners``             about every 5 seconds
=============  ==================================  ==========================================

When one of the first four finds the database again after an outage, it wakes the first three.

These run the handlers. They get attempts from rdq-claims and hand each outcome to `_finish`, which
starts the next task that was claimed ahead, and wakes rdq-reports:

=============  =================================================================================
rdq-slot-N     a plain function each; started when all others are busy, and kept for later
rdq-async      all async functions, on one event loop; under ``async with``, the caller's does
rdq-callbacks  all callbacks, once there is an endpoint; starts unnamed threads to look up hosts
rdq-timeouts   interrupts handlers after a timeout or a lost lease; watches the event loop; gives
               back tasks that have waited for too long
=============  =================================================================================

These exist only when they are needed:

===============  ===============================================================================
rdq-after        calls the hooks of `Handlers.after` for what rdq-reports has reported
rdq-checkpoint   reads and saves the checkpoints of async handlers; at most eight
rdq-watchdog     gives up connections whose server does not answer
rdq-cancel       asks the server to cancel one statement, and ends
rdq-health       serves ``/metrics``, ``/healthz`` and ``/readyz``, with a thread for each request
rdq-queuegauges  reads the gauges of the queues for a scrape; ends after 90 seconds without one
rdq-recount      counts the tasks of large queues, and ends
rdq-log          writes the log of ``rdq-runner run``; belongs to the process, not to the runner
rdq-systemd      feeds the watchdog of systemd for ``rdq-runner run``; belongs to the process too
rdq-stop         runs `Runner.stop` while its caller waits for a second signal, or runs its loop
===============  ===============================================================================

`Runner.stop` ends them in this order. First rdq-claims ends, and the tasks that were claimed ahead
start or are given back. The handlers are asked to stop, and have the rest of the grace period to do
so. Then the threads that run handlers end, and what they did not finish is handed back. rdq-reports
has 10 more seconds to deliver all outcomes while rdq-heartbeat keeps their leases, and rdq-after
has what is left of that time. Then the rest ends.

If one of the first four threads fails, the runner cannot do its work: `Runner.run` then stops it
and raises the error. After `Runner.start` that is up to the application, which finds the error in
`Runner.error`.
"""

import asyncio
import logging
import os
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from datetime import timedelta
from enum import Enum, auto
from queue import Empty, SimpleQueue
from types import EllipsisType
from typing import Final, Self

from prometheus_client import CollectorRegistry

from rdq_runner.callbacks import signatures
from rdq_runner.callbacks.destinations import Destinations
from rdq_runner.callbacks.egress import Egress
from rdq_runner.callbacks.on_demand import CallbacksOnDemand
from rdq_runner.database.functions import Functions
from rdq_runner.database.queue_policies import Policies
from rdq_runner.database.session_loop import Loop, Wakeup
from rdq_runner.database.sessions import Database, Session
from rdq_runner.execution import signals
from rdq_runner.execution.functions import FunctionExecutor
from rdq_runner.handlers import Handlers, after_hooks, apply_integrations, named_queues
from rdq_runner.monitoring.health import Health
from rdq_runner.monitoring.monitor import Monitor
from rdq_runner.monitoring.registry import Entry
from rdq_runner.tasks.executors import Routes
from rdq_runner.tasks.leases import Lease, Leases
from rdq_runner.tasks.outcomes import Failure, Outcome, Release, Snoozed, Success
from rdq_runner.tasks.running import tell_children
from rdq_runner.text import storable
from rdq_runner.text.logs import LogThrottle, log, on_node
from rdq_runner.tuning import DEFAULTS, Tuning
from rdq_runner.worker.after_hooks import AfterHooks
from rdq_runner.worker.ahead import Ahead
from rdq_runner.worker.claim_plan import ClaimPlan
from rdq_runner.worker.claim_schedule import ClaimSchedule
from rdq_runner.worker.claims import Claims
from rdq_runner.worker.declarations import Declarations
from rdq_runner.worker.heartbeat import Heartbeat
from rdq_runner.worker.limits import Limits
from rdq_runner.worker.listener import Listener
from rdq_runner.worker.reports import Reports
from rdq_runner.worker.resends import Resends
from rdq_runner.worker.starts import Starts

# After the grace period, how long to try to report the remaining outcomes.
REPORT_SECONDS: Final = 10.0
# How long to wait for threads that may be waiting for a database that does not answer.
JOIN_SECONDS: Final = 10.0
# The longest time until a signal is noticed.
SIGNAL_SECONDS: Final = 0.5
# The most tasks that one claim may ask the database for.
MOST_CONCURRENCY: Final = 10_000
_NAME_BYTES: Final = 200
_ABANDONED: Final = Release("the lease was lost: the handler was interrupted")


class _Event(Enum):
    """What wakes `Runner.run`."""

    STOP_REQUESTED = auto()
    STOPPED = auto()


class Runner:
    """Runs the tasks of some queues with your handlers.

    Use ``run()`` if the process does nothing else. Inside an application use ``start()`` and, from
    any thread, ``stop()``; or put the application's work into a ``with Runner(…):`` block.

    Under asyncio, use ``async with Runner(…):``. Async handlers then run on your loop, and can
    share your pools and clients. Otherwise they run on a second loop, and must share none. Leaving
    the block stops the runner without blocking the loop, and a cancellation meanwhile ends the
    grace period. Do not call `stop` on the loop, whose handlers could not end. Leave the block
    before the loop ends: ``asyncio.run`` cancels what is left, which fails those attempts.

    A runner keeps all state in the database. If it dies, other runners take over its tasks when
    their leases expire.

    It renews a lease for as long as the handler runs, unless C code holds the GIL. Only `run`
    installs signal handlers. A runner that cannot work logs ``runner cannot go on`` and sets
    `error`, which leaving the block raises.

    Plain handlers also run under gevent, if it patches the process before the runner is imported.
    So if your modules call ``patch_all()``, start the runner as ``python -m gevent.monkey --module
    rdq_runner run …``; ``rdq-runner dev`` does that by itself. A runner refuses to start after a
    later patch, with async handlers under gevent, and with eventlet's threads.

    The command ``rdq-runner run`` also raises the garbage collector's threshold to 5,000, and
    freezes what was loaded at startup. If your handlers create large reference cycles, call
    ``gc.set_threshold()`` on import. At its end, the command terminates ``multiprocessing``
    children, runs ``atexit`` functions, and exits even if threads remain.

    :param dsn: a libpq connection string or URI. libpq's environment variables, such as ``PGHOST``,
        supply what it does not contain. It may be a function that returns one: the runner calls it
        before each connect, from any of its threads, so that a password can expire.
    :param queues: the names of the queues to work on; by default those that the handlers name, and
        then each must name one. A mapping also sets how many tasks of a queue may run at once,
        where None sets no limit. None instead of queues means all queues that the database role may
        work on. A queue that is dropped or forbidden after the start is left out until it is back.
    :param handlers: the functions that run the tasks.
    :param concurrency: how many tasks may run at once in total, up to 10,000.
    :param name: the runner's name in the history of each task; by default the host name and the
        process id.
    :param code_version: recorded with each attempt, so that you can find failures that began with a
        deployment.
    :param lease: after how many seconds without a sign of life others may take over a task of this
        runner. None means the setting of each queue.
    :param poll_interval: how many seconds an idle runner waits before it looks for tasks that no
        notification has announced.
    :param grace: how many seconds running handlers have to end when the runner stops, and when
        their task is cancelled or reclaimed.
    :param max_unreported: stop claiming while this many outcomes could not be reported to the
        database.
    :param claim_ahead: while handlers are quick, claim tasks before a slot is free for them. They
        wait for at most a second. It is off if a handler or a queue has a limit of its own here,
        and where no notification of a cancel would arrive.
    :param reuse_connections: send an HTTPS callback on an idle connection if its task may be
        repeated. With False, each gets a new connection.
    :param metrics_port: serve ``/metrics``, ``/healthz`` and ``/readyz`` on this port. 0 chooses a
        free port, None serves nothing.
    :param metrics_address: the address to serve them on.
    :param registry: the Prometheus registry for the metrics. None creates one for this runner.
    :param allow_destinations: networks, addresses and host names that HTTP callbacks may connect
        to, in addition to the public internet.
    :param client_certificates: the certificates that callbacks offer (mutual TLS), each as
        ``HOST=FILE`` or ``HOST=CERTIFICATE,KEY``, with PEM files. Renewed files need no restart.
        They need the extra ``mtls``.
    :param egress_proxy: the forward proxy of all callbacks: ``http://[USER:PASSWORD@]HOST:PORT``.
        None means no proxy, whatever ``HTTPS_PROXY`` says.
    :param bypass_proxy: host names, addresses and networks that are called without the proxy.
    :param secret_prefixes: the name of an environment variable with the signing secret of a
        callback must start with one of these. Empty allows every name.
    :param log_errors: log the message and the stack of each failed attempt. This is meant for
        development, because they may contain secrets.
    :param tuning: internal times and limits, for tests. They can change in any release.
    :raises HandlersError: a handler with ``isolation="process"`` cannot be imported by a child
        process, or gevent or eventlet has patched the threads in a way that would hang the runner.
    :raises ValueError: an argument or a `HandlerPolicy` has an impossible value, neither `queues`
        nor a handler names its queue, a file of a client certificate cannot be used, or another
        runner uses the registry.
    :raises psycopg.ProgrammingError: `dsn` is not a valid connection string.
    """

    def __init__(
        self,
        dsn: str | Callable[[], str] = "",
        *,
        queues: Sequence[str] | Mapping[str, int | None] | EllipsisType | None = ...,
        handlers: Handlers,
        concurrency: int = 8,
        name: str | None = None,
        code_version: str | None = None,
        lease: float | None = None,
        poll_interval: float = 5.0,
        grace: float = 30.0,
        max_unreported: int = 1000,
        claim_ahead: bool = True,
        reuse_connections: bool = True,
        metrics_port: int | None = None,
        metrics_address: str = "127.0.0.1",
        registry: CollectorRegistry | None = None,
        allow_destinations: Sequence[str] = (),
        client_certificates: Sequence[str] = (),
        egress_proxy: str | None = None,
        bypass_proxy: Sequence[str] = (),
        secret_prefixes: Sequence[str] = (),
        log_errors: bool = False,
        tuning: Tuning = DEFAULTS,
    ) -> None:
        if not 1 <= concurrency <= MOST_CONCURRENCY:
            raise ValueError(f"concurrency is {concurrency}: give 1 to {MOST_CONCURRENCY}")
        if isinstance(queues, EllipsisType):
            try:
                queues = named_queues(handlers)
            except ValueError as error:
                raise ValueError(
                    f"{error}: give each handler a queue=, or the runner queues="
                ) from None
        egress = Egress.parse(client_certificates, egress_proxy, bypass_proxy)
        self.name = storable.text(name or f"{socket.gethostname()}:{os.getpid()}", _NAME_BYTES)
        """The runner's name in the history."""
        self.error: BaseException | None = None
        """The error after which the runner could not go on, if any."""
        self.interrupted = 0
        """How many handlers were still running when the last grace period ended."""
        self._grace = grace
        self._log_errors = log_errors
        self._metrics_at = (metrics_address, metrics_port)
        self._events: SimpleQueue[_Event] = SimpleQueue()
        self._hurried = False
        self._stop_once = threading.Lock()
        self._stopped = threading.Event()
        self._threads: dict[Loop, threading.Thread] = {}
        self._log_throttle = LogThrottle()
        self._kinds_of_failure = LogThrottle(seconds=3600, most=100)

        plan = ClaimPlan(
            queues=None if queues is None else list(queues),
            bounds=_bounds(queues),
            runner=self.name,
            code_version=code_version and storable.text(code_version, _NAME_BYTES),
            concurrency=concurrency,
            lease=None if lease is None else timedelta(seconds=lease),
            poll_seconds=poll_interval,
        )

        # What the threads share. Two of them are woken by threads that are created before them, so
        # what wakes them comes first.
        self._database = database = Database(dsn, f"rdq-runner {self.name}", tuning)
        self._leases = leases = Leases()
        self._policies = Policies()
        self._wake_reports = Wakeup()
        self._resends = Resends(reuse_connections, self._wake_heartbeat)
        apply_integrations(handlers)
        declarations = Declarations(handlers)
        self._after = AfterHooks(after_hooks(handlers), self._hooks_progressed)
        # A task that a limit of this runner holds back would keep all behind it waiting.
        may_wait = claim_ahead and not plan.bounds and not handlers.limits()
        self._ahead = ahead = Ahead(leases, concurrency, max_unreported if may_wait else 0, tuning)
        self._schedule = schedule = ClaimSchedule(
            concurrency,
            free=ahead.room,
            # Without the heartbeat, each long task would lose its lease and an attempt.
            is_backlog_full=lambda: (
                leases.finished_count >= max_unreported
                or leases.outrun_reports
                or self._after.is_full
                or database.lacks("heartbeat")
            ),
            least_pause_seconds=tuning.least_pause_seconds,
        )

        # What runs the handlers.
        self._functions = FunctionExecutor(
            handlers,
            self._policies,
            database,
            concurrency,
            finish=self._finish,
            give_up=self._give_up,
        )
        self._callbacks = CallbacksOnDemand(
            self._finish,
            Destinations.parse(allow_destinations),
            signatures.within(os.environ, secret_prefixes),
            may_resend=self._resends.ask,
            egress=egress,
            concurrency=concurrency,
        )
        self._executors = (self._functions, self._callbacks)
        self._routes = routes = Routes(dict.fromkeys(handlers, self._functions))
        limits = Limits(handlers.limits(), self._policies.queues)
        self._starts = Starts(
            routes,
            limits,
            leases,
            self._functions.timers,
            slots=concurrency,
            longest_wait=tuning.longest_wait_seconds,
            finish=self._finish,
            gave_back=self._gave_back,
            give_up=self._give_up,
            confirm_after=tuning.confirm_after_seconds,
            confirm=self._confirm,
        )

        # What others see of the runner.
        self._monitor = Monitor(
            database,
            leases,
            Entry(
                runner=self.name,
                code_version=plan.code_version,
                queues=plan.queues,
                concurrency=concurrency,
            ),
            lambda queue, handler: routes.find(queue, handler) is not None,
            lambda: self._functions.overdue,
            registry,
        )
        metrics = self._monitor.metrics

        # The threads that work with the database.
        self._heartbeat = Heartbeat(
            Session(database, "heartbeat"),
            leases,
            plan.lease,
            metrics.lost,
            self._abandon_later,
            self._starts.confirmed,
            self._resends,
        )
        self._claims = Claims(
            database,
            plan,
            schedule,
            routes,
            limits,
            leases,
            ahead,
            self._starts,
            metrics,
            self._resends,
            declarations,
            finish=self._finish,
            claimed=self._heartbeat.claimed,
            refresh=self._refresh,
        )
        self._reports = Reports(
            Session(database, "reports"),
            self._wake_reports,
            leases,
            metrics,
            schedule,
            self._heartbeat,
            self._claims,
            self._after,
        )
        self._listener = Listener(
            database,
            plan.queues,
            due=schedule.announced,
            died=metrics.announced,
            paused=self._starts.paused,
            cancelled=self._starts.cancelled,
            listening=self._starts.listening,
        )
        for loop in (self._reports, self._heartbeat, self._claims):
            database.when_back(loop.wake)
        self.health = Health(
            threads=self._threads,
            claims=self._claims,
            leases=leases,
            database=database,
            max_unreported=max_unreported,
            refused_queues=lambda: self._claims.queues.refused,
        )

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Stop the runner.

        :raises SchemaError, TooManyOverdue, psycopg.Error: as for `run`, unless the block raised.
        """
        self.stop()
        if self.error and kind is None:
            raise self.error

    async def __aenter__(self) -> Self:
        self._functions.use_loop(asyncio.get_running_loop())
        self.start()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Stop the runner like ``with``, while the loop runs on for its handlers."""
        done: Future[None] = Future()

        def stop() -> None:
            try:
                self.__exit__(kind)
                done.set_result(None)
            except BaseException as error:
                done.set_exception(error)

        # Not the loop's executor, whose threads the handlers may need to end.
        threading.Thread(target=on_node(stop), name="rdq-stop", daemon=True).start()
        stopped = asyncio.wrap_future(done)
        try:
            await asyncio.shield(stopped)
        except asyncio.CancelledError:
            self.hurry()
            while not stopped.done():
                with suppress(asyncio.CancelledError):  # a scope of AnyIO cancels every wait
                    await asyncio.wait([stopped])
            raise

    def start(self) -> None:
        """Start the threads and return.

        If the runner cannot go on later, it logs the reason and sets `error`. Call `stop` then.

        :raises RuntimeError: the runner has been started or stopped before.
        :raises OSError: the metrics cannot be served on that address and port.
        """
        if self._threads or self._stopped.is_set():
            raise RuntimeError("a runner starts once")
        tell_children()
        self._monitor.start(self.health, *self._metrics_at)
        log(logging.INFO, "runner starts", runner=self.name)
        self._functions.warn_of_second_loop()
        for executor in self._executors:
            executor.start()
        self._after.start()
        for loop in (self._heartbeat, self._reports, self._claims, self._listener):
            name = f"rdq-{type(loop).__name__.lower()}"
            thread = threading.Thread(
                target=on_node(self._guard), args=[loop], name=name, daemon=True
            )
            self._threads[loop] = thread
            thread.start()

    def stop(self, grace: float | None = None) -> None:
        """Stop the runner and return when it has stopped. Another call has no effect.

        The runner claims no more tasks. It starts those that it has claimed ahead, for at most a
        second. Then it asks its handlers to stop, and waits for them. It reports all outcomes and
        hands back the other tasks, which costs them no attempt.

        :param grace: how many seconds the handlers have; None means the runner's own setting.
        """
        with self._stop_once:
            if self._stopped.is_set():
                return
            self._end(self._claims)
            grace_until = time.monotonic() + (self._grace if grace is None else grace)
            # That is soon, and saves them a release.
            self._leases.wait_for(
                lambda: self._hurried or not self._leases.waiting_count,
                grace_until - time.monotonic(),
            )
            self._starts.close()
            for lease in self._leases.running():
                lease.cancel()
            self._leases.wait_for(
                lambda: self._hurried or (not self._leases.running() and self._after.is_empty),
                grace_until - time.monotonic(),
            )
            self.interrupted = len(self._leases.running()) + self._functions.overdue
            for executor in self._executors:
                executor.stop()
            for lease in self._leases.unfinished():
                self._finish(lease, Release("shutdown"))
            until = time.monotonic() + REPORT_SECONDS
            if not self._leases.wait_for(lambda: not self._leases.finished(), REPORT_SECONDS):
                unreported = len(self._leases.finished())
                log(logging.ERROR, "outcomes not reported", count=unreported)
            self._end(self._listener, self._reports, self._heartbeat)
            self._after.stop(max(until - time.monotonic(), 1))
            self._monitor.stop()
            self._database.close()
            log(logging.INFO, "runner stopped", runner=self.name, interrupted=self.interrupted)
            self._stopped.set()
        self._events.put(_Event.STOPPED)

    def hurry(self) -> None:
        """End the grace period of a `stop` that is waiting for handlers."""
        self._hurried = True
        self._leases.look_again()

    def run(self, *, until_idle: bool = False) -> None:
        """Start the runner and return when it has stopped.

        It stops when another thread calls `stop`. If `run` is called in the main thread, it also
        stops after SIGTERM or SIGINT, and after SIGHUP unless that is ignored. A second signal ends
        the grace period.

        With `until_idle`, it waits for tasks that its handlers submit, for a place under
        ``max_running``, and through a database outage. It does not wait for rates of one a second
        or less, for other runners' tasks, or for tasks whose handler it lacks.

        :param until_idle: also stop when the runner has reported all its tasks, and no other task
            of its queues can start within a second. It does not wait for later retries, for paused
            queues, or for lanes that are stopped.
        :raises SchemaError: rdq is not installed in the database, or its revision is older than
            this package needs.
        :raises TooManyOverdue: too many handlers run on after their timeout, or one keeps blocking
            the event loop. Start a new process.
        :raises psycopg.Error: the first claim failed with an error that waiting cannot mend, such
            as a queue that does not exist; or the database refuses a value of a `HandlerPolicy`.
        :raises RuntimeError, OSError: as for `start`.
        """
        if until_idle:
            self._claims.when_idle = lambda: self._events.put(_Event.STOP_REQUESTED)
        with signals.taken(signals.to_stop(), lambda: self._events.put(_Event.STOP_REQUESTED)):
            self.start()
            stopper: threading.Thread | None = None
            while self._next_event() is not _Event.STOPPED:
                if stopper:
                    self.hurry()
                else:
                    stopper = threading.Thread(
                        target=on_node(self.stop), name="rdq-stop", daemon=True
                    )
                    stopper.start()
        if self.error:
            raise self.error

    def _next_event(self) -> _Event:
        # Many short waits, because a signal that arrives right before a wait does not end it.
        while True:
            with suppress(Empty):
                return self._events.get(timeout=SIGNAL_SECONDS)

    def _refresh(self, rdq: Functions, queues: Sequence[str] | None) -> None:
        """Read the settings of the queues and the endpoints from the database."""
        self._policies.refresh(rdq.policies(queues))
        endpoints = rdq.callbacks(queues)
        self._routes.set_callbacks(self._callbacks.register(endpoints))
        self._resends.refresh(endpoints)

    def _finish(self, lease: Lease, outcome: Outcome) -> bool:
        """Take the outcome of an attempt, from any thread; return False if it already had one."""
        if lease.is_resent:
            self._monitor.metrics.resent(lease)
        if lease.is_abandoned and isinstance(outcome, Failure | Release):
            outcome = _ABANDONED  # the interrupt has caused it, and not the handler
        if not self._leases.finish(lease, outcome):
            log(logging.WARNING, "attempt ended after its end was reported", **lease.labels)
            self._reports.stopped(lease)
            return False
        if not isinstance(outcome, Success):
            self._log_outcome(lease, outcome)
        if not isinstance(outcome, Release):
            self._ahead.ended(lease)
        self._starts.freed()
        self._wake_reports()
        self._schedule.freed()
        return True

    def _wake_heartbeat(self) -> None:
        self._heartbeat.wake()

    def _confirm(self, leases: Sequence[Lease]) -> None:
        self._heartbeat.renew_now(leases)

    def _gave_back(self, were_overdue: bool) -> None:
        if were_overdue:
            self._ahead.misjudged()
            log(
                logging.INFO,
                "claiming ahead pauses",
                seconds=self._database.tuning.misjudged_seconds,
            )
        self._wake_reports()
        self._schedule.freed()

    def _hooks_progressed(self) -> None:
        self._schedule.reported()
        self._leases.look_again()

    def _abandon_later(self, lease: Lease) -> None:
        """Give a handler whose lease is gone the grace period, and then treat it as a timeout."""

        def abandon() -> None:
            if self._leases.abandon(lease):
                log(logging.WARNING, "handler interrupted", **lease.labels, grace=self._grace)
                self._starts.freed()
                self._schedule.freed()

        self._functions.timers.after(self._grace, abandon)

    def _log_outcome(self, lease: Lease, outcome: Outcome) -> None:
        if isinstance(outcome, Failure):
            self._log_failure(lease, outcome)
        elif (
            isinstance(outcome, Release)
            and outcome.warning
            and self._log_throttle.allows(outcome.reason)
        ):
            event = "no such argument in this runner" if outcome.if_edited else "runner cannot work"
            log(logging.WARNING, event, **lease.labels, reason=outcome.reason)
        elif self._log_errors and isinstance(outcome, Snoozed):  # its reason may quote the payload
            snooze = {"delay": outcome.delay, "reason": outcome.reason}
            log(logging.INFO, "attempt snoozed", **lease.labels, **snooze)

    def _log_failure(self, lease: Lease, failure: Failure) -> None:
        claim = lease.claim
        if self._log_errors:
            error = {"error_type": failure.type, "message": failure.message, "stack": failure.stack}
            log(logging.WARNING, "attempt failed", **lease.labels, **error)
        elif self._kinds_of_failure.allows((claim.queue, claim.handler, failure.type)):
            hint = f"to see why, and any further ones: rdq-runner causes --queue {claim.queue}"
            fields = {**lease.labels, "error_type": failure.type, "hint": hint}
            log(logging.WARNING, "first failure of its kind", **fields)

    def _guard(self, loop: Loop) -> None:
        """Run a loop; if it fails, the runner cannot work without it and gives up."""
        try:
            loop.run()
        except BaseException as error:
            self._give_up(error)

    def _give_up(self, error: BaseException) -> None:
        reason = next(iter(str(error).splitlines()), None)
        kind = type(error).__name__
        log(logging.CRITICAL, "runner cannot go on", error_type=kind, reason=reason)
        if self.error is None:
            self.error = error
            self._events.put(_Event.STOP_REQUESTED)

    def _end(self, *loops: Loop) -> None:
        for loop in loops:
            loop.stop()
        until = time.monotonic() + JOIN_SECONDS
        for loop in loops:
            if thread := self._threads.get(loop):
                thread.join(max(until - time.monotonic(), 0))


def _bounds(queues: Sequence[str] | Mapping[str, int | None] | None) -> dict[str, int]:
    """Return the queues that have a limit of their own, with that limit."""
    given = queues.items() if isinstance(queues, Mapping) else ()
    return {queue: bound for queue, bound in given if bound is not None}
