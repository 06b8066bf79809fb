"""The routes that start, watch and steer bulk redrives."""

from functools import partial
from typing import Annotated, Literal
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType, field
from starlette.responses import Response

from rdq_runner.operations import queries, statements
from rdq_runner.operations.statements import NULL, Statement
from rdq_server.api import idempotency
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import answer, invalid
from rdq_server.api.lists import Page, listing, paged
from rdq_server.core import exact_json
from rdq_server.core.redrives import NewRedrive, Rate, RedriveStart, start
from rdq_server.core.shapes import (
    Input,
    MaxRows,
    Object,
    Reason,
    ShortText,
    Time,
    shaped,
)
from rdq_server.http.problems import Problem
from rdq_server.http.streams import EVENTS, event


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


class Event(Struct):
    """A server-sent event. Its `data` is JSON."""

    event: Literal["progress", "end", "problem"]
    data: str


class Seen(Input):
    """The precondition of a pause or a resume."""

    seen_at: (
        Annotated[Time, Meta(description="When you looked. A later pause or halt is a 409.")] | None
    ) = None


class RedriveHeaders(Input):
    """Another way to give `request_id`."""

    key: ShortText | None = field(default=None, name="Idempotency-Key")


class RedriveQuery(Input):
    """Which redrives."""

    state: list[Literal["RUNNING", "PAUSED", "HALTED", "DONE", "CANCELLED"]] | None = None
    max_rows: MaxRows = 100
    after: UUID | None = None


class Pace(Reason, kw_only=True):
    """A `per_second` of null means as fast as possible."""

    per_second: Rate | None


@route("POST", "/redrives", {202: RedriveStart, 200: RedriveStart}, errors=[404, 409, 422])
async def start_redrive(call: Call, body: NewRedrive, headers: RedriveHeaders) -> Response:
    """Redrive the dead letters that match a filter.

    The answer is a 202 with a Location. With `dry_run` it is a 200 that says how many match, and
    warns of those that would probably die again. Give `slow_start`, so that a fix that did not work
    meets only ten tasks.

    You get a 409 if an unfinished redrive or purge of the same dead letters began after `seen_at`,
    or if more than `seen_count` match, or none. Cancelled tasks match only by `dead_reason` or
    `task_ids`.

    If you repeat a request with its `Idempotency-Key` or `request_id`, you get the same redrive.
    Using the key for another filter or target is a 422.
    """
    if headers.key and body.request_id not in (None, headers.key, idempotency.key(headers.key)):
        raise invalid("Idempotency-Key and request_id differ; give only one of them")
    if headers.key and not body.request_id:
        body.request_id = await idempotency.request_id(call, headers.key)
    started = await start(call, body)
    if body.dry_run:
        return answer(started)
    return answer(started, 202, location=call.url(f"/redrives/{started.redrive_id}"))


@route("GET", "/redrives", paged(Page[Redrive]), errors=[404, 429])
async def list_redrives(call: Call, query: RedriveQuery) -> Response:
    """List the bulk redrives, newest first."""
    read = partial(queries.redrives, list(query.state or ()))
    return await listing(call, Redrive, query, read, "redrive_id")


@route("GET", "/redrives/{redrive_id}", {200: Redrive})
async def get_redrive(call: Call, redrive_id: UUID) -> Redrive:
    """Show the progress of a bulk redrive, and why its tasks have failed again."""
    return await _after(call, redrive_id)


@route("GET", "/redrives/{redrive_id}/events", {200: {EVENTS: Event}}, errors=[429])
async def follow_redrive(call: Call, redrive_id: UUID) -> Response:
    """Follow a bulk redrive with server-sent events.

    An event `progress` comes at once and after each change, and `end` when the redrive has
    finished. The data of both is the whole redrive. An event `problem` says why the stream cannot
    go on. If it stops without `end` or `problem`, connect again. A token may have 20 streams open.
    """

    async def look() -> bytes:
        redrive = await _after(call, redrive_id)
        return event("end" if redrive.finished_at else "progress", exact_json.encode(redrive))

    def explain(problem: Problem) -> bytes:
        return event("problem", exact_json.encode(problem.details()))

    events = call.service.streams.follow(look, "rdq_redrive", str(redrive_id))
    return await call.service.streams.answer(call.token, events, EVENTS, explain)


@route("POST", "/redrives/{redrive_id}/pause", {200: Redrive}, errors=[409])
async def pause_redrive(call: Call, redrive_id: UUID, body: Reason) -> Redrive:
    """Stop a redrive until it is resumed. Tasks that it has sent continue."""
    pause = statements.call("pause_redrive", redrive_id=redrive_id, reason=body.reason)
    return await _after(call, redrive_id, pause)


@route("POST", "/redrives/{redrive_id}/resume", {200: Redrive}, errors=[409])
async def resume_redrive(call: Call, redrive_id: UUID, body: Reason, query: Seen) -> Redrive:
    """Continue a redrive that is paused or has halted.

    With `slow_start`, it begins with ten tasks again, and takes along those that are failing or
    have died. With `fail_fast`, a canary is retried.
    """
    resume = statements.as_seen(
        "resume_redrive", query.seen_at, redrive_id=redrive_id, reason=body.reason
    )
    return await _after(call, redrive_id, resume)


@route("POST", "/redrives/{redrive_id}/pace", {200: Redrive}, errors=[409])
async def pace_redrive(call: Call, redrive_id: UUID, body: Pace) -> Redrive:
    """Change the pace of a redrive. Tasks that it has sent keep their times."""
    pace = {"per_second": body.per_second or NULL, "reason": body.reason}
    change = statements.call("alter_redrive", redrive_id=redrive_id, **pace)
    return await _after(call, redrive_id, change)


@route("POST", "/redrives/{redrive_id}/cancel", {200: Redrive}, errors=[409])
async def cancel_redrive(call: Call, redrive_id: UUID, body: Reason) -> Redrive:
    """End a redrive permanently. Tasks that it has not sent stay dead letters."""
    cancel = statements.call("cancel_redrive", redrive_id=redrive_id, reason=body.reason)
    return await _after(call, redrive_id, cancel)


async def _after(call: Call, redrive_id: UUID, *changes: Statement) -> Redrive:
    *_, [row] = await call.run(*changes, queries.redrive_progress(redrive_id))
    return shaped(Redrive, row)
