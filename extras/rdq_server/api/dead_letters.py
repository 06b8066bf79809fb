"""The routes that list and count dead letters and their causes, and keep notes on these."""

from datetime import timedelta
from functools import partial
from typing import Literal
from uuid import UUID

from msgspec import Struct
from starlette.responses import Response

from rdq_admin.operations import recovery, statements
from rdq_admin.operations.filter_keys import OF_TRENDS
from rdq_server.api.calls import Call
from rdq_server.api.contract import route
from rdq_server.api.lists import Page, Top, listing, paged, top
from rdq_server.core import causes
from rdq_server.core.causes import CauseNote, CommonField, LaneCount
from rdq_server.core.dead_letters import DeadLetter, Filter, PageQuery, listed
from rdq_server.core.parameters import Fingerprint, FingerprintPrefix, members, taking
from rdq_server.core.shapes import Input, Listing, MaxRows, Time, arguments

Hours = Literal[3600, 7200, 10800, 14400, 21600, 28800, 43200, 86400]


class CauseAdvice(Struct):
    """A row of `rdq.cause_advice`."""

    code: str
    needs_person: bool
    action: str
    reason: str
    latest_error: str | None
    task_id: UUID | None


class CauseRow(causes.CauseRow):
    """A row of `rdq.causes`. Unless it is `exact`, its failing tasks are counted in a sample.

    `latest_error` is that of a probe, if it is not the cause's own, and `advice` begins with the
    most pressing. Both are null after the first 100 rows of a page.
    """

    latest_error: str | None
    advice: list[CauseAdvice] | None


class MessageCount(Struct):
    """A frequent message. Words that vary are `<*>`; `example` is one as you may see it."""

    message: str | None
    count: int
    example: str | None


class Group(Struct):
    """A row of `rdq.dlq_groups`. Messages and lanes are counted among `sampled` dead letters."""

    fingerprint: str
    handler: str
    error_type: str | None
    count: int
    first_dead_at: Time
    last_dead_at: Time
    queues: list[str]
    dead_reasons: list[str]
    error_classes: list[str] | None
    code_versions: list[str] | None
    sample_task_id: UUID | None
    sample_message: str | None
    share: float
    growing: bool
    messages: list[MessageCount]
    other_messages: int
    lanes: list[LaneCount]
    other_lanes: int
    sampled: int


class Total(Struct):
    """A row of `rdq.dlq_totals`."""

    name: str | None
    count: int
    share: float
    causes: int
    error_types: list[str]
    handlers: list[str]
    code_versions: list[str]
    queues: list[str]


class Bucket(Struct):
    """A row of `rdq.dlq_timeline`."""

    bucket_at: Time
    fingerprint: str
    handler: str
    error_type: str | None
    code_version: str | None
    count: int


class Trend(Struct):
    """A row of `rdq.dead_letter_trends`."""

    name: str | None
    handler: str | None
    error_type: str | None
    count: int
    first_dead_at: Time
    last_dead_at: Time
    growing: bool
    first_bucket_at: Time
    counts: list[int]


class TotalQuery(Filter, kw_only=True):
    """The parameters of `rdq.dlq_totals`."""

    group_by: Literal["error_type", "handler", "code_version", "lane", "runner"] = "lane"
    max_rows: MaxRows = 100


class TimelineQuery(Filter):
    """The parameters of `rdq.dlq_timeline`."""

    bucket: Literal[60, 120, 300, 600, 900, 1200, 1800, Hours] = 3600
    max_rows: MaxRows = 1000


@taking(
    *OF_TRENDS,
    fingerprint=FingerprintPrefix,
    fingerprints=list[Fingerprint],
)
class TrendQuery(Input):
    """The parameters of `rdq.dead_letter_trends`."""

    bucket: Hours = 3600
    group_by: Literal["fingerprint", "queue", "code_version"] = "fingerprint"
    max_rows: MaxRows = 100


@route("GET", "/causes", paged(Page[CauseRow]), errors=[404, 429])
async def list_causes(call: Call, query: PageQuery) -> Response:
    """List what is wrong: the dead tasks and those that wait for a retry, by cause.

    The largest comes first. To act on one, give its `queue` and `cause` to a run.
    """
    read = partial(recovery.advised_causes, members(query))
    return await listing(call, Listing(CauseRow, read), query)


@route("GET", "/causes/in-common", {200: Page[CommonField]}, errors=[404])
async def find_in_common(call: Call, query: Filter) -> Page[CommonField]:
    """Find the values in payloads and headers that set the matching tasks apart from others.

    This needs the capability `inspector`.
    """
    return Page(await causes.in_common(call, query), None)


@route("GET", "/causes/notes", {200: Top[CauseNote]}, errors=[404])
async def list_notes(call: Call, query: causes.NoteQuery) -> Top[CauseNote]:
    """List the notes on causes; the one that was changed last comes first."""
    return Top(*await causes.notes(call, query))


@route("POST", "/causes/notes", {204: None}, errors=[404])
async def note_cause(call: Call, body: causes.NewNote) -> None:
    """Note who deals with a cause, where its ticket is, or which version has fixed it."""
    await causes.note(call, body)


@route("GET", "/dead-letters", paged(Page[DeadLetter]), errors=[404, 429])
async def list_dead_letters(call: Call, query: PageQuery) -> Response:
    """List dead letters, newest first. Each comes once, even if others die in between."""
    return await listing(call, listed(query), query)


@route("GET", "/dead-letters/groups", paged(Page[Group]), errors=[404, 429])
async def list_groups(call: Call, query: PageQuery) -> Response:
    """Group dead letters by their fingerprint, with the largest group first.

    Give `until`, so that new deaths do not move a group to another page.
    """
    read = partial(statements.filtered, "dlq_groups", arguments(query))
    return await listing(call, Listing(Group, read), query)


@route("GET", "/dead-letters/totals", {200: Top[Total]}, errors=[404])
async def get_totals(call: Call, query: TotalQuery) -> Top[Total]:
    """Count dead letters by lane, error type, handler, code version or runner, the most first."""
    read = partial(statements.filtered, "dlq_totals", arguments(query), group_by=query.group_by)
    return await top(call, Total, query.max_rows, read)


@route("GET", "/dead-letters/timeline", {200: Top[Bucket]}, errors=[404])
async def get_timeline(call: Call, query: TimelineQuery) -> Top[Bucket]:
    """Count dead letters by time, cause and code version, newest first. `bucket` is in seconds."""
    bucket = timedelta(seconds=query.bucket)
    read = partial(statements.filtered, "dlq_timeline", arguments(query), bucket=bucket)
    return await top(call, Bucket, query.max_rows, read)


@route("GET", "/dead-letters/trends", {200: Top[Trend]}, errors=[404])
async def get_trends(call: Call, query: TrendQuery) -> Top[Trend]:
    """Count deaths over time, also of tasks that were redriven or purged since.

    `counts` has a number for each `bucket` of seconds from `first_bucket_at` on. Cancels count only
    with the `dead_reason` `CANCELLED`.
    """
    how = {"bucket": timedelta(seconds=query.bucket), "group_by": query.group_by}
    read = partial(statements.filtered, "dead_letter_trends", arguments(query), **how)
    return await top(call, Trend, query.max_rows, read)
