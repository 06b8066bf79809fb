"""The routes that start, watch and cancel bulk purges."""

from uuid import UUID

from msgspec import Struct
from starlette.responses import Response

from rdq_runner.operations import queries, statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.encoding import answer
from rdq_server.api.lists import Page, listing, paged
from rdq_server.core.redrives import Start
from rdq_server.core.shapes import Count, Input, MaxRows, Object, Reason, Time, arguments, shaped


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


class NewPurge(Start, kw_only=True):
    """The filter and options of `rdq.dlq_purge`."""

    expected: Count | None = None


class PurgeQuery(Input):
    """A page of purges."""

    max_rows: MaxRows = 100
    after: UUID | None = None


@route("POST", "/purges", {202: PurgeStart, 200: PurgeStart}, errors=[404, 409])
async def start_purge(call: Call, body: NewPurge) -> Response:
    """Delete the dead letters that match a filter, permanently.

    The answer is a 202 with a Location. With `dry_run` it is a 200 that says how many match, and
    shows their `groups` with messages and lanes. Give that number as `expected`: if another number
    matches then, you get a 409 and nothing is deleted.
    `seen_at` and `seen_count` are those of a redrive.
    """
    start = statements.bulk("dlq_purge", arguments(body))
    started = shaped(PurgeStart, await call.row(start))
    if body.dry_run:
        return answer(started)
    return answer(started, 202, location=call.url(f"/purges/{started.purge_id}"))


@route("GET", "/purges", paged(Page[Purge]), errors=[429])
async def list_purges(call: Call, query: PurgeQuery) -> Response:
    """List the bulk purges, newest first."""
    return await listing(call, Purge, query, queries.purges, "purge_id")


@route("GET", "/purges/{purge_id}", {200: Purge})
async def get_purge(call: Call, purge_id: UUID) -> Purge:
    """Show the progress of a bulk purge."""
    return shaped(Purge, await call.row(queries.purge_status(purge_id)))


@route("POST", "/purges/{purge_id}/cancel", {200: Purge}, errors=[409])
async def cancel_purge(call: Call, purge_id: UUID, body: Reason) -> Purge:
    """End a bulk purge. What it has deleted is gone; the others stay dead letters."""
    cancel = statements.call("cancel_purge", purge_id=purge_id, reason=body.reason)
    _, [row] = await call.run(cancel, queries.purge_status(purge_id))
    return shaped(Purge, row)
