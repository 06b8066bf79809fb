"""Submits a failed call as a task, so that a consumer of messages can go on with the next one.

`guard` runs a block of code once, and `guarded` calls a function up to a few times. If it still
fails, they submit a task, which has the error and the stack trace in its history. When they return,
the work is either done or stored as a task. Otherwise they raise an exception, and the consumer
must not acknowledge the message.

KeyboardInterrupt, SystemExit and cancellations never become tasks, because they mean that the
process or the coroutine should stop.
"""

import asyncio
import inspect
import logging
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from datetime import timedelta
from functools import wraps
from typing import Any, Final, Unpack, cast

from rdq_runner.producers.connections import async_sender, sender
from rdq_runner.producers.guarded_work import GuardedWork, check_route
from rdq_runner.producers.handed import Handed, as_state
from rdq_runner.producers.outage_errors import is_pool_timeout
from rdq_runner.producers.submit import NewCall, Payload, TaskOptions, check_names, patience_of
from rdq_runner.tasks.calls import unless_snooze
from rdq_runner.tasks.http_errors import with_responses
from rdq_runner.tasks.outcomes import UNSENT, ErrorClass, Failure, describe, snooze_in, strictest
from rdq_runner.text.logs import log
from rdq_runner.text.storable import Json

LONGEST_PAUSE_SECONDS: Final = 2.0
"""The longest pause between two calls in the process. Longer waits belong in the database."""

_TRANSIENT_ATTEMPTS: Final = 2
_ABORTED: Final = "25P02"


@dataclass(slots=True)
class Guard:
    """The result of a guarded block; `handed` stays None if the block succeeds."""

    handed: Handed | None = None


@contextmanager
def guard(
    connection: object,
    queue: str,
    handler: str,
    payload: Payload,
    *,
    reraise: bool = False,
    http_errors: bool = False,
    **options: Unpack[TaskOptions],
) -> Iterator[Guard]:
    """Run a ``with`` block; if it fails, submit a task and continue after the block::

        with guard(dsn, "payments", "charge", payload=message.value):
            charge(message.value)
        consumer.commit()

    The block runs only once. Use `guarded` to try a few times before the task is submitted.

    After ``with guard(…) as state``, ``state.handed`` is None or a `Handed`. ``KeyboardInterrupt``,
    ``SystemExit`` and ``CancelledError`` pass through, and submit nothing. A `Snooze` submits the
    task with its delay, and without a failure.

    A handler may call the same guarded code. If a running task stands for the same work, the
    exception passes through, so that its attempt fails.

    :param connection: as for `submit`. With a connection or session, the task becomes part of its
        open transaction. With a connection string or a pool, it is committed at once. Do not give
        a pool whose connections the callers hold. A guard waits as long as the pool allows, and 30
        seconds for one of asyncpg. Where rdq commits, it also waits through the first 30 seconds in
        which the database is down or read-only, or as long as the option `wait_for_database` says.
    :param payload: the payload of the task; it is encoded before the block can change it.
    :param reraise: raise the exception of the block again after the task was submitted.
    :param http_errors: as for a handler, let an HTTP error's status decide its class, obey its
        request to wait, and keep its body.
    :param options: options of the task, as for `submit`; its `error` is the exception.
    :raises TypeError, ValueError: as `submit`, or for a name or an option that the database would
        refuse; before the block runs.
    :raises Exception: if the task could not be submitted. The exception of the block is its
        ``__context__``.
    """
    sender(connection)  # refuses a wrong one before anything has failed
    submission = GuardedWork(queue, handler, payload, options)
    state = Guard()
    try:
        yield state
    except Exception as error:
        if submission.belongs_to_attempt(error):
            raise
        failure = _described(error, http_errors)
        state.handed = as_state(submit_failed(connection, submission, error, failure))
        if reraise or not state.handed:
            raise


@asynccontextmanager
async def guard_async(
    connection: object,
    queue: str,
    handler: str,
    payload: Payload,
    *,
    reraise: bool = False,
    http_errors: bool = False,
    **options: Unpack[TaskOptions],
) -> AsyncIterator[Guard]:
    """Guard an ``async with`` block like `guard`, on an asynchronous connection."""
    async_sender(connection)
    submission = GuardedWork(queue, handler, payload, options)
    state = Guard()
    try:
        yield state
    except Exception as error:
        if submission.belongs_to_attempt(error):
            raise
        failure = _described(error, http_errors)
        state.handed = as_state(await submit_failed_async(connection, submission, error, failure))
        if reraise or not state.handed:
            raise


def guarded[**P, R](
    connection: object,
    queue: str,
    handler: str,
    *,
    task: Callable[..., NewCall],
    attempts: int | None = None,
    delay: float = 0.1,
    reraise: bool = False,
    http_errors: bool = False,
    wait_for_database: float | timedelta | None = None,
) -> Callable[[Callable[P, R]], Callable[P, R | Handed]]:
    """Decorate a function: if it fails, perhaps call it again, and then submit a task::

        @guarded(dsn, "payments", "charge", task=lambda order: {"payload": order})
        def charge(order: Order) -> Receipt: ...

    If you need only retries within the process, and no task after them, use tenacity instead.

    The decorated function returns the result of the function, or `Handed` if a task was submitted.
    The function must be idempotent, like a handler. A task is submitted without further calls after
    a `Permanent` failure, and after one whose ``retry_after`` is longer than two seconds. The task
    records the last failure, as AMBIGUOUS if an earlier call may have had its effect. A `Snooze`
    ends the calls too, and delays the task, which still records a failure before it.

    It passes the same objects again, so give ``attempts=1`` for a function that changes its
    arguments.

    In the handler of the same work, the first exception passes through, and the queue retries.

    :param connection: as for `guard`.
    :param task: is called with the arguments of the call, and returns a dictionary with the
        ``payload`` and any of `TaskOptions`. It runs before the function can change its arguments.
    :param attempts: how often to call the function, at most, even after a call that may have had
        its effect. Without it, there is a second call only after `Transient`.
    :param delay: seconds before the second call. The pause doubles before each further call, up to
        two seconds, and is shortened at random by up to a half.
    :param reraise: raise the last exception after the task was submitted, instead of returning
        `Handed`.
    :param http_errors: as for `guard`. After such an error the task is submitted without further
        calls, because the service may have asked to wait.
    :param wait_for_database: as in `TaskOptions`, for the calls for which `task` gives none.
    :raises ValueError: if `attempts`, `delay` or the wait is out of range, or a name is invalid.
    :raises Exception: if the task could not be submitted. The exception of the function is its
        ``__context__``.
    """
    sender(connection)  # refuses a wrong one before anything has failed
    check_route(queue, handler)
    _Retries(attempts, delay)
    patience = patience_of(wait_for_database)

    def decorate(function: Callable[P, R]) -> Callable[P, R | Handed]:
        if inspect.iscoroutinefunction(function):
            raise TypeError("guarded cannot call a coroutine function; use guarded_async")

        @wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> R | Handed:
            submission = _submission(queue, handler, task(*args, **kwargs), patience)
            retries = _Retries(attempts, delay)
            failure: Failure | None = None
            while True:
                try:
                    return unless_snooze(function(*args, **kwargs))
                except Exception as error:
                    if submission.belongs_to_attempt(error):
                        raise
                    earlier, failure = failure, retries.weighed(_described(error, http_errors))
                    pause = None if snooze_in(error) else retries.pause_after(failure)
                    if pause is None:
                        handed = submit_failed(connection, submission, error, failure, earlier)
                        if reraise or handed is None:
                            raise
                        return handed
                time.sleep(pause)

        return call

    return decorate


def guarded_async[**P, R](
    connection: object,
    queue: str,
    handler: str,
    *,
    task: Callable[..., NewCall],
    attempts: int | None = None,
    delay: float = 0.1,
    reraise: bool = False,
    http_errors: bool = False,
    wait_for_database: float | timedelta | None = None,
) -> Callable[[Callable[P, Awaitable[R]]], Callable[P, Coroutine[Any, Any, R | Handed]]]:
    """Decorate a coroutine function like `guarded`, with an asynchronous connection."""
    async_sender(connection)
    check_route(queue, handler)
    _Retries(attempts, delay)
    patience = patience_of(wait_for_database)

    def decorate(
        function: Callable[P, Awaitable[R]],
    ) -> Callable[P, Coroutine[Any, Any, R | Handed]]:
        if not inspect.iscoroutinefunction(function):
            raise TypeError("guarded_async calls only coroutine functions; use guarded")

        @wraps(function)
        async def call(*args: P.args, **kwargs: P.kwargs) -> R | Handed:
            submission = _submission(queue, handler, task(*args, **kwargs), patience)
            retries = _Retries(attempts, delay)
            failure: Failure | None = None
            while True:
                try:
                    return unless_snooze(await function(*args, **kwargs))
                except Exception as error:
                    if submission.belongs_to_attempt(error):
                        raise
                    earlier, failure = failure, retries.weighed(_described(error, http_errors))
                    pause = None if snooze_in(error) else retries.pause_after(failure)
                    if pause is None:
                        handed = await submit_failed_async(
                            connection, submission, error, failure, earlier
                        )
                        if reraise or handed is None:
                            raise
                        return handed
                await asyncio.sleep(pause)

        return call

    return decorate


class _Retries:
    """Decides whether a function is called again in the process, and after how long."""

    def __init__(self, attempts: int | None, delay: float) -> None:
        if attempts is not None and attempts < 1:
            raise ValueError(f"attempts must be at least 1; got {attempts}")
        if not 0 <= delay <= LONGEST_PAUSE_SECONDS:
            raise ValueError(f"delay must be 0 to {LONGEST_PAUSE_SECONDS:g} seconds; got {delay}")
        self._left = attempts or _TRANSIENT_ATTEMPTS
        self._repeats_doubtful = attempts is not None
        self._delay = delay
        self._earlier: set[ErrorClass | None] = set()
        self._raised: list[Json] = []
        self._unsent: list[Json] = []

    def weighed(self, failure: Failure) -> Failure:
        """Return the failure of a call, as AMBIGUOUS if an earlier call may have had its effect.

        It is busy only if each earlier call was busy too, or TRANSIENT. An earlier failure to
        connect stays in its chains, because the database may take that for doubtful.
        """
        own, is_unsent = failure.error_class, failure.is_unsent
        if own != "TRANSIENT" and not is_unsent:
            members = failure.raised if isinstance(failure.raised, list) else [[]]
            self._raised += [each for each in members if each not in self._raised]
            failure.raised = failure.raised and [*self._raised]
        chains = failure.chains if isinstance(failure.chains, list) else []
        unsent: list[Json] = [c for c in chains if isinstance(c, list) and UNSENT in c]
        if failure.is_answer or unsent:
            chains += [[{"class": kind or "AMBIGUOUS"}] for kind in self._earlier]
        elif strictest([own, *self._earlier]) != own:
            failure.error_class = "AMBIGUOUS"
        if self._unsent and failure.error_class in ("TRANSIENT", None):
            link: Json = {"class": own} if own else {"type": failure.type}
            failure.error_class, failure.chains = None, [*(chains or [[link]]), *self._unsent]
        self._unsent = self._unsent or unsent
        self._earlier.add("TRANSIENT" if is_unsent else own)
        return failure

    def pause_after(self, failure: Failure) -> float | None:
        """Return the seconds to wait before the next call; None if there should be none."""
        self._left -= 1
        least = failure.retry_after or 0.0
        is_last = self._left <= 0 or failure.is_answer or failure.error_class == "PERMANENT"
        may_repeat = self._repeats_doubtful or failure.error_class == "TRANSIENT"
        if is_last or not may_repeat or least > LONGEST_PAUSE_SECONDS:
            return None
        longest, self._delay = self._delay, min(2 * self._delay, LONGEST_PAUSE_SECONDS)
        return max(least, longest * random.uniform(0.5, 1))


def _described(error: Exception, http_errors: bool) -> Failure:
    failure = describe(error)
    return with_responses(failure, error, {}, {}) if http_errors else failure


def _submission(queue: str, handler: str, call: NewCall, patience: float | None) -> GuardedWork:
    check_names(call, NewCall)
    options = {name: value for name, value in call.items() if name != "payload"}
    if options.get("wait_for_database") is None:
        options["wait_for_database"] = patience
    return GuardedWork(queue, handler, call["payload"], cast(TaskOptions, options))


def submit_failed(
    connection: object,
    submission: GuardedWork,
    error: Exception,
    failure: Failure,
    earlier: Failure | None = None,
) -> Handed | None:
    """Submit failed work; return None if the caller must raise its error instead.

    :param earlier: the failure of the call before, which is recorded if `error` is a snooze.
    """
    if snoozed := snooze_in(error):
        submission.postpone(snoozed)
    recorded = earlier if snoozed else failure
    with _explained():
        task_id = submission.hand_over(connection, recorded)
    return _logged(submission, recorded, Handed(task_id, error)) if task_id else None


async def submit_failed_async(
    connection: object,
    submission: GuardedWork,
    error: Exception,
    failure: Failure,
    earlier: Failure | None = None,
) -> Handed | None:
    """Submit failed work like `submit_failed`, on an asynchronous connection."""
    if snoozed := snooze_in(error):
        submission.postpone(snoozed)
    recorded = earlier if snoozed else failure
    with _explained():
        task_id = await submission.hand_over_async(connection, recorded)
    return _logged(submission, recorded, Handed(task_id, error)) if task_id else None


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except Exception as error:
        # SQLAlchemy and Django wrap the driver's error, and psycopg2 calls the SQLSTATE pgcode.
        original = error.__cause__ or error
        if _ABORTED in (getattr(original, name, None) for name in ("sqlstate", "pgcode")):
            error.add_note(
                "The failure has aborted the transaction in which rdq should store the task. Run"
                " the code that may fail in a savepoint, such as connection.transaction(),"
                " session.begin_nested() or transaction.atomic(), or give rdq a connection string."
            )
        elif is_pool_timeout(error):
            error.add_note(
                "rdq got no connection in time to store the failed call. If each caller holds one"
                " of this pool, none is left in an outage: give rdq a connection string instead."
            )
        raise


def _logged(submission: GuardedWork, failure: Failure | None, handed: Handed) -> Handed:
    if failure is None:
        route = {"queue": submission.queue, "handler": submission.handler}
        log(logging.INFO, "snooze handed over", task=handed.task_id, **route)
        return handed
    log(
        logging.WARNING,
        "failure handed over",  # users' log filters match it
        task=handed.task_id,
        queue=submission.queue,
        handler=submission.handler,
        error_type=failure.type,
        error_class=failure.error_class,
    )
    return handed
