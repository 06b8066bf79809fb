"""The types of what clients send and get, and how they become arguments and rows become them.

SQL decides what is valid. Bounds and defaults are repeated in these types because they are the
published contract, from which clients are generated.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta, Struct
from psycopg.types.json import Jsonb

from rdq_admin.operations.statements import Statement

Name = Annotated[str, Meta(pattern="^[a-z0-9][a-z0-9._-]*$", max_length=240)]
Text = Annotated[str, Meta(pattern=r"^[^\x00]*$")]
ShortText = Annotated[Text, Meta(min_length=1, max_length=240)]
NonEmpty = Annotated[str, Meta(min_length=1)]
MediaType = Annotated[str, Meta(pattern="^[ -~]+$", max_length=240)]
Count = Annotated[int, Meta(ge=0, le=2**31 - 1)]
MaxRows = Annotated[int, Meta(ge=1, le=1000)]
Status = Literal["PENDING", "IN_FLIGHT", "SUCCEEDED", "DEAD"]
Object = dict[str, Any]
Time = Annotated[datetime, Meta(tz=True)]
SeenAt = Annotated[Time, Meta(description="When you looked. A later pause or halt is a 409.")]
Seconds = Annotated[float, Meta(ge=0, le=10**9, description="In seconds.")]


class Input(Struct, forbid_unknown_fields=True, omit_defaults=True):
    """The base of what clients send: a misspelt name is an error."""


class Reason(Input):
    """Why you do this, for the audit."""

    reason: Text | None = None


class Seen(Input):
    """The precondition of a pause or a resume."""

    seen_at: SeenAt | None = None


@dataclass(frozen=True)
class Listing[S: Struct]:
    """A list with pages. `read(max_rows, after)` gives one, and `key` names the cursor's column."""

    shape: type[S]
    read: Callable[..., Statement]
    key: str = "page"


def arguments(given: Input, *without: str) -> dict[str, Any]:
    """Return the fields of an input as the arguments of an SQL function."""
    return {
        name: Jsonb(value) if isinstance(value, dict) else value
        for name, value in msgspec.structs.asdict(given).items()
        if name not in without
    }


def interval(seconds: float | None) -> timedelta | None:
    """Convert seconds, if they were given."""
    return None if seconds is None else timedelta(seconds=seconds)


def shaped[S: Struct](shape: type[S], row: Mapping[str, Any], **others: Any) -> S:
    """Make a struct from the columns that it names, with intervals as seconds."""
    fields = {name: row[name] for name in shape.__struct_fields__ if name in row} | others
    for name, value in fields.items():
        if isinstance(value, timedelta):
            fields[name] = value.total_seconds()
    return shape(**fields)
