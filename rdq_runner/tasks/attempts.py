"""Runs a handler once, and turns whatever it does into an outcome."""

from typing import Final

from rdq_runner.tasks import deploys, hooks, http_errors
from rdq_runner.tasks.attempt_context import notes_of
from rdq_runner.tasks.calls import call, call_async
from rdq_runner.tasks.outcomes import (
    TIMED_OUT,
    Ambiguous,
    Cancelled,
    Failure,
    Outcome,
    Release,
    Snooze,
    Success,
    Unfinished,
    describe,
    leaves,
    snooze_in,
)
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.shortages import handed_back, shortage
from rdq_runner.tasks.task import Task
from rdq_runner.text import storable

_SUCCESS: Final = Success()


class TimedOut(Exception):
    """The error type of an attempt whose handler exceeded its timeout.

    It is never raised. A `TimeoutError` that the handler itself raises is an ordinary failure.

    The timeout counts from the handler's start, and runners pick up a new ``handler_timeout``
    within seconds. The attempt is ``AMBIGUOUS``, and any later result is ignored. A coroutine is
    cancelled at its next ``await``. A child process is killed a second later, so with a shorter
    backoff the retry overlaps it. A thread or greenlet runs on, and the runner starts another; see
    `TooManyOverdue`. Until the handler ends, it keeps its dedupe key and its place in its lane.

    Time in which another handler's coroutine blocks the event loop does not count. That of an
    asyncio task which the other handler has started does.
    """


class ChildDied(Exception):
    """The error type of an attempt whose child process ended while the handler ran.

    It is never raised.

    The attempt is recorded at once as ``AMBIGUOUS``, and its ``detail`` has the ``exit_code`` or
    ``signal``.
    """


class VersionMismatch(Exception):
    """The error type of an attempt at a task that was submitted for another handler version.

    It is never raised.

    The attempt is ``PERMANENT``.
    """


def attempt(handler: Registration, task: Task) -> Outcome:
    """Run a plain handler once. Any exception is a failure, even SystemExit."""
    try:
        if handler.hooks:
            with hooks.enter(handler.hooks, task):
                call(handler.function, task)
        else:
            call(handler.function, task)
    except BaseException as error:
        return outcome_of(error, handler, task)
    return _SUCCESS


async def attempt_async(handler: Registration, task: Task) -> Outcome:
    """Run an async handler once. Any exception is a failure, even CancelledError."""
    try:
        if handler.hooks:
            async with await hooks.enter_async(handler.hooks, task):
                await call_async(handler.function, task)
        else:
            await call_async(handler.function, task)
    except BaseException as error:
        return outcome_of(error, handler, task)
    return _SUCCESS


def outcome_of(error: BaseException, handler: Registration, task: Task) -> Outcome:
    """Return the outcome of an attempt in which the handler raised an exception."""
    if snoozed := snooze_in(error):
        return snoozed
    if type(error) is Unfinished:
        return Release(str(error))
    if stopped_when_cancelled(error, task):
        return Release("the handler stopped because it was cancelled")
    # If the handler says that the effect may have happened, the task must not be repeated as if
    # nothing had been done, whatever the reason of the failure was.
    if (short := shortage(error)) and not any(
        issubclass(type(leaf), Ambiguous) for leaf in leaves(error)
    ):
        return handed_back(short)
    failure = failure_of(error, handler.for_errors(task))
    if handler.keeps_error and handler.isolation == "thread":
        failure.error = error
    elif handler.keeps_error:
        failure.notes = notes_of(task)
    if deploys.may_be_newer(error):
        task.cancellation.has_begun = False  # only rdq's reading of the arguments has run
        return deploys.for_another_runner(failure.message, if_edited=failure)
    return failure


def failure_of(error: BaseException, handler: Registration) -> Failure:
    """Describe an exception of a handler, with the class that its options give it."""
    if handler.http_errors is None:
        return describe(error, handler.errors)
    failure = describe(error, handler.errors, handler.http_errors)
    return http_errors.with_responses(failure, error, handler.errors, handler.http_errors)


def stopped_when_cancelled(error: BaseException, task: Task) -> bool:
    """Whether an exception only says that the handler stopped as it was asked to."""
    harmless = (Cancelled, Snooze)  # in a group, one member may snooze while another stops
    is_asked = task.cancellation.is_requested or type(error) is Unfinished
    return is_asked and all(issubclass(type(leaf), harmless) for leaf in leaves(error))


def timed_out(seconds: float) -> Failure:
    """Return the failure of a handler that exceeded its timeout: it may have had its effect."""
    message = f"the handler ran longer than its timeout of {seconds:g} s"
    return Failure(TIMED_OUT, message, error_class="AMBIGUOUS", still_running=True)


def version_mismatch(handler: Registration, task: Task) -> Failure | None:
    """Return the failure of a task that was submitted for another version of the handler.

    None means that the versions match. A task or a handler without a version matches any.
    """
    versions = (task.handler_version, handler.version)
    if None in versions or versions[0] == versions[1]:
        return None
    return Failure(
        "rdq_runner.VersionMismatch",
        f"the task is for version {task.handler_version!r} of the handler, this runner has"
        f" {handler.version!r}",
        # The version of the handler may come from an environment variable with any bytes.
        detail=storable.document({"task": task.handler_version, "handler": handler.version}),
        error_class="PERMANENT",
    )
