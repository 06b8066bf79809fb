"""What passes between a broker's adapter and the loop. All of it is data from any publisher."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple
from uuid import UUID

# The header of a returned message whose value is "<task id>/<attempt number>".
MARKER = "rdq-attempt"

# A name that is not UTF-8 is decoded with "surrogateescape". The value is in whichever encoding
# lets the adapter restore it exactly, so it includes the type where the broker has types.
Header = tuple[str, bytes | None]


class Place(NamedTuple):
    """Where a record is in Kafka."""

    topic: str
    partition: int
    offset: int


class Absent(StrEnum):
    """Why rdq does not have the record that a letter names."""

    GONE = "gone"
    DIFFERENT = "different"  # another one is at its place
    FORBIDDEN = "forbidden"  # Kafka does not show its topic, or that is not in `return_to`
    UNAVAILABLE = "unavailable"  # for now


@dataclass(slots=True)
class Message:
    """What is kept of a message, and comes back byte for byte. None is never the same as empty."""

    body: bytes | None
    # Kafka's key, AMQP's routing key, the message group of SQS, or the subject of NATS.
    key: bytes | None = None
    # In their order, with repeats. The loop removes the marker and failure headers by name.
    headers: Sequence[Header] = ()
    # Whatever else the adapter needs for sending, such as AMQP's properties. It must not change
    # from one trip to the next, since a comeback without a marker is known by its bytes.
    properties: bytes = b""


@dataclass(slots=True)
class Decoded:
    """The JSON that schemas make of a message's key and body. None where the bytes stay."""

    key: bytes | None = None
    value: bytes | None = None
    # For the task's headers: the name of the schema, or why the body is not decoded.
    summary: dict[str, str] = field(default_factory=dict)


@dataclass(slots=True)
class Failure:
    """Why, where and when a consumer gave up, as far as anybody has said."""

    type: str | None = None
    message: str | None = None
    stack: str | None = None
    # The queue, topic or stream that the consumer read, spelled as in `return_to`.
    origin: str | None = None
    # Which of the origin's consumers it was, if each of them gets every message.
    group: str | None = None
    partition: int | None = None
    offset: int | str | None = None
    time: float | None = None  # seconds since the epoch
    record_time: float | None = None  # the timestamp of the record at that offset


@dataclass(slots=True)
class Letter:
    """A message as it was received from a source."""

    message: Message
    # Its place in the source, which is the same at each redelivery and differs for each death.
    # With the time, the marker and the body it is the identity. None gives a random identity.
    position: str | None
    # When it reached the source, in seconds since the epoch. The same at each redelivery.
    time: float | None = None
    # The adapter's own, for `acknowledge`.
    receipt: Any = None
    # The headers as formats.py and people read them, if `message.headers` holds encoded values:
    # bytes, str, numbers, datetimes, lists and dicts.
    readable: Mapping[str, Any] | None = None
    # What the broker says outside the headers. They come first, unless `is_recorded`.
    failure: Failure | None = None
    # The broker itself has made this letter, so a framework's headers tell of an earlier failure.
    is_recorded: bool = False
    # The broker has only the news of the failure, and no longer the message. It is never sent.
    is_gone: bool = False
    # If so, a part of the locator that the message had if rdq sent it. Its marker is gone with it.
    locator: Mapping[str, Any] | None = None
    # Only where two deaths can have one position: whether the broker has delivered it before.
    is_redelivered: bool | None = None
    # The topic that it was read from, where a source can have several.
    topic: str | None = None
    # What the adapter adds to the task's headers.
    summary: Mapping[str, str] | None = None
    # The broker itself has moved or kept the message, so a marker would still be on it.
    keeps_marker: bool = False
    # The queue in which it has expired had only delayed it, whatever its name says.
    was_delayed: bool = False
    # When its sender no longer wants it to run, in seconds since the epoch.
    expires_at: float | None = None
    # Given a destination and the group that failed: whether others would get it again, unallowed.
    fans_out: Callable[[str, str | None], bool] | None = None


@dataclass(slots=True)
class Outgoing:
    """A message on its way back."""

    message: Message
    # Always one of the source's destinations.
    destination: str
    # The value of the header MARKER, which the adapter adds if the message has room for it. It is
    # new for each trip, so it is also the id for a broker that deduplicates.
    marker: str
    # The partition that it was read from, if that is known and belongs to this destination.
    partition: int | None = None
    # For the loop: the fields by which the database will know it if it comes back.
    likeness: Mapping[str, str] | None = None
    # The consumer group that failed, if that is known and reads this destination.
    group: str | None = None
    # The headers of its task.
    summary: Mapping[str, str] = field(default_factory=dict)
    # Set by `send`: JSON with which `locate` finds it. "awaits" completes "It waits for".
    locator: Mapping[str, Any] | None = None
    # The queue or topic in which it failed, to which the offset in `summary` belongs.
    origin: str | None = None
    # Whether an operator has changed the body, which then need not be what the consumer had got.
    is_edited: bool = False
    # As in a letter. It is None where a person has asked for the message, however late it is.
    expires_at: float | None = None


class LeftOut(NamedTuple):
    """A dead letter that recovery leaves out for now. It is read like a claim, and never sent."""

    task_id: UUID
    dead_at: datetime
    headers: dict[str, str]
    payload: bytes
    origin: bytes | None
    is_edited: bool
    attempt_no: int = 0
