"""Confluent's wire format: how a key or value names its schema.

The name is a zero byte and an id of four bytes, or a one and a GUID of sixteen. It stands before
the content, or in a header. For Protobuf, the place of the message in its file follows it.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple
from uuid import UUID

from rdq_brokers.letters import Header

KEY: Final = "__key_schema_id"
VALUE: Final = "__value_schema_id"


class Frame(NamedTuple):
    """The name of a schema.

    :param size: how many bytes of the key or value it takes; 0 if it is in a header.
    :param rest: what follows it in the header.
    :param subject: where to look for an id, which is unique only within a context of the registry.
    """

    schema: int | UUID
    size: int
    rest: bytes = b""
    subject: str | None = None


def frame_of(data: bytes | None, headers: Sequence[Header], header: str) -> Frame | None:
    """Find the schema as Confluent's deserializers do: the last header wins over the bytes."""
    if data is None:
        return None
    named = None
    for name, value in headers:
        if name == header:
            named = value
    if named is None:
        return _prefix(data)
    frame = _prefix(named)
    return frame and Frame(frame.schema, 0, named[frame.size :])


def _prefix(data: bytes) -> Frame | None:
    # A registry's ids are positive numbers of 31 bits.
    if data[:1] == b"\0" and len(data) >= 5 and 0 < (number := int.from_bytes(data[1:5])) < 2**31:
        return Frame(number, 5)
    if data[:1] == b"\1" and len(data) >= 17:
        return Frame(UUID(bytes=data[1:17]), 17)
    return None


def message_indexes(data: bytes) -> tuple[tuple[int, ...], int]:
    """Read the path to a Protobuf message in its file; return it, and how many bytes it takes.

    It is a count and then the indexes, as zigzag varints. The count 0 means the first message.

    :raises ValueError: these bytes are no such path.
    """
    numbers: list[int] = []
    number = shift = 0
    for size, byte in enumerate(data[:100], 1):
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            if number & 1:
                break
            numbers.append(number >> 1)
            if len(numbers) > numbers[0]:
                return tuple(numbers[1:]) or (0,), size
            number = shift = 0
    raise ValueError("no message indexes")
