"""The routes with which a worker renews its leases, and says how its attempts ended."""

from uuid import UUID

from msgspec import Struct, field

from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import invalid
from rdq_server.core import reports
from rdq_server.core.reports import (
    ErrorClass,
    Failure,
    Held,
    Report,
    Reported,
    ReportList,
    unless_stale,
)
from rdq_server.core.shapes import Input, Seconds, Text


class Completion(Input):
    """The token that the claim has returned for this task."""

    claim_token: UUID


class FailedAttempt(Failure, kw_only=True):
    """A `Failure`, and the token that the claim has returned for this task.

    `error_type` and `error_class` are other names for `type` and `class`, as in `rdq.fail`.
    """

    claim_token: UUID
    other_type: str | None = field(default=None, name="error_type")
    other_class: ErrorClass | None = field(default=None, name="error_class")


class Release(Completion):
    """The parameters of `rdq.release`. Set `has_begun` if the handler had started."""

    reason: str | None = None
    delay: Seconds | None = None
    has_begun: bool = False


class Snooze(Completion):
    """The parameters of `rdq.snooze`. `reason` says what the task waits for."""

    delay: reports.Delay
    reason: Text | None = None


class Reports(Input):
    """Attempts that have ended."""

    reports: ReportList


class AllReported(Struct):
    """An answer for each report, in the same order."""

    reports: list[Reported]


class AllRenewed(Struct):
    """An answer for each task, in the same order."""

    tasks: list[reports.Renewed]


@route("POST", "/tasks/{task_id}/complete", {200: Reported}, errors=[409])
async def complete(call: Call, task_id: UUID, body: Completion) -> Reported:
    """Report that an attempt has succeeded.

    If the claim has ended already, the answer is a 409 with the code `stale` and the present
    `task_status`. You also get that if you repeat a report that was recorded.
    """
    return unless_stale(*await reports.report(call, [Report(task_id, body.claim_token)]))


@route("POST", "/tasks/{task_id}/fail", {200: Reported}, errors=[409])
async def fail(call: Call, task_id: UUID, body: FailedAttempt) -> Reported:
    """Report that an attempt has failed, and learn whether the task will be retried.

    If the claim has ended already, the answer is a 409 with the present `task_status`.
    """
    failure = Failure(**{name: getattr(body, name) for name in Failure.__struct_fields__})
    failure.type = _either("type", body.type, body.other_type)
    failure.error_class = _either("class", body.error_class, body.other_class)
    return unless_stale(*await reports.report(call, [Report(task_id, body.claim_token, failure)]))


@route("POST", "/tasks/{task_id}/release", {200: Reported}, errors=[409])
async def release(call: Call, task_id: UUID, body: Release) -> Reported:
    """Hand a task back without a result.

    If the claim has ended already, the answer is a 409 with the present `task_status`.
    """
    held = Held(task_id, body.claim_token)
    return unless_stale(await reports.release(call, held, body.reason, body.delay, body.has_begun))


@route("POST", "/tasks/{task_id}/snooze", {200: Reported}, errors=[409])
async def snooze(call: Call, task_id: UUID, body: Snooze) -> Reported:
    """End an attempt that has to wait, and make the task due after `delay`. This is no failure.

    The task is `DEAD` if it has snoozed too often, or would wait beyond its deadline. If the claim
    has ended already, the answer is a 409 with the present `task_status`.
    """
    held = Held(task_id, body.claim_token)
    return unless_stale(await reports.snooze(call, held, body.reason, body.delay))


@route("POST", "/reports", {200: AllReported})
async def report(call: Call, body: Reports) -> AllReported:
    """Report how up to 1,000 attempts ended, in one transaction. It is safe to repeat this."""
    return AllReported(await reports.report(call, body.reports))


@route("POST", "/heartbeats", {200: AllRenewed})
async def heartbeat(call: Call, body: reports.Heartbeats) -> AllRenewed:
    """Renew up to 1,000 leases.

    Send it after each third of the lease. A task that you name with several tokens is `stale` only
    if none of them holds it. With `runner`, a worker that is too busy to claim stays listed.
    """
    return AllRenewed(await reports.heartbeat(call, body))


def _either[T](name: str, value: T | None, other: T | None) -> T | None:
    if value is not None and other is not None:
        raise invalid(f"give either {name} or error_{name}, not both")
    return other if value is None else value
