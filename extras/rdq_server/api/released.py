"""The released routes for bulk actions. Each calls its released function; `runs` succeeds them."""

from functools import partial
from typing import Annotated, Literal
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType
from starlette.responses import Response

from rdq_admin.operations import queries, statements
from rdq_admin.operations.statements import NULL, Statement
from rdq_server.api import idempotency
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import answer
from rdq_server.api.events import Event, progress
from rdq_server.api.idempotency import RequestKey
from rdq_server.api.lists import Page, listing, paged
from rdq_server.api.retries import RetryFilter
from rdq_server.core import streams
from rdq_server.core.parameters import members, taking
from rdq_server.core.released import NewRedrive, RedriveStart, Start, Until, start
from rdq_server.core.runs import Pace, State
from rdq_server.core.shapes import (
    Count,
    Input,
    Listing,
    MaxRows,
    Object,
    Reason,
    Seen,
    Text,
    Time,
    shaped,
)
from rdq_server.http.streams import EVENTS

# Generated clients are divided by tags, so each route keeps its own.
_redrives = partial(route, tag="redrives", successor="/runs")
_purges = partial(route, tag="purges", successor="/runs")
_archive = partial(route, tag="archive", successor="/runs")
_retries = partial(route, tag="retries", successor="/runs")


class Redrive(Struct):
    """A row of `rdq.redrives`, `rdq.redrive_progress`, `_outlook` and `_slow_start`.

    In a list, it ends with `cause`.
    """

    redrive_id: UUID
    state: str
    state_reason: str | None
    filter: Object
    matched: int
    sent: int
    succeeded: int
    died: int
    undecided: int
    skipped: int
    skipped_why: Object
    per_second: float | None
    canary: int | None
    canary_out: bool
    halt_at: float | None
    halt_min: int
    reason: str | None
    actor: str
    began_at: Time
    finished_at: Time | None
    cancelled: int
    locked: int
    to_queue: str | None
    to_handler: str | None
    to_handler_version: str | None
    held_up_by: Object | None
    cause: str | None
    fail_fast: bool | UnsetType = UNSET
    summary: str | UnsetType | None = UNSET
    retrying: int | UnsetType = UNSET
    next_attempt_at: Time | UnsetType | None = UNSET
    failures: list[Object] | UnsetType = UNSET
    still_dead: int | UnsetType = UNSET
    presumed: Literal["ALL", "SOME"] | UnsetType | None = UNSET
    sent_to: list[str] | UnsetType | None = UNSET
    window_ends_at: Time | UnsetType | None = UNSET
    intake_missing: bool | UnsetType | None = UNSET
    unheard: list[str] | UnsetType | None = UNSET
    slow_start: bool | UnsetType = UNSET
    max_out: int | UnsetType | None = UNSET


class PurgeStart(Struct):
    """A row of `rdq.dlq_purge`."""

    purge_id: UUID | None
    state: str
    matched: int
    purged: int
    warnings: list[str] | None
    groups: list[Object] | None


class Purge(Struct):
    """A row of `rdq.purges`."""

    purge_id: UUID
    state: str
    filter: Object
    matched: int
    purged: int
    reason: str | None
    actor: str
    began_at: Time
    finished_at: Time | None


class Archived(Struct):
    """A row of `rdq.dlq_archive`."""

    archived: int
    remaining: int
    blocking: int
    groups: list[Object] | None


class Restored(Struct):
    """A row of `rdq.dlq_restore`."""

    restored: int
    remaining: int
    groups: list[Object] | None


class RetriedBatch(Struct):
    """A row of `rdq.retry_now_batch`. Send `next` as `after` until it is null."""

    retried: int
    skipped: int
    held: dict[str, int]
    last_due_at: Time | None
    next: str | None


class NewPurge(Start, kw_only=True):
    """The filter and options of `rdq.dlq_purge`."""

    expected: Count | None = None


class PurgeQuery(Input):
    """A page of purges."""

    max_rows: MaxRows = 100
    after: UUID | None = None


class RedriveQuery(PurgeQuery):
    """Which redrives."""

    state: list[State] | None = None


class ArchiveBatch(Start, kw_only=True):
    """The filter and the options of `rdq.dlq_archive` and `rdq.dlq_restore`."""

    max_tasks: Annotated[int, Meta(ge=1, le=10000)] = 10000


@taking("fingerprint", "per_second", "reason")
class RetryNow(RetryFilter, kw_only=True):
    """The filter and the options of `rdq.retry_now_batch`."""

    until: Until
    after: Text | None = None


@_redrives("POST", "/redrives", {202: RedriveStart, 200: RedriveStart}, errors=[404, 409, 422])
async def start_redrive(call: Call, body: NewRedrive, headers: RequestKey) -> Response:
    """Redrive the dead letters that match a filter. It starts slowly only with `slow_start`.

    The answer is a 202 with a Location. With `dry_run` it is a 200 that says how many match.
    `seen_at`, `seen_count` and `Idempotency-Key` are those of a run. Cancelled tasks match only by
    `dead_reason` or `task_ids`.
    """
    started = await start(call, await idempotency.keyed(call, body, headers))
    return _started(call, body, started, f"/redrives/{started.redrive_id}")


@_redrives("GET", "/redrives", paged(Page[Redrive]), errors=[404, 429])
async def list_redrives(call: Call, query: RedriveQuery) -> Response:
    """List the bulk redrives, newest first."""
    read = partial(queries.redrives, list(query.state or ()))
    return await listing(call, Listing(Redrive, read, "redrive_id"), query)


@_redrives("GET", "/redrives/{redrive_id}", {200: Redrive})
async def get_redrive(call: Call, redrive_id: UUID) -> Redrive:
    """Show the progress of a bulk redrive, and why its tasks have failed again."""
    return await _after(call, redrive_id)


@_redrives("GET", "/redrives/{redrive_id}/events", {200: {EVENTS: Event}}, errors=[429])
async def follow_redrive(call: Call, redrive_id: UUID) -> Response:
    """Follow a bulk redrive with server-sent events. `end` comes when it has finished."""
    look = partial(_after, call, redrive_id)
    looks = streams.looks(call.runtime.wakeups, look, "rdq_redrive", str(redrive_id))
    return await progress(call, looks, lambda redrive: redrive.finished_at is not None)


@_redrives("POST", "/redrives/{redrive_id}/pause", {200: Redrive}, errors=[409])
async def pause_redrive(call: Call, redrive_id: UUID, body: Reason) -> Redrive:
    """Stop a redrive until it is resumed. Tasks that it has sent continue."""
    pause = statements.call("pause_redrive", redrive_id=redrive_id, reason=body.reason)
    return await _after(call, redrive_id, pause)


@_redrives("POST", "/redrives/{redrive_id}/resume", {200: Redrive}, errors=[409])
async def resume_redrive(call: Call, redrive_id: UUID, body: Reason, query: Seen) -> Redrive:
    """Continue a redrive that is paused or has halted.

    With `slow_start`, it begins with ten tasks again, and takes along those that are failing or
    have died. With `fail_fast`, a canary is retried.
    """
    resume = statements.as_seen(
        "resume_redrive", query.seen_at, redrive_id=redrive_id, reason=body.reason
    )
    return await _after(call, redrive_id, resume)


@_redrives("POST", "/redrives/{redrive_id}/pace", {200: Redrive}, errors=[409])
async def pace_redrive(call: Call, redrive_id: UUID, body: Pace) -> Redrive:
    """Change the pace of a redrive. Tasks that it has sent keep their times."""
    pace = {"per_second": body.per_second or NULL, "reason": body.reason}
    change = statements.call("alter_redrive", redrive_id=redrive_id, **pace)
    return await _after(call, redrive_id, change)


@_redrives("POST", "/redrives/{redrive_id}/cancel", {200: Redrive}, errors=[409])
async def cancel_redrive(call: Call, redrive_id: UUID, body: Reason) -> Redrive:
    """End a redrive permanently. Tasks that it has not sent stay dead letters."""
    cancel = statements.call("cancel_redrive", redrive_id=redrive_id, reason=body.reason)
    return await _after(call, redrive_id, cancel)


@_purges("POST", "/purges", {202: PurgeStart, 200: PurgeStart}, errors=[404, 409])
async def start_purge(call: Call, body: NewPurge) -> Response:
    """Delete the dead letters that match a filter, permanently.

    The answer is a 202 with a Location. With `dry_run` it is a 200 that says how many match. Give
    that number as `expected`: if another number matches then, you get a 409 and nothing is deleted.
    """
    started = shaped(PurgeStart, await call.row(statements.bulk("dlq_purge", members(body))))
    return _started(call, body, started, f"/purges/{started.purge_id}")


@_purges("GET", "/purges", paged(Page[Purge]), errors=[429])
async def list_purges(call: Call, query: PurgeQuery) -> Response:
    """List the bulk purges, newest first."""
    return await listing(call, Listing(Purge, queries.purges, "purge_id"), query)


@_purges("GET", "/purges/{purge_id}", {200: Purge})
async def get_purge(call: Call, purge_id: UUID) -> Purge:
    """Show the progress of a bulk purge."""
    return shaped(Purge, await call.row(queries.purge_status(purge_id)))


@_purges("POST", "/purges/{purge_id}/cancel", {200: Purge}, errors=[409])
async def cancel_purge(call: Call, purge_id: UUID, body: Reason) -> Purge:
    """End a bulk purge. What it has deleted is gone; the others stay dead letters."""
    cancel = statements.call("cancel_purge", purge_id=purge_id, reason=body.reason)
    _, [row] = await call.run(cancel, queries.purge_status(purge_id))
    return shaped(Purge, row)


@_archive("POST", "/dead-letters/archive", {200: Archived}, errors=[404, 409])
async def archive_dead_letters(call: Call, body: ArchiveBatch) -> Archived:
    """Put the dead letters that match a filter aside. Repeat it until none is `remaining`.

    `blocking` counts those that stay because a strict lane waits for them.
    """
    return shaped(Archived, await call.row(statements.bulk("dlq_archive", members(body))))


@_archive("POST", "/archive/restore", {200: Restored}, errors=[404, 409])
async def restore_dead_letters(call: Call, body: ArchiveBatch) -> Restored:
    """Bring back archived dead letters that match a filter. Repeat until none is `remaining`."""
    return shaped(Restored, await call.row(statements.bulk("dlq_restore", members(body))))


@_retries("POST", "/retries/retry-now", {200: RetriedBatch}, errors=[404])
async def retry_now(call: Call, body: RetryNow) -> RetriedBatch:
    """End the backoff of a batch of the retrying tasks that match. No budget is reset."""
    row = await call.row(statements.bulk("retry_now_batch", members(body)))
    return shaped(RetriedBatch, row, next=row["page"])


def _started(call: Call, body: Start, started: Struct, path: str) -> Response:
    return answer(started) if body.dry_run else answer(started, 202, location=call.url(path))


async def _after(call: Call, redrive_id: UUID, *changes: Statement) -> Redrive:
    *_, [row] = await call.run(*changes, queries.redrive_progress(redrive_id))
    return shaped(Redrive, row)
