"""Dead letters, and the filters that select them."""

from functools import partial
from uuid import UUID

from msgspec import Struct

from rdq_admin.operations import statements
from rdq_admin.operations.filter_keys import OF_LETTERS
from rdq_server.core.parameters import FingerprintPrefix, members, taking
from rdq_server.core.shapes import Input, Listing, MaxRows, Text, Time


class DeadLetter(Struct):
    """A row of `rdq.dead_letters`.

    `message` has no values, unless you may read the queue's whole payloads.
    """

    task_id: UUID
    queue: str
    handler: str
    dead_at: Time
    dead_reason: str
    error_class: str | None
    error_type: str | None
    message: str | None
    fingerprint: str
    code_version: str | None
    attempts: int
    redrive_count: int
    created_at: Time
    redrive_id: UUID | None
    lane: str | None


@taking(*OF_LETTERS, fingerprint=FingerprintPrefix)
class Filter(Input):
    """The filter of `rdq.dlq_list`."""


class PageQuery(Filter, kw_only=True):
    """A page of dead letters or of their groups."""

    max_rows: MaxRows = 100
    after: Text | None = None


def listed(query: PageQuery) -> Listing[DeadLetter]:
    """List the dead letters that match, newest first."""
    return Listing(DeadLetter, partial(statements.filtered, "dlq_list", members(query)))
