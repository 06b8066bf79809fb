"""How a worker renews its leases, and says how its attempts ended."""

import time
from collections.abc import Iterable, Sequence
from importlib.metadata import version
from typing import Annotated, Final, Literal
from uuid import UUID

from msgspec import Meta, Raw, Struct, field
from psycopg.types.json import Jsonb

from rdq_admin.operations import statements
from rdq_admin.operations.statements import Statement
from rdq_server.core import errors, repeats
from rdq_server.core.client import Client
from rdq_server.core.database import Row
from rdq_server.core.shapes import (
    Count,
    Input,
    Name,
    Seconds,
    Text,
    Time,
    arguments,
    interval,
    shaped,
)

# A runner counts as alive for 30 seconds, which must cover this and the longest wait of a claim.
SEEN_SECONDS: Final = 3.0
NO_DETAIL: Final = Raw(b"null")
_VERSION: Final = version("rdq-runner")

Label = Annotated[str, Meta(min_length=1, max_length=240)]
Lease = Annotated[float, Meta(ge=0.1, le=30 * 86400, description="In seconds.")]
Delay = Annotated[float, Meta(le=365 * 86400, description="In seconds; below 0 counts as 0.")]
Queues = Annotated[list[Name], Meta(min_length=1, max_length=1000)]
ErrorClass = Literal["TRANSIENT", "PERMANENT", "AMBIGUOUS"]


class Link(Input):
    """What an error says of itself: an HTTP `status`, an SMTP `reply`, or `codes`.

    Give `busy` only for what these cannot tell, such as a connection that was never made.
    """

    status: Count | None = None
    reply: Count | None = None
    codes: Annotated[list[Text], Meta(max_length=100)] | None = None
    busy: bool | None = None


Raised = Annotated[list[Annotated[list[Link], Meta(max_length=100)]], Meta(max_length=100)]


class Failure(Input):
    """Why an attempt failed. Its cause follows from `type`, `message` and `stack`, or from `cause`.

    With `hold_lane`, the whole lane waits for `retry_after`. With `still_running`, the handler
    counts for limits until you report the claim once more, or its lease ends.

    `raised` tells whether the other side was only busy. It has a list for each error that came
    together, with that error and its explicit causes, outermost first.
    """

    type: str | None = None
    message: str | None = None
    stack: str | None = None
    detail: Raw = field(default_factory=lambda: NO_DETAIL)
    error_class: ErrorClass | None = field(default=None, name="class")
    retry_after: Seconds | None = None
    hold_lane: bool = False
    still_running: bool = False
    cause: str | None = None
    raised: Raised | None = None


class Held(Input):
    """A task that you have claimed."""

    task_id: UUID
    claim_token: UUID


class Report(Held):
    """How an attempt ended. Without a `failure`, it has succeeded."""

    failure: Failure | None = None


ReportList = Annotated[list[Report], Meta(max_length=1000)]


class Heartbeats(Input):
    """The leases to renew. Give `runner`, `queues` and `code_version` as in your claims."""

    tasks: Annotated[list[Held], Meta(max_length=1000)]
    lease: Lease | None = None
    runner: Label | None = None
    queues: Queues | None = None
    code_version: Label | None = None


class Reported(Struct):
    """What became of a task. If `stale`, the claim had ended before, and nothing has changed."""

    task_id: UUID
    status: str | None
    stale: bool
    next_attempt_at: Time | None = None
    dead_reason: str | None = None
    error_class: str | None = None


class Renewed(Struct):
    """If `stale`, you have lost the task, and should stop working on it."""

    task_id: UUID
    stale: bool


async def report(client: Client, reports: Sequence[Report]) -> list[Reported]:
    """Record how attempts ended, in one transaction."""
    return ended(client, reports, await client.rows(statements.query("report", **columns(reports))))


async def release(
    client: Client, held: Held, reason: str | None, delay: float | None, has_begun: bool
) -> Reported:
    """Hand a task back without a result."""
    given = _pairs([held]) | {"reason": reason, "delay": interval(delay), "has_begun": has_begun}
    released, [row] = await client.run(statements.call("release", **given), _status(held))
    return ended(client, [held], [row | {"stale": not released}])[0]


async def snooze(client: Client, held: Held, reason: str | None, delay: float) -> Reported:
    """End an attempt without a result, and make its task due later."""
    given = arguments(held) | {"delay": interval(max(delay, 0)), "reason": reason}
    row = await as_holder(client, held, statements.query("snooze", **given))
    return ended(client, [held], [row | {"task_id": held.task_id}])[0]


async def as_holder(client: Client, held: Held, statement: Statement) -> Row:
    """Call a function that needs the claim of a task. A lost claim is refused like its report."""
    try:
        return await client.row(statement)
    except errors.Error as error:
        if error.code == "RD004":
            unless_stale(shaped(Reported, await client.row(_status(held))))
        raise


async def heartbeat(client: Client, asked: Heartbeats) -> list[Renewed]:
    """Renew leases, and keep the worker listed."""
    renew = statements.call("heartbeat", **_pairs(asked.tasks), lease=interval(asked.lease))
    kept = {row["heartbeat"] for row in await client.rows(renew)}
    if asked.runner:
        await note_runner(client, asked.runner, asked.queues, asked.code_version)
    return [Renewed(task.task_id, task.task_id not in kept) for task in asked.tasks]


def unless_stale(result: Reported) -> Reported:
    """Return the answer to a single report, or raise an error if its claim had ended."""
    if not result.stale:
        return result
    if result.status is None:
        raise errors.not_found()
    detail = f"this claim has ended already; the task is {result.status} now"
    hint = "Nothing was changed. Forget this attempt, and go on with other tasks."
    error = errors.Conflict(detail, hint, code="stale")
    error.task_status = result.status
    raise error


async def note_runner(
    client: Client, runner: str, queues: list[str] | None, code_version: str | None
) -> None:
    """Record in ``rdq.runners`` that a worker is alive, unless that was done a moment ago."""
    seen_at, key, now = client.runtime.workers.seen_at, (client.token, runner), time.monotonic()
    if key in seen_at and now - seen_at[key] < SEEN_SECONDS:
        return
    about = {"host": client.host, "version": _VERSION, "code_version": code_version}
    try:
        await client.run(statements.call("runner_seen", runner=runner, queues=queues, **about))
    except errors.Error as error:
        if error.code not in ("RD007", "RD010"):  # another role has the name, or has locked it
            raise
    seen_at[key] = now


def columns(reports: Sequence[Report]) -> dict[str, object]:
    """Return reports as the arguments of ``rdq.report``."""
    failures = repeats.once([each.failure for each in reports])
    return {**_pairs(reports), "failures": [*map(Jsonb, failures)]}


def ended(client: Client, claims: Iterable[Held], rows: Sequence[Row]) -> list[Reported]:
    """Return the answers to reports. Announce the places in lanes that they have freed."""
    workers = client.runtime.workers
    for each in claims:
        if queue := workers.in_lanes.pop(each.claim_token, None):
            client.runtime.wakeups.announce("rdq_due", queue)
    workers.stale.inc(sum(row["stale"] for row in rows))
    return [shaped(Reported, row) for row in rows]


def _status(held: Held) -> Statement:
    # A worker may not read tasks, but a report with nobody's token returns the status.
    return statements.query("report", **columns([Report(held.task_id, UUID(int=0))]))


def _pairs(claims: Sequence[Held]) -> dict[str, object]:
    return {
        "task_ids": [each.task_id for each in claims],
        "claim_tokens": [each.claim_token for each in claims],
    }
