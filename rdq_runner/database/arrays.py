"""Sends many UUIDs as one ``uuid[]``.

A report has two UUIDs for each task. psycopg inspects every element of a list, since it could be
anything, which takes several times as long as packing them here.
"""

import struct
from typing import Final
from uuid import UUID

from psycopg import postgres, pq
from psycopg.adapt import Dumper

_UUID: Final = postgres.types["uuid"]
_LENGTH: Final = struct.pack("!i", 16)


class UuidArray(tuple[UUID, ...]):
    """UUIDs as an argument of a statement."""


class UuidArrayDumper(Dumper):
    """Writes the binary format that ``array_recv`` of PostgreSQL reads."""

    format = pq.Format.BINARY
    oid = _UUID.array_oid

    def dump(self, obj: UuidArray) -> bytes:
        """Return the header, and each element after its length."""
        dimensions, has_nulls, first_index = 1, False, 1
        header = struct.pack("!5i", dimensions, has_nulls, _UUID.oid, len(obj), first_index)
        return _LENGTH.join([header, *[uuid.int.to_bytes(16) for uuid in obj]])
