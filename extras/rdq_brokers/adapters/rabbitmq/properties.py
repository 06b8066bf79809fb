"""AMQP's properties as bytes, since decoding and encoding them again changes the types of headers.

They are a word of flags, and then a field for each flag that is set.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Self

from pika import data, spec

from rdq_brokers.letters import Header

_P = spec.BasicProperties
_FLAGS = [1 << bit for bit in range(15, 1, -1)]
# The other fields are strings with one byte of length.
_FIELD_SIZES = {_P.FLAG_DELIVERY_MODE: 1, _P.FLAG_PRIORITY: 1, _P.FLAG_TIMESTAMP: 8}
# The other values have four bytes of length.
_VALUE_SIZES = {
    tag: size
    for size, tags in {0: b"V", 1: b"tbB", 2: b"suU", 4: b"Iif", 5: b"D", 8: b"lLdT"}.items()
    for tag in tags
}
# The broker closes the channel for another user's id, and a message that expires in a queue without
# a dead-letter exchange would count as a success. So these go back as headers.
_MOVED = {_P.FLAG_USER_ID: "rdq-user-id", _P.FLAG_EXPIRATION: "rdq-expiration"}


class RawProperties(spec.BasicProperties):
    """What pika sends and receives in place of its own class."""

    def __init__(self, raw: bytes = b"") -> None:
        self.raw = raw

    def decode(self, encoded: bytes, offset: int = 0) -> Self:
        self.raw = encoded[offset:]
        return self

    def encode(self) -> list[bytes]:
        return [self.raw]


def split(raw: bytes) -> tuple[bytes, list[Header], bytes | None]:
    """Return the properties without the headers, the headers, and the message id."""
    fields = _fields(raw)
    headers = _headers(fields.pop(_P.FLAG_HEADERS, b""))
    for flag, name in _MOVED.items():
        if field := fields.pop(flag, None):
            headers = [header for header in headers if header[0] != name]
            headers.append((name, string(field[1:])))
    # RabbitMQ sorts them when it adds one of its own, and a comeback must have the same bytes.
    headers.sort(key=lambda header: _name(header[0]))
    return _joined(fields), headers, fields.get(_P.FLAG_MESSAGE_ID, b"")[1:] or None


def join(properties: bytes, headers: Sequence[Header]) -> bytes:
    """Put headers into properties that have none."""
    table = b"".join(_name(name, sized=True) + (value or b"V") for name, value in headers)
    return _joined({**_fields(properties), _P.FLAG_HEADERS: len(table).to_bytes(4) + table})


def expiring(properties: bytes, milliseconds: int) -> bytes:
    """Give an expiration to properties that have none."""
    field = _name(str(milliseconds), sized=True)
    return _joined({**_fields(properties), _P.FLAG_EXPIRATION: field})


def string(text: bytes) -> bytes:
    """Encode the value of a header."""
    return b"S" + len(text).to_bytes(4) + text


def decoded(value: bytes | None) -> Any:
    """Decode the value of a header. One that pika cannot decode stays as it is."""
    with suppress(Exception):
        return data.decode_value(value or b"V", 0)[0]
    return value


def _fields(raw: bytes) -> dict[int, bytes]:
    fields, flags, start = {}, int.from_bytes(raw[:2]), 2
    for flag in _FLAGS:
        if flags & flag:
            if flag == _P.FLAG_HEADERS:
                size = 4 + int.from_bytes(raw[start : start + 4])
            else:
                size = _FIELD_SIZES.get(flag) or 1 + raw[start]
            fields[flag] = raw[start : start + size]
            start += size
    return fields


def _joined(fields: dict[int, bytes]) -> bytes:
    return sum(fields).to_bytes(2) + b"".join(fields[flag] for flag in sorted(fields, reverse=True))


def _headers(table: bytes) -> list[Header]:
    """Cut a table, which the broker has validated, into names and values with their types."""
    headers: list[Header] = []
    start = 4
    while start < len(table):
        tag = start + 1 + table[start]
        size = _VALUE_SIZES.get(table[tag])
        if size is None:
            size = 4 + int.from_bytes(table[tag + 1 : tag + 5])
        name = table[start + 1 : tag].decode(errors="surrogateescape")
        start = tag + 1 + size
        headers.append((name, table[tag:start]))
    return headers


def _name(name: str, sized: bool = False) -> bytes:
    encoded = name.encode(errors="surrogateescape")
    return bytes([len(encoded)]) + encoded if sized else encoded
