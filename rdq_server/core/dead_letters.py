"""Dead letters, and the filters that select them."""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Literal
from uuid import UUID

from msgspec import Meta, Struct

from rdq_runner.database.enumerations import DEAD_REASONS
from rdq_runner.operations import statements
from rdq_runner.operations.statements import Statement
from rdq_runner.tasks.outcomes import ErrorClass
from rdq_server.core.shapes import Input, MaxRows, Name, Text, Time, arguments

Fingerprint = Annotated[str, Meta(pattern="^[0-9a-f]{16}$")]
Cause = Annotated[Fingerprint, Meta(description="As in `GET /causes`. It needs `queue`.")]
Fingerprints = Annotated[list[Fingerprint], Meta(min_length=1, max_length=20000)]
_PART = "Literal, case-sensitive text within the first 200 characters of the error's message."


class DeadLetter(Struct):
    """A row of `rdq.dead_letters`."""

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


class CauseFilter(Input, kw_only=True):
    """The part of the filter that trends have too."""

    queue: Name | None = None
    handler: Name | None = None
    error_type: Annotated[Text, Meta(description="A glob.")] | None = None
    error_class: ErrorClass | None = None
    dead_reason: Literal[DEAD_REASONS] | None = None  # type: ignore[valid-type]
    fingerprint: Annotated[str, Meta(pattern="^[0-9a-f]{4,16}$")] | None = None
    since: Time | None = None
    until: Time | None = None


class Filter(CauseFilter, kw_only=True):
    """The filter of `rdq.dlq_list`."""

    cause: Cause | None = None
    fingerprints: Fingerprints | None = None
    lane: Annotated[Text, Meta(min_length=1)] | None = None
    message: Annotated[Text, Meta(min_length=1, max_length=200, description=_PART)] | None = None


class Selection(Filter, kw_only=True):
    """The dead letters that a bulk action takes."""

    until: Annotated[Time, Meta(description="When you looked. What died later is left alone.")]
    fingerprint: Fingerprint | None = None
    redrive_id: UUID | None = None
    task_ids: Annotated[list[UUID], Meta(min_length=1, max_length=1000)] | None = None
    reason: Text | None = None
    dry_run: bool = False


class PageQuery(Filter):
    """A page of dead letters or of their groups."""

    redrive_id: UUID | None = None
    max_rows: MaxRows = 100
    after: Text | None = None


def listed(query: PageQuery) -> Callable[..., Statement]:
    """Return what reads the pages of a query, for `Client.page`."""
    return partial(statements.filtered, "dlq_list", arguments(query))
