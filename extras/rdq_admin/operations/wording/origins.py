"""Shows the key and headers of a broker's letter as text. `rdq_brokers.parcels` stores them."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

_MOST_HEADERS: Final = 100
_MOST_BYTES: Final = 500
_KEYS: Final = {"rabbitmq": "routing key", "sqs": "message group", "nats": "subject"}
# AMQP's properties in the order of their flags, with the size of those that are numbers.
_PROPERTIES: Final = {
    "content_type": 0,
    "content_encoding": 0,
    "headers": 0,
    "delivery_mode": 1,
    "priority": 1,
    "correlation_id": 0,
    "reply_to": 0,
    "expiration": 0,
    "message_id": 0,
    "timestamp": 8,
    "type": 0,
    "user_id": 0,
    "app_id": 0,
}


def described(content: bytes | None) -> list[tuple[str, str]]:
    """Return names and values, for a result of ``rdq.origin_of``. No content raises."""
    pairs = []
    with suppress(ValueError, LookupError, TypeError, AttributeError, RecursionError):
        origin = json.loads(content or b"")
        broker = origin["broker"]
        if "decoded_key" in origin:
            pairs.append(("key", origin["decoded_key"][:_MOST_BYTES]))
        elif origin["key"] is not None:
            pairs.append((_KEYS.get(broker, "key"), _text(origin["key"])))
        if broker == "rabbitmq":
            pairs += _properties(origin["properties"])
        for name, value in origin["headers"][:_MOST_HEADERS]:
            if value is not None:
                pairs.append((_text(name), _value(broker, value)))
        for name, value in [*origin.get("envelope", {}).items()][:_MOST_HEADERS]:
            pairs.append((f"$.{name}", value[:_MOST_BYTES]))
    return pairs


def _value(broker: str, value: str) -> str:
    """Take off the type, with which the values of SQS and RabbitMQ begin."""
    if broker != "rabbitmq":
        return _text(value.partition("\0")[2] if broker == "sqs" else value)
    if value[0] in "tbBsuUIilLT":
        return str(int.from_bytes(value[1:].encode("latin-1"), signed=value[0] in "bsUIlL"))
    return _text(value[5:]) if value[0] in "SxV" else f"({len(value) - 1} bytes of type {value[0]})"


def _properties(raw: str) -> Iterator[tuple[str, str]]:
    flags, at = int.from_bytes(raw[:2].encode("latin-1")), 2
    for place, (name, size) in enumerate(_PROPERTIES.items()):
        if flags & 0x8000 >> place:
            start, at = at, at + (size or 1 + ord(raw[at]))
            if not size:
                yield name, _text(raw[start + 1 : at])


def _text(latin: str) -> str:
    shown = latin[:_MOST_BYTES].encode("latin-1").decode(errors="backslashreplace")
    return shown.replace("\0", "\\x00") + "\u2026" * (len(latin) > _MOST_BYTES)
