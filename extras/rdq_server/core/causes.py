"""Lists causes, finds what their tasks have in common, and keeps notes on them."""

from functools import partial
from typing import Annotated, Literal

from msgspec import Meta, Struct

from rdq_admin.operations import statements
from rdq_server.core.client import Client
from rdq_server.core.dead_letters import Filter, PageQuery
from rdq_server.core.parameters import Fingerprint, members, taking
from rdq_server.core.shapes import Input, Listing, MaxRows, Name, Text, Time, shaped

_Link = Annotated[str, Meta(pattern=r"^(https?://[!-~]+)?$", max_length=2000)]


class LaneCount(Struct):
    """A frequent lane."""

    lane: str | None
    count: int


class CauseRow(Struct):
    """A row of `rdq.causes`. Unless it is `exact`, its failing tasks are counted in a sample."""

    queue: str
    cause: str
    handler: str
    error_type: str | None
    message: str | None
    failing: int
    dead: int
    lanes: int
    exact: bool
    fingerprints: list[str]
    top_lanes: list[LaneCount]
    held: dict[str, int]
    code_versions: list[str]
    first_failed_at: Time
    last_failed_at: Time
    growing: bool


class CommonField(Struct):
    """A row of `rdq.dlq_in_common`. `field=value` is a `where` that selects these tasks."""

    field: str
    value: str
    share: float
    usual_share: float | None


class CauseNote(Struct):
    """A row of `rdq.cause_notes`."""

    queue: str
    fingerprint: str
    state: str
    ticket_url: str | None
    note: str | None
    resolved_in: str | None
    resolved_at: Time | None
    reopened_in: str | None
    noted_by: str
    noted_at: Time


@taking("queue", "fingerprints")
class NoteQuery(Input):
    """The parameters of `rdq.cause_notes`."""

    max_rows: MaxRows = 100


class NewNote(Input):
    """The parameters of `rdq.note_cause`. What you leave out stays; an empty text removes it."""

    queue: Name
    fingerprint: Fingerprint
    state: Literal["OPEN", "ACKNOWLEDGED", "RESOLVED"] | None = None
    ticket_url: _Link | None = None
    note: Annotated[Text, Meta(max_length=4000)] | None = None
    resolved_in: Annotated[Text, Meta(max_length=240)] | None = None


def listed(query: PageQuery) -> Listing[CauseRow]:
    """List the causes of the failing and dead tasks that match."""
    return Listing(CauseRow, partial(statements.filtered, "causes", members(query)))


async def in_common(client: Client, query: Filter) -> list[CommonField]:
    """Return the values that the matching tasks have far more often than others."""
    rows = await client.look(statements.filtered("dlq_in_common", members(query)))
    return [shaped(CommonField, row) for row in rows]


async def notes(client: Client, query: NoteQuery) -> tuple[list[CauseNote], bool]:
    """Return the notes that were changed last, and whether there are more."""
    read = partial(statements.query, "cause_notes", **members(query))
    return await client.top(CauseNote, query.max_rows, read)


async def note(client: Client, given: NewNote) -> None:
    """Write or change the note on a cause."""
    await client.run(statements.call("note_cause", **members(given)))
