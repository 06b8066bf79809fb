"""Finds the Kafka record that a letter names.

Whoever writes a dead letter has often parsed the record and written it anew. That drops the fields
which the consumer does not know, and can corrupt or lose the value. So rdq keeps the record itself.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from typing import Final

from rdq_brokers import formats, handwritten, values
from rdq_brokers.adapter import KeepsRecords, Source
from rdq_brokers.letters import MARKER, Absent, Failure, Letter, Message, Place
from rdq_brokers.schemas import wire

# The header of a task whose letter names a record. It says READ, or else why not.
HEADER: Final = "record"
READ: Final = "read"
_MOST_RETRY_TOPICS: Final = 20
_RETRY_TOPIC: Final = re.compile("retr[yi]|delay|back.?off", re.I)
# JSON, XML, and the first byte that the serializers of Confluent and AWS Glue write.
_STRUCTURED: Final = re.compile(rb"\s*[{\[<]|[\0\1\3]")

Read = Callable[[Sequence[Place]], Mapping[Place, Letter | Absent]]


@dataclass(slots=True)
class Copy:
    """A message without its failure, and what tells which record it was made from."""

    message: Message
    place: Place | None
    marker: str | None = None
    written_at: float | None = None
    record_time: float | None = None


def reader_of(adapter: object) -> Read | None:
    return adapter.records_at if isinstance(adapter, KeepsRecords) else None


def place_of(topic: str | None, failure: Failure) -> Place | None:
    if topic and failure.partition is not None and isinstance(failure.offset, int):
        return Place(topic, failure.partition, failure.offset)
    return None


def find(source: Source, copies: Sequence[Copy], read: Read) -> list[Copy | Absent | None]:
    """Return the record of each copy, or why not; None if it names none.

    A record of a retry topic is a copy too, and is followed to the record that it names.
    """
    # Any publisher can write a letter, and must not get other topics read with the intake's rights.
    topics = {*source.return_to, *source.destinations}
    found: list[Copy | Absent | None] = [None] * len(copies)
    left = [(index, copy, copy.place) for index, copy in enumerate(copies) if copy.place]
    for _ in range(_MOST_RETRY_TOPICS):
        if not left:
            break
        records = read([place for _, _, place in left if place.topic in topics])
        asked, left = left, []
        for index, copy, place in asked:
            if isinstance(letter := records.get(place, Absent.FORBIDDEN), Absent):
                found[index] = letter
            elif not is_made_from(copy, record := _as_copy(source, letter)):
                found[index] = Absent.DIFFERENT
            else:
                found[index] = record
                named = record.place
                if named and named.topic in topics and _retries(source, place.topic, named.topic):
                    left.append((index, record, named))
    return found


def _retries(source: Source, topic: str, named: str) -> bool:
    """Whether a topic holds the retries of another. A new message may have inherited the headers.

    A record that names its own topic was replayed by somebody, who may have mended it.
    """
    is_one_consumer = source.return_to.get(topic, topic) == source.return_to.get(named, named)
    is_named_so = named in topic and bool(_RETRY_TOPIC.search(topic.replace(named, "", 1)))
    return topic != named and (is_one_consumer or is_named_so)


def is_made_from(copy: Copy, record: Copy) -> bool:
    """Whether this is the copy's record. A topic that was created again has others at its place."""
    ours, theirs = copy.message, record.message
    if copy.marker not in (None, record.marker):
        return False
    if ours.key == theirs.key and _is_earlier(record.written_at, copy):
        # The letter may have the first offset of its batch, whose records share a key or a marker.
        if copy.record_time is None and values.disagree(ours, theirs):
            return False
        # A tombstone deletes its key downstream, so it never replaces a value.
        return theirs.body is not None or ours.body in (None, b"", b"null")
    has_key = ours.key == theirs.key or (ours.key is None and bool(ours.body))
    return has_key and is_same_value(ours.body, theirs.body, Decimal)


def is_same_value(
    one: bytes | None, other: bytes | None, number: Callable[[str], object] = str.encode
) -> bool:
    """Whether they differ at most in how their JSON is laid out. By default each digit counts."""
    if one and other and one != other:
        with suppress(ValueError, ArithmeticError, RecursionError):
            return _parsed(one, number) == _parsed(other, number)
    return one == other


def has_fields(message: Message) -> bool:
    body = message.body
    return bool(_STRUCTURED.match(body or b"") or wire.frame_of(body, message.headers, wire.VALUE))


def may_lack_fields(copy: Message, summary: Mapping[str, str]) -> bool:
    """Only Kafka Connect and Streams are known to write the bytes that they have read."""
    is_verbatim = summary.get("group", "").startswith("connect-") or "hidden_group" in summary
    return has_fields(copy) and not is_verbatim


def _parsed(body: bytes, number: Callable[[str], object]) -> object:
    return json.loads(body, parse_float=number, parse_int=number)


def _is_earlier(time: float | None, copy: Copy) -> bool:
    if copy.record_time is not None:  # which holds whatever the producer's clock says
        return time == copy.record_time
    return time is not None and copy.written_at is not None and time <= copy.written_at


def _as_copy(source: Source, record: Letter) -> Copy:
    if not (listed := record.message.headers):
        return Copy(record.message, None, None, record.time)
    # Where each retry has appended its headers, the first ones name the first record.
    headers = dict(reversed(listed))
    failure, message = formats.read(source.broker, record, headers)
    if formats.may_be_handwritten(failure, headers):
        handwritten.read(source, headers, failure, bare := Message(None, None, message.headers))
        if place_of(failure.origin, failure):
            message.headers = bare.headers
    marker = formats.text(dict(listed).get(MARKER))
    place = place_of(failure.origin, failure)
    return Copy(message, place, marker, record.time, failure.record_time)
