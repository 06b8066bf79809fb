"""Sends the arrays of a report: two UUIDs for each task, and a JSON value if any has failed.

psycopg inspects every element of a list, since it could be anything, which takes several times as
long as packing them here. The format is the binary one that ``array_recv`` of PostgreSQL reads.
"""

import struct
from typing import Final
from uuid import UUID

import orjson
from psycopg import postgres, pq
from psycopg.adapt import Dumper

_UUID: Final = postgres.types["uuid"]
_JSONB: Final = postgres.types["jsonb"]
_UUID_LENGTH: Final = struct.pack("!i", 16)


class UuidArray(tuple[UUID, ...]):
    """UUIDs as an argument of a statement."""


class JsonbArray(tuple[object, ...]):
    """JSON values as an argument of a statement. None is JSON's null."""


class UuidArrayDumper(Dumper):
    """Writes a ``uuid[]``."""

    format = pq.Format.BINARY
    oid = _UUID.array_oid

    def dump(self, obj: UuidArray) -> bytes:
        """Return the header, and each element after its length."""
        elements = [uuid.int.to_bytes(16) for uuid in obj]
        return _UUID_LENGTH.join([_header(_UUID.oid, len(obj)), *elements])


class JsonbArrayDumper(Dumper):
    """Writes a ``jsonb[]``."""

    format = pq.Format.BINARY
    oid = _JSONB.array_oid

    def dump(self, obj: JsonbArray) -> bytes:
        """Return the header, and each element after its length and the version of its format."""
        elements = [struct.pack("!ib", len(text) + 1, 1) + text for text in map(orjson.dumps, obj)]
        return b"".join([_header(_JSONB.oid, len(obj)), *elements])


def _header(element_oid: int, length: int) -> bytes:
    dimensions, has_nulls, first_index = 1, False, 1
    return struct.pack("!5i", dimensions, has_nulls, element_oid, length, first_index)
