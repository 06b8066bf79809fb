"""The routes with which a worker renews its leases, and says how its attempts ended."""

from uuid import UUID

from msgspec import Raw, Struct, field

from rdq_server.api.calls import Call
from rdq_server.api.contract import route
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
from rdq_server.core.shapes import Input, Seconds


class Completion(Input):
    """The token that the claim has returned for this task."""

    claim_token: UUID


class FailedAttempt(Completion):
    """The parameters of `rdq.fail`, and the name of the `cause`."""

    error_type: str
    message: str | None = None
    stack: str | None = None
    detail: Raw = field(default_factory=Raw)
    error_class: ErrorClass | None = None
    retry_after: Seconds | None = None
    cause: str | None = None


class Release(Completion):
    """The parameters of `rdq.release`."""

    reason: str | None = None
    delay: Seconds | None = None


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
    texts = body.error_type, body.message, body.stack, body.detail or reports.NO_DETAIL
    failure = Failure(*texts, body.error_class, body.retry_after, cause=body.cause)
    return unless_stale(*await reports.report(call, [Report(task_id, body.claim_token, failure)]))


@route("POST", "/tasks/{task_id}/release", {200: Reported}, errors=[409])
async def release(call: Call, task_id: UUID, body: Release) -> Reported:
    """Hand a task back without a result.

    If the claim has ended already, the answer is a 409 with the present `task_status`.
    """
    held = Held(task_id, body.claim_token)
    return unless_stale(await reports.release(call, held, body.reason, body.delay))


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
