"""Turns letters into the arguments of ``rdq.take_in``, and claimed tasks back into messages.

A task's origin is a JSON object with all of the message but its body. Bytes are in it as Latin-1.
It holds nothing that changes from trip to trip, so that equal messages have equal origins.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from uuid import UUID, uuid4, uuid5

import orjson

from rdq_brokers import aws, decoding, formats, handwritten, originals
from rdq_brokers.adapter import Source, Unroutable
from rdq_brokers.letters import MARKER, Absent, Failure, LeftOut, Letter, Message, Outgoing
from rdq_brokers.originals import Copy
from rdq_brokers.schemas import wire
from rdq_runner.database.rows import Claim
from rdq_runner.text import storable

if TYPE_CHECKING:
    from rdq_brokers.schemas.records import Records

# Never change it, nor what `_identity` hashes: a letter would get another id across an upgrade.
_NAMESPACE: Final = UUID("7d0c3f52-6b1e-4c8a-9a44-2f5be1d0a929")
_NAME_BYTES: Final = 255
_CHECKED_BYTES: Final = 1_000_000
_DELAY_QUEUE: Final = re.compile(
    r"wait|delay|retr[yi]|back.?off|ttl|sleep|later|schedul|defer|postpon|snooz|\d(ms|s|m|h)$", re.I
)
_JSON: Final = "application/json"
_GONE: Final = "the broker no longer has the message, so it cannot be sent back"


class Parcel(NamedTuple):
    """A batch, as ``rdq.take_in`` takes it."""

    letters: str
    payloads: list[bytes]
    origins: list[bytes]

    def repeated(self) -> "Parcel":
        """Return it for a second call. The first may have committed, and only lost its answer."""
        letters = self.letters.replace('"redelivered":false', '"redelivered":true')
        return self._replace(letters=letters)


class Opened(NamedTuple):
    """A letter, taken apart."""

    id: UUID
    letter: Letter
    headers: formats.Headers
    failure: Failure
    copy: Copy
    envelope: dict[str, str]
    guessed: set[str]


def packed(
    source: Source,
    letters: Sequence[Letter],
    records: "Records | None" = None,
    read: originals.Read | None = None,
) -> Parcel:
    """Describe letters for the database. No content makes this fail.

    :raises RegistryDown:
    """
    batch = [opened(source, letter) for letter in letters]
    found: Sequence[Copy | Absent | None] = [None] * len(batch)
    if read and source.return_to:
        found = originals.find(source, [each.copy for each in batch], read)
    parts = [_described(source, *pair, records) for pair in zip(batch, found, strict=True)]
    return Parcel(
        orjson.dumps([description for description, _, _ in parts]).decode(),
        [payload for _, payload, _ in parts],
        [origin for _, _, origin in parts],
    )


def opened(source: Source, letter: Letter) -> Opened:
    headers = dict(letter.message.headers) if letter.readable is None else letter.readable
    failure, message = formats.read(source.broker, letter, headers)
    letter = aws.read(source, letter, headers, failure, message)
    guessed = _pass_over_delay_queue(source, failure, letter, headers)
    rest: dict[str, str] = {}
    if source.fields or formats.may_be_handwritten(failure, headers):
        rest = handwritten.read(source, headers, failure, message)
    marker = _name(rest.pop(MARKER, None) or formats.text(headers.get(MARKER)))
    copy = Copy(message, None, marker, record_time=failure.record_time)
    if not formats.is_gone(letter, headers):
        copy.place = originals.place_of(failure.origin or _consumer(source, None), failure)
    # With a guessed topic and no key, the time alone would make any record the letter's.
    if failure.origin or message.key is not None:
        copy.written_at = letter.time
    return Opened(_identity(source, letter, marker), letter, headers, failure, copy, rest, guessed)


def _described(
    source: Source, parts: Opened, record: Copy | Absent | None, records: "Records | None"
) -> tuple[dict[str, Any], bytes, bytes]:
    identity, letter, headers, failure, copy, rest, guessed = parts
    message, marker = copy.message, copy.marker
    if isinstance(record, Copy):
        message, marker = record.message, _name(record.marker)
        # What the consumer has added is shown, like an envelope, and does not go back.
        added = dict(copy.message.headers).items() - set(message.headers)
        rest = {name: formats.text(value) or "" for name, value in sorted(added)} | rest
    is_gone = formats.is_gone(letter, headers)
    named, group = _name(failure.origin), _name(failure.group)
    destination = None if is_gone else source.return_to.get(_consumer(source, named) or "")
    key = _latin(message.key)
    if named is None:
        guessed.add("destination")
    if source.broker == "rabbitmq" and not headers.keys() & {"x-death", "x-original-routingKey"}:
        guessed.add("routing key")

    error: dict[str, str] = {"type": _name(failure.type) or "DeadLettered"}
    if is_gone:
        error |= {"class": "PERMANENT", "message": _GONE}
    elif failure.message:
        error["message"] = storable.text(failure.message)
    if failure.stack:
        error["stack"] = storable.without_middle(storable.text(failure.stack, _CHECKED_BYTES))
    summary = {
        "broker": source.broker,
        "source": letter.topic or source.from_,
        "position": letter.position,
        "group": failure.group,
        "partition": failure.partition,
        "offset": failure.offset,
        originals.HEADER: originals.READ if isinstance(record, Copy) else record,
        "schema_id": _schema_id(message) if source.broker == "kafka" else None,
        "tombstone": "true" if message.body is None and not is_gone else None,
        "guessed": " or ".join(sorted(guessed)) or None,
        **(letter.summary or {}),
    }
    description: dict[str, Any] = {
        "id": identity,
        **_likeness(source, named, group, key),
        "marker": marker,
        "failed_at": letter.time if failure.time is None else failure.time,
        "destination": destination,
        "error": error,
    }
    origin = {
        "version": decoding.RAW,
        "broker": source.broker,
        "named": named,
        "group": group,
        "partition": failure.partition,
        **_beside_body(message),
        "is_gone": is_gone,
    }
    if letter.is_redelivered is not None:
        description["redelivered"] = letter.is_redelivered
    if letter.expires_at is not None:
        description["expires_at"] = letter.expires_at
    if is_gone and letter.locator:
        description["locator"] = letter.locator
    if formats.keeps_marker(source.broker, letter, headers):
        description["keeps_marker"] = True
    elif source.broker == "kafka" and named and named == destination:
        place = {"partition": failure.partition, "offset": failure.offset}
        description |= {} if None in place.values() else {"locator": place}
    elif named and isinstance(record, Copy) and (message.key or message.body == copy.message.body):
        description["keeps_marker"] = True  # its comeback would name a record that has the marker
    if destination and letter.fans_out:
        is_origin = destination == _consumer(source, named)
        description["fans_out"] = letter.fans_out(destination, group if is_origin else None)
    if rest:
        origin["envelope"] = rest
    payload, facts = decoding.stored(records, message, origin, _consumer(source, named))
    summary |= facts
    description["summary"] = {name: _name(str(v)) for name, v in summary.items() if v is not None}
    is_unread = record is Absent.GONE or record is Absent.FORBIDDEN
    is_lossy = is_unread and originals.may_lack_fields(message, description["summary"])
    if (is_lossy or record is Absent.DIFFERENT) and not source.options.get("allow_changed"):
        description["may_differ"] = True
    description["content_type"] = _JSON if "record" in origin else _content_type(payload)
    return description, payload, orjson.dumps(origin)


def _beside_body(message: Message) -> dict[str, Any]:
    return {
        "key": _latin(message.key),
        "headers": [(_latin_name(name), _latin(value)) for name, value in message.headers],
        "properties": _latin(message.properties),
        "is_null": message.body is None,
    }


def _schema_id(message: Message) -> int | UUID | None:
    """A GUID counts only in a header, since much else begins with a one."""
    frame = wire.frame_of(message.body, message.headers, wire.VALUE)
    return frame.schema if frame and frame.size <= 5 else None


def _pass_over_delay_queue(
    source: Source, failure: Failure, letter: Letter, headers: formats.Headers
) -> set[str]:
    """Forget an expiry in a queue that only delays messages; return what is then a guess.

    The messages of another consumer's queue must stay out. A letter that has expired there has no
    error, since nobody has read it.
    """
    queue = failure.origin or ""
    if failure.type != "expired" or _consumer(source, queue) in source.return_to:
        return set()
    if not (letter.was_delayed or _DELAY_QUEUE.search(queue)):
        said = Failure()
        if not letter.is_recorded:
            handwritten.read(source, headers, said, replace(letter.message))
        if not (said.type or said.message or said.stack):
            return set()
    failure.type = failure.message = None
    failure.origin = max((o for o in source.return_to if o in queue), key=len, default=None)
    return {"destination", "routing key"}


def _identity(source: Source, letter: Letter, marker: str | None) -> UUID:
    if letter.position is None:
        return uuid4()
    digest = sha256(letter.message.body or b"").hexdigest()
    parts = (
        source.name,
        letter.topic or source.from_,
        letter.position,
        letter.time,
        marker,
        digest,
    )
    return uuid5(_NAMESPACE, ascii(parts))


def _consumer(source: Source, named: str | None) -> str | None:
    """Return the origin that a letter belongs to, given the one that it names.

    The only origin of a source stands in for one that is not named, and never for another one:
    a dead-letter queue may be shared, and a consumer must not get the messages of others.
    """
    return_to = source.return_to
    if named is None:
        return next(iter(return_to)) if len(source.destinations) == 1 else None
    if named in return_to:
        return named
    return next((origin for origin, retries in return_to.items() if retries == named), named)


def _likeness(
    source: Source, named: str | None, group: str | None, key: str | None
) -> dict[str, str]:
    """Return what a letter and its comeback have in common. It depends on `return_to`."""
    consumer = _consumer(source, named)
    if consumer and source.return_to.get(consumer, consumer) != consumer:
        group = None  # the consumers of a retry topic have a group of their own
    return {"consumer": consumer or source.from_, "likeness": ascii((consumer, group, key))}


def _content_type(body: bytes | None) -> str:
    """Say JSON if the body is, since redaction and patches need to know."""
    if body and len(body) <= _CHECKED_BYTES and body.lstrip()[:1] in (b"{", b"["):
        with suppress(orjson.JSONDecodeError):
            orjson.loads(body)
            return _JSON
    return "application/octet-stream"


def outgoing(
    source: Source,
    claim: Claim | LeftOut,
    stored: bytes | None,
    is_edited: bool,
    records: "Records | None" = None,
    instead: Message | None = None,
) -> Outgoing:
    """Return the message of a task, for the destination that the source has for it now.

    :param instead: the record to send, if the task holds only a copy of it.
    :raises Unroutable: it has none, or the task has no message for this broker.
    :raises RegistryDown:
    """
    try:
        origin = orjson.loads(stored or b"{}")
        is_known = origin["version"] in (decoding.RAW, decoding.DECODED)
        if not is_known or origin["broker"] != source.broker:
            raise ValueError
        named, partition, is_gone = origin["named"], origin["partition"], origin["is_gone"]
        message = Message(
            body=None if origin["is_null"] and not is_edited else claim.payload,
            key=_bytes(origin["key"]),
            headers=[
                (name.encode("latin-1").decode(errors="surrogateescape"), _bytes(value))
                for name, value in origin["headers"]
            ],
            properties=origin["properties"].encode("latin-1"),
        )
        topic = _consumer(source, named)
        is_edited = decoding.restored(records, message, origin, is_edited, topic)
    except AttributeError, KeyError, TypeError, ValueError:
        raise Unroutable(f"this task is no letter from {source.broker} that can be sent") from None
    if is_gone:
        raise Unroutable(_GONE)
    if (destination := source.return_to.get(_consumer(source, named) or "")) is None:
        raise Unroutable(
            f"{named} is not in return_to: add it, or map it to the queue or topic that it feeds"
            if named
            else "the letter names no origin, and return_to has more than one"
        )
    if instead:
        message = replace(instead)
        origin |= _beside_body(message)
    # In Redis, the field without a value is the place of the body.
    message.headers = [
        (name, value)
        for name, value in message.headers
        if name not in source.drop_headers or (value is None and source.broker == "redis")
    ]
    marker = f"{claim.task_id}/{claim.attempt_no}"
    # It will fail as a message of the destination, which several origins may share.
    likeness = _likeness(source, named and destination, origin.get("group"), origin["key"])
    likeness |= decoding.comeback(records, message, origin, claim.payload, topic)
    is_origin = destination == _consumer(source, named)
    partition = partition if destination == named or (is_origin and not named) else None
    group = origin.get("group") if is_origin else None
    return Outgoing(
        *(message, destination, marker, partition, likeness, group, claim.headers or {}),
        origin=named or _consumer(source, named),
        is_edited=is_edited,
    )


def _name(value: str | None) -> str | None:
    if value is None or (len(value) <= _NAME_BYTES and value.isascii() and "\0" not in value):
        return value
    return storable.text(value, 4 * _NAME_BYTES)


def _latin(value: bytes | None) -> str | None:
    return None if value is None else value.decode("latin-1")


def _latin_name(name: str) -> str:
    return name if name.isascii() else name.encode(errors="surrogateescape").decode("latin-1")


def _bytes(value: str | None) -> bytes | None:
    return None if value is None else value.encode("latin-1")
