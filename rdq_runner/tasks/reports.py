"""What a hook of `Handlers.after` learns, and how it is called."""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from rdq_runner.database.rows import ReportResult
from rdq_runner.tasks.attempt_context import context_of, notes_of, sentry_context_of
from rdq_runner.tasks.calls import Fence
from rdq_runner.tasks.hooks import name_of
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Failure, Release, Snoozed
from rdq_runner.tasks.task import Task
from rdq_runner.text.logs import log


@dataclass(frozen=True, kw_only=True)
class Report:
    """How an attempt ended, and what the database has made of its task."""

    status: str
    """``SUCCEEDED``, ``PENDING`` if a retry follows, or ``DEAD``."""
    dead_reason: str | None = None
    """Set only if this attempt made the task a dead letter. So it is None, although the status is
    ``DEAD``, when recovery has tried a dead letter in vain."""
    error: BaseException | None = field(default=None, repr=False)
    """The exception, if one was raised in this process. A timeout, a callback and a failure in a
    child process have only the next three fields."""
    error_type: str | None = None
    message: str | None = field(default=None, repr=False)
    stack: str | None = field(default=None, repr=False)


AfterHook = Callable[[Task, Report], object]


def call_hooks(hooks: Sequence[AfterHook], lease: Lease, result: ReportResult | None) -> None:
    """Call the hooks for a reported attempt. A plain success has no `result`."""
    if result and (result.stale or not result.status):
        return
    report = Report(status="SUCCEEDED")
    if result and isinstance(failure := lease.outcome, Failure):
        report = Report(
            status=str(result.status),
            dead_reason=result.dead_reason,
            error=failure.error,
            error_type=failure.type,
            message=failure.message,
            stack=failure.stack,
        )
        if failure.notes:
            notes_of(lease.task).update(failure.notes)
        failure.error = None  # its frames refer to the lease, and would wait for the collector
    elif result and isinstance(ending := lease.outcome, Snoozed | Release):
        report = Report(
            status=str(result.status),
            dead_reason=result.dead_reason,
            error_type="SNOOZED" if isinstance(ending, Snoozed) else "RELEASED",
            message=ending.reason or "",
        )
    # Any variable may lead to a connection. That of a failed attempt may have half of its writes,
    # which a commit would keep. That of a transactional handler may be lent to another task by now.
    is_safe = report.error_type is None and not lease.is_committed
    context_for = context_of if is_safe else sentry_context_of
    for hook in hooks:
        try:
            with Fence():
                context_for(lease.task).run(hook, lease.task, report)
        except BaseException as error:
            fields = {**lease.labels, "hook": name_of(hook), "error_type": type(error).__name__}
            log(logging.ERROR, "hook failed after the report", **fields)
