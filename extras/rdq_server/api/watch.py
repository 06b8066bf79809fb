"""The routes that look across queues: runners, the audit, the doctor and the search."""

from functools import partial
from typing import Annotated, Literal
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType
from starlette.responses import Response

from rdq_admin.operations import queries, statements
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.lists import Page, linked, listing, paged, whole
from rdq_server.core.shapes import (
    Input,
    Listing,
    MaxRows,
    Name,
    Object,
    Status,
    Text,
    Time,
    arguments,
    shaped,
)


class Runner(Struct):
    """A row of `rdq.runners`."""

    runner: str
    host: str | None
    version: str | None
    code_version: str | None
    queues: list[str] | None
    concurrency: int | None
    in_flight: int | None
    unreported: int | None
    started_at: Time
    seen_at: Time
    alive: bool


class FailingRunner(Struct):
    """A row of `rdq.failing_runners`."""

    queue: str
    handler: str
    runner: str
    attempts: int
    failures: int
    other_attempts: int
    other_failures: int
    first_failed_at: Time
    last_failed_at: Time
    sample_task_id: UUID
    fingerprints: list[str]
    summary: str


class AuditEntry(Struct):
    """A row of `rdq.audit_log`. `verb` is what was done to tasks, whichever `action` did it."""

    id: Annotated[str, Meta(description="A number that is too large for JavaScript.")]
    at: Time
    actor: str
    action: str
    verb: str | None
    queue: str | None
    task_id: UUID | None
    redrive_id: UUID | None
    filter: Object | None
    affected: int | None
    reason: str | None
    before: Object | None
    after: Object | None
    login: str | None


class Finding(Struct):
    """A row of `rdq.doctor`."""

    severity: str
    subject: str
    finding: str
    advice: str


class Match(Struct):
    """A place where a task was submitted with the term, which is `[term]` in `excerpt`."""

    found_in: str
    field: str | None
    excerpt: str


class Hit(Struct):
    """What a search has found, and in which part of it.

    Only a task has the fields from `status` on. `summary` says in a line how it stands. `carries`
    is true if it was submitted with the term, and false if only an error quotes the term, or if
    that is a part of a longer word, number, name or address. Those that carry it come first.
    `matches` shows where the term stands, in what the caller may see.
    """

    kind: Literal["task", "redrive", "run", "cause"]
    id: str
    queue: str | None
    found_in: str
    status: Status | UnsetType = UNSET
    handler: str | UnsetType = UNSET
    created_at: Time | UnsetType = UNSET
    summary: str | UnsetType = UNSET
    carries: bool | UnsetType = UNSET
    matches: list[Match] | UnsetType = UNSET


class Search(Page[Hit]):
    """The hits, and how far the search got. Go on while there is a `next`, even without hits.

    The last page of `ALL`, if it has no hits, has `retention`: how long tasks are kept, in words.
    """

    tasks_read: int
    payloads_read: int
    payloads_cut: int
    read_until: Time | None
    retention: str | None = None


class AuditQuery(Input):
    """The parameters of `rdq.audit_log`."""

    queue: Name | None = None
    task_id: UUID | None = None
    redrive_id: UUID | None = None
    actor: Text | None = None
    action: Text | None = None
    since: Time | None = None
    until: Time | None = None
    max_rows: MaxRows = 100
    after: Annotated[str, Meta(pattern="^[0-9]{1,19}$")] | None = None


class SearchQuery(Input):
    """The parameters of `rdq.search`."""

    term: Annotated[Text, Meta(min_length=1)]
    queue: Name | None = None
    status: Literal[Status, "ALL"] = "DEAD"
    max_rows: MaxRows = 20
    after: Text | None = None


class NewSearch(SearchQuery):
    """The parameters of `rdq.search`."""

    status: Literal[Status, "ALL"] = "ALL"


@route("GET", "/runners", {200: Page[Runner]})
async def list_runners(call: Call) -> Page[Runner]:
    """List the runners that were seen in the last day, those that are alive first."""
    return whole(Runner, await call.look(queries.RUNNERS))


@route("GET", "/queues/{queue}/failing-runners", {200: Page[FailingRunner]})
async def list_failing_runners(call: Call, queue: Name) -> Page[FailingRunner]:
    """List the runners that have failed in the last day where others succeeded."""
    return whole(FailingRunner, await call.look(statements.query("failing_runners", queue=queue)))


@route("GET", "/audit", paged(Page[AuditEntry]), errors=[429])
async def list_audit(call: Call, query: AuditQuery) -> Response:
    """List who has changed what, newest first.

    `actor` is that of the token, and `login` the user of the database session. Edited payloads are
    left out, because a page of them could be huge; `rdq.audit_log` has them.
    """
    read = partial(queries.audit_without_payloads, arguments(query))
    return await listing(call, Listing(AuditEntry, read, "id"), query)


@route("GET", "/doctor", {200: Page[Finding]})
async def doctor(call: Call) -> Page[Finding]:
    """Check the installation, and list what is wrong, with advice."""
    return whole(Finding, await call.look(statements.query("doctor")))


@route("GET", "/search", {200: Search}, errors=[404])
async def search(call: Call, query: SearchQuery) -> Response:
    """Find an id, a fingerprint, a dedupe key, or text in headers, payloads and errors.

    With the `status` `ALL`, a request reads tasks of every status and the archive, newest first,
    for about a second. With another, it usually reads 1,000, and all but `DEAD` need a `queue`.
    Tasks that only look like a number or an address come last, as `rdq.search` describes.
    """
    return linked(call, await _found(call, query))


@route("POST", "/search", {200: Search}, errors=[404])
async def search_by_post(call: Call, body: NewSearch) -> Search:
    """Search as `GET /v1/search` does, without the term in the URL, which proxies log.

    By default it reads tasks of every status.
    """
    return await _found(call, body)


async def _found(call: Call, query: SearchQuery) -> Search:
    [row] = await call.look(statements.query("search", **arguments(query)))
    if query.status == "ALL" and row["page"] is None and bytes(row["hits"]) == b"[]":
        [kept] = await call.look(statements.call("retention_summary", queue=query.queue))
        row["retention"] = kept["retention_summary"]
    return shaped(Search, row, items=row["hits"], next=row["page"])
