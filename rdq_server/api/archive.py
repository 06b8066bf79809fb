"""The routes that archive dead letters, list them and restore them."""

from functools import partial
from typing import Annotated
from uuid import UUID

from msgspec import Meta, Struct
from starlette.responses import Response

from rdq_runner.operations import statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.lists import Page, Top, listing, paged, top
from rdq_server.core.dead_letters import Filter
from rdq_server.core.redrives import Start
from rdq_server.core.shapes import MaxRows, Object, Reason, Text, Time, arguments, shaped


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


class ArchivedGroup(Struct):
    """A row of `rdq.archived_groups`."""

    fingerprint: str
    handler: str
    error_type: str | None
    count: int
    first_dead_at: Time
    last_dead_at: Time
    last_archived_at: Time
    queues: list[str]
    sample_task_id: UUID
    sample_message: str | None
    messages: list[Object]
    other_messages: int
    lanes: list[Object]
    other_lanes: int
    sampled: int


class ArchivedLetter(Struct):
    """A row of `rdq.archived_letters`."""

    task_id: UUID
    queue: str
    handler: str
    lane: str | None
    dead_at: Time
    archived_at: Time
    dead_reason: str
    error_class: str | None
    error_type: str | None
    message: str | None
    fingerprint: str


class ArchiveBatch(Start, kw_only=True):
    """The filter and the options of `rdq.dlq_archive` and `rdq.dlq_restore`."""

    max_tasks: Annotated[int, Meta(ge=1, le=10000)] = 10000


class ArchiveGroupQuery(Filter):
    """The causes of archived dead letters."""

    max_rows: MaxRows = 100


class ArchiveQuery(ArchiveGroupQuery):
    """A page of archived dead letters."""

    after: Text | None = None


@route("POST", "/dead-letters/archive", {200: Archived}, errors=[404, 409])
async def archive_dead_letters(call: Call, body: ArchiveBatch) -> Archived:
    """Put the dead letters that match a filter aside. Repeat it until none is `remaining`.

    They leave the counts, lists and bulk actions. `blocking` counts those that stay because a
    strict lane waits for them. With `dry_run`, the answer has the `groups` of those that match.
    """
    return shaped(Archived, await call.row(statements.bulk("dlq_archive", arguments(body))))


@route("POST", "/archive/restore", {200: Restored}, errors=[404, 409])
async def restore_dead_letters(call: Call, body: ArchiveBatch) -> Restored:
    """Bring back archived dead letters that match a filter. Repeat it until none is `remaining`.

    You get a 409 if a bulk redrive or purge that began while they were archived would take them.
    """
    return shaped(Restored, await call.row(statements.bulk("dlq_restore", arguments(body))))


@route("GET", "/archive", paged(Page[ArchivedLetter]), errors=[404, 429])
async def list_archived(call: Call, query: ArchiveQuery) -> Response:
    """List archived dead letters; the one that died last comes first."""
    read = partial(statements.filtered, "archived_letters", arguments(query))
    return await listing(call, ArchivedLetter, query, read)


@route("GET", "/archive/groups", {200: Top[ArchivedGroup]}, errors=[404])
async def list_archived_groups(call: Call, query: ArchiveGroupQuery) -> Top[ArchivedGroup]:
    """Group archived dead letters by their cause, with the largest group first."""
    read = partial(statements.filtered, "archived_groups", arguments(query))
    return await top(call, ArchivedGroup, query.max_rows, read)


@route("POST", "/tasks/{task_id}/archive", {204: None}, errors=[409])
async def archive_task(call: Call, task_id: UUID, body: Reason) -> None:
    """Put a dead letter aside. It stays `DEAD`, and can be read, redriven and deleted by its id."""
    await call.run(statements.call("archive", task_id=task_id, reason=body.reason))


@route("POST", "/tasks/{task_id}/restore", {204: None}, errors=[409])
async def restore_task(call: Call, task_id: UUID, body: Reason) -> None:
    """Make an archived task a dead letter like the others again."""
    await call.run(statements.call("restore", task_id=task_id, reason=body.reason))
