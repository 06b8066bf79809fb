"""Starts bulk redrives."""

from typing import Annotated
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType

from rdq_runner.operations import statements
from rdq_runner.operations.limits import LEAST_PER_SECOND, MOST_CANARY, MOST_PER_SECOND
from rdq_runner.operations.statements import NULL
from rdq_server.core.client import Client
from rdq_server.core.dead_letters import Selection
from rdq_server.core.shapes import Count, Name, Object, ShortText, Time, arguments, interval, shaped

Rate = Annotated[
    float, Meta(ge=LEAST_PER_SECOND, le=MOST_PER_SECOND, description="Tasks per second.")
]
Positive = Annotated[int, Meta(ge=1, le=2**31 - 1)]


class RedriveStart(Struct):
    """A row of `rdq.redrive_where`."""

    redrive_id: UUID | None
    state: str
    matched: int
    sent: int
    skipped: int
    groups: list[Object] | None
    warnings: list[str] | None


class Start(Selection, kw_only=True):
    """What the caller of a bulk action has seen."""

    seen_at: Annotated[Time, Meta(description="When your dry run began.")] | None = None
    seen_count: Annotated[Count, Meta(description="How many matched then.")] | None = None


class NewRedrive(Start, kw_only=True):
    """The filter and options of `rdq.dlq_redrive`. A `halt_at` of null never halts."""

    spread: Annotated[float, Meta(ge=0, le=360 * 86400, description="In seconds.")] | None = None
    per_second: Rate | None = None
    slow_start: (
        Annotated[bool, Meta(description="Send ten tasks first, and more as they succeed.")] | None
    ) = None
    canary: Annotated[int, Meta(ge=0, le=MOST_CANARY)] | None = None
    fail_fast: (
        Annotated[bool, Meta(description="Halt at the canary's first failed attempt.")] | None
    ) = None
    halt_at: Annotated[float, Meta(gt=0, le=1)] | UnsetType | None = UNSET
    halt_min: Positive | None = None
    to_queue: Name | None = None
    to_handler: Name | None = None
    to_handler_version: ShortText | None = None
    out_of_order: bool = False
    request_id: ShortText | None = None


async def start(client: Client, redrive: NewRedrive) -> RedriveStart:
    """Start a bulk redrive, or with `dry_run` count what it would take."""
    how = {
        "spread": interval(redrive.spread),
        "halt_at": None if redrive.halt_at is UNSET else redrive.halt_at or NULL,
    }
    row = await client.row(statements.bulk("dlq_redrive", arguments(redrive) | how))
    return shaped(RedriveStart, row)
