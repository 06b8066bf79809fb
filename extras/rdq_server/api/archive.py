"""The routes that list archived dead letters, and archive or restore one."""

from functools import partial
from uuid import UUID

from msgspec import Struct
from starlette.responses import Response

from rdq_admin.operations import statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.lists import Page, Top, listing, paged, top
from rdq_server.core.dead_letters import Filter
from rdq_server.core.shapes import Listing, MaxRows, Object, Reason, Text, Time, arguments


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


class ArchiveGroupQuery(Filter):
    """The causes of archived dead letters."""

    max_rows: MaxRows = 100


class ArchiveQuery(ArchiveGroupQuery):
    """A page of archived dead letters."""

    after: Text | None = None


@route("GET", "/archive", paged(Page[ArchivedLetter]), errors=[404, 429])
async def list_archived(call: Call, query: ArchiveQuery) -> Response:
    """List archived dead letters; the one that died last comes first."""
    read = partial(statements.filtered, "archived_letters", arguments(query))
    return await listing(call, Listing(ArchivedLetter, read), query)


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
