"""Decodes the key and value of a Kafka message by their schemas, and encodes an edited value."""

import logging
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple
from uuid import UUID

from rdq_brokers.adapter import DoesNotFit, RegistryDown
from rdq_brokers.letters import Decoded, Message
from rdq_brokers.schemas import wire
from rdq_brokers.schemas.avro import Avro
from rdq_brokers.schemas.codec import MOST_BYTES, TOO_LARGE, Codec, Misfit, Schema, Undecodable
from rdq_brokers.schemas.json_schema import JsonSchema
from rdq_brokers.schemas.protobuf import File
from rdq_brokers.schemas.registry import Registry
from rdq_runner.text.logs import LogThrottle, log

# A schema never changes. One that is missing may yet reach a replica of the registry.
_MISSING_SECONDS: Final = 60.0
_ADVICE: Final = "Nothing was sent, and the redrive's edit is undone"
_MOST_SCHEMAS: Final = 10_000
_TOPIC: Final = re.compile(r"[A-Za-z0-9._-]{1,249}")


class _Known(NamedTuple):
    schema: Schema
    reader: Codec | File


class _Missing(NamedTuple):
    why: str
    until: float


def _frame(data: bytes | None, of: Message, header: str, topic: str | None) -> wire.Frame | None:
    """Add the subject that Confluent's serializers use by default."""
    frame = wire.frame_of(data, of.headers, header)
    if frame and topic and isinstance(frame.schema, int) and _TOPIC.fullmatch(topic):
        return frame._replace(subject=f"{topic}-{'key' if header == wire.KEY else 'value'}")
    return frame


class Records:
    """For one thread. Each method raises `RegistryDown` if it needs a schema and gets no answer."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self.registry = Registry(settings)
        self._log_throttle = LogThrottle()
        self._schemas: dict[tuple[int | UUID, str | None], _Known | _Missing] = {}

    def decode(self, message: Message, topic: str | None = None) -> Decoded:
        """Return what the schemas make of a message. No content makes this fail."""
        decoded = Decoded()
        if frame := _frame(message.key, message, wire.KEY, topic):
            with suppress(Undecodable):  # a number may look like a frame
                decoded.key = self._decode(frame, message.key or b"")[2]
        if frame := _frame(message.body, message, wire.VALUE, topic):
            try:
                schema, codec, decoded.value = self._decode(frame, message.body or b"")
                decoded.summary = {"schema": codec.name, "schema_type": schema.type}
            except Undecodable as error:
                decoded.summary = {"undecoded": str(error)}
                if self._log_throttle.allows("raw"):
                    log(logging.WARNING, "a record is not decoded", reason=str(error))
        return decoded

    def encode(self, original: Message, edited: bytes, topic: str | None = None) -> bytes:
        """Return the value for an edit of the JSON that `decode` has made of a message.

        :raises DoesNotFit:
        """
        body = original.body or b""
        if (frame := _frame(body, original, wire.VALUE, topic)) is None:
            raise DoesNotFit("the record names no schema")
        try:
            schema, codec, start = self._codec(frame, body)
            if schema.is_encrypted:
                raise DoesNotFit(f"schema {frame.schema} encrypts fields, which rdq cannot do")
            return body[:start] + codec.encode(edited, body[start:])
        except DoesNotFit, RegistryDown:
            raise
        except Exception as error:
            # Only our own errors are sure to quote no value.
            why = error if isinstance(error, Misfit | Undecodable) else type(error).__name__
            raise DoesNotFit(f"{why}, by schema {frame.schema}. {_ADVICE}") from None

    def check(self, message: Message, topic: str | None = None) -> None:
        """Refuse a message that is stored as it is, if its JSON Schema does not allow it.

        :raises DoesNotFit:
        """
        body = message.body or b""
        if frame := _frame(body, message, wire.VALUE, topic):
            with suppress(Undecodable):
                if self._known(frame.schema, frame.subject).schema.type == "JSON":
                    self.encode(message, body[frame.size :], topic)

    def why_raw(self, topic: str) -> str | None:
        """Say why values with the topic's latest schema would not be decoded, if it has one."""
        try:
            if number := self.registry.latest(subject := f"{topic}-value"):
                self._known(number, subject)
        except Undecodable as error:
            return str(error)
        return None

    def _decode(self, frame: wire.Frame, data: bytes) -> tuple[Schema, Codec, bytes | None]:
        if len(data) > MOST_BYTES:
            raise Undecodable(TOO_LARGE)
        try:
            schema, codec, start = self._codec(frame, data)
            json = codec.decode(data[start:])
        except Undecodable, RegistryDown:
            raise
        except Exception:  # the libraries raise all sorts, and quote the bytes
            raise Undecodable(f"its bytes are no record of schema {frame.schema}") from None
        if json and len(json) > MOST_BYTES:
            raise Undecodable(TOO_LARGE)
        return schema, codec, json

    def _codec(self, frame: wire.Frame, data: bytes) -> tuple[Schema, Codec, int]:
        """Also return where the content begins."""
        schema, reader = self._known(frame.schema, frame.subject)
        if not isinstance(reader, File):
            return schema, reader, frame.size
        indexes, size = wire.message_indexes(data[frame.size :] if frame.size else frame.rest)
        return schema, reader.codec(indexes), frame.size and frame.size + size

    def _known(self, name: int | UUID, subject: str | None) -> _Known:
        entry = self._schemas.get((name, subject))
        if entry is None or (isinstance(entry, _Missing) and entry.until < time.monotonic()):
            if len(self._schemas) >= _MOST_SCHEMAS:
                self._schemas.clear()
            entry = self._schemas[name, subject] = self._fetch(name, subject)
        if isinstance(entry, _Missing):
            raise Undecodable(entry.why)
        return entry

    def _fetch(self, name: int | UUID, subject: str | None) -> _Known | _Missing:
        try:
            match (schema := self.registry.schema(name, subject)).type:
                case "AVRO":
                    return _Known(schema, Avro(schema))
                case "JSON":
                    return _Known(schema, JsonSchema(schema))
                case "PROTOBUF":
                    return _Known(schema, File(schema))
            why = f"schema {name} is neither Avro, Protobuf nor JSON Schema"
        except RegistryDown:
            raise
        except Undecodable as error:
            why = str(error)
        except Exception as error:
            why = f"schema {name} cannot be read: {type(error).__name__}: {str(error)[:120]}"
        return _Missing(why, time.monotonic() + _MISSING_SECONDS)
