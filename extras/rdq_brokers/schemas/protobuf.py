"""Protobuf, in its standard JSON mapping: a number of 64 bits is a string, and bytes are base64.

Fields have the names of the schema, and those without presence are shown with their defaults.
"""

import base64
import importlib
import json
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any, Final

import orjson
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.unknown_fields import UnknownFieldSet

from rdq_brokers.schemas.codec import Budget, Misfit, Schema, Undecodable

# A registry knows these files by heart, and lists them as no schema's references.
_GOOGLE: Final = re.compile(r"(google/(?:protobuf|type)/\w+)\.proto")
_OPTIONS: Final = "confluent/meta.proto"
_DECIMAL_FILES: Final = {"confluent/type/decimal.proto", "confluent/types/decimal.proto"}
_DECIMAL: Final = "confluent.type.Decimal"
_VARIANT_FILE: Final = "confluent/type/variant.proto"
_MOST_SCALE: Final = 1000


class File:
    """The messages of a schema."""

    def __init__(self, schema: Schema) -> None:
        self._pool, self._references = DescriptorPool(), schema.references
        self._added: set[str] = set()
        self._file = _deserialized(schema.text)
        self._add("rdq/schema.proto", self._file)
        # A file that only passes another one on stands for it: the indexes count its messages.
        if not self._file.message_type and len(public := self._file.public_dependency) == 1:
            self._file = self._imported(self._file.dependency[public[0]])
        self._codecs: dict[tuple[int, ...], Protobuf] = {}

    def codec(self, indexes: tuple[int, ...]) -> "Protobuf":
        """Return the codec of the message at this place in the file."""
        if indexes not in self._codecs:
            names, messages = [self._file.package], self._file.message_type
            for index in indexes:
                if messages[index].options.map_entry:
                    raise ValueError("no message of its own")
                names.append(messages[index].name)
                messages = messages[index].nested_type
            descriptor = self._pool.FindMessageTypeByName(".".join(filter(None, names)))
            has_decimals = bool(_DECIMAL_FILES & self._added)
            self._codecs[indexes] = Protobuf(descriptor, self._pool, has_decimals)
        return self._codecs[indexes]

    def _add(self, name: str, file: FileDescriptorProto) -> None:
        self._added.add(name)
        for imported in file.dependency:
            if imported not in self._added:
                self._add(imported, self._imported(imported))
        file.name = name
        _complete(file.message_type, file.syntax)
        self._pool.Add(file)

    def _imported(self, name: str) -> FileDescriptorProto:
        if name in self._references:
            return _deserialized(self._references[name])
        if known := _GOOGLE.fullmatch(name):
            module = importlib.import_module(f"{known[1].replace('/', '.')}_pb2")
            return FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
        file = FileDescriptorProto(package="confluent.type", syntax="proto3")
        if name in _DECIMAL_FILES:
            fields = file.message_type.add(name="Decimal").field
            fields.add(name="value", number=1, type=Field.TYPE_BYTES)
            fields.add(name="precision", number=2, type=Field.TYPE_UINT32)
            fields.add(name="scale", number=3, type=Field.TYPE_INT32)
        elif name == _VARIANT_FILE:
            fields = file.message_type.add(name="Variant").field
            fields.add(name="metadata", number=1, type=Field.TYPE_BYTES)
            fields.add(name="value", number=2, type=Field.TYPE_BYTES)
        elif name != _OPTIONS:  # options change no byte of a record
            raise Undecodable(f"its schema imports {name[:100]}, which is none of its references")
        return file


def _complete(messages: Any, syntax: str) -> None:
    """Give each `optional` the oneof of its own that protoc makes, and Karapace leaves out."""
    for message in messages:
        for field in message.field:
            if field.proto3_optional and syntax != "proto3":
                field.ClearField("proto3_optional")
            elif field.proto3_optional and not field.HasField("oneof_index"):
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=f"_{field.name}")
        _complete(message.nested_type, syntax)


def _deserialized(text: str) -> FileDescriptorProto:
    if not re.fullmatch(r"[0-9A-Za-z+/=]*", text):
        raise Undecodable("the registry does not give its schema in the format serialized")
    return FileDescriptorProto.FromString(base64.b64decode(text))


class Protobuf:
    def __init__(self, descriptor: Any, pool: DescriptorPool, has_decimals: bool) -> None:
        self.name: str = descriptor.full_name
        self._class = message_factory.GetMessageClass(descriptor)
        self._pool, self._has_decimals = pool, has_decimals
        self._least: dict[str, int] = {}

    def decode(self, content: bytes) -> bytes:
        # Each process has another order for the keys of a map, and a comeback is known by its JSON.
        shown = self._shown(self._class.FromString(content))
        return orjson.dumps(shown, option=orjson.OPT_SORT_KEYS)

    def encode(self, edited: bytes, content: bytes) -> bytes:
        message = self._class.FromString(content)
        try:
            after = json.loads(edited)
        except ValueError:
            raise Misfit("the payload", "is not JSON") from None
        if _is_same(before := self._shown(message), after):
            return content
        if _has_own_form(message.DESCRIPTOR):
            raise Misfit("the payload", f"is a {self.name}, which cannot be edited")
        self._edit(message, before, after, "$")
        for missing in message.FindInitializationErrors():
            raise Misfit(f"$.{missing}", "is required")
        return bytes(message.SerializeToString(deterministic=True))

    def _shown(self, message: Message) -> Any:
        self._spend(message, Budget())
        try:
            document = json_format.MessageToDict(
                message,
                always_print_fields_with_no_presence=True,
                preserving_proto_field_name=True,
                descriptor_pool=self._pool,
            )
        except json_format.SerializeToJsonError, ValueError:
            raise Undecodable("a value has no form in JSON, such as a time after 9999") from None
        if self._has_decimals and not _has_own_form(message.DESCRIPTOR):
            return _converted(message.DESCRIPTOR, document, _show)
        return document

    def _spend(self, message: Any, budget: Budget) -> None:
        """Raise before a few bytes become too much JSON: two of them make a whole message."""
        name = message.DESCRIPTOR.full_name
        if name not in self._least:
            shown = (field for field in message.DESCRIPTOR.fields if not field.has_presence)
            self._least[name] = 2 + sum(len(field.name) + 4 for field in shown)
        budget.spend(self._least[name])
        for inner in self._inside(message):
            self._spend(inner, budget)
        budget.levels += 1

    def _edit(self, message: Any, before: Any, after: Any, path: str) -> None:
        """Change only the fields that differ, so that those which the schema lacks stay."""
        if not isinstance(after, dict):
            raise Misfit(path, "must be an object")
        for oneof in message.DESCRIPTOR.oneofs:
            if len(given := [f.name for f in oneof.fields if after.get(f.name) is not None]) > 1:
                raise Misfit(f"{path}.{given[0]}", f"excludes {given[1]}: set one of them to null")
        for name in {**before, **after}:
            old, new, place = before.get(name), after.get(name), f"{path}.{name}"
            if _is_same(old, new):
                continue
            if (field := message.DESCRIPTOR.fields_by_name.get(name)) is None:
                raise Misfit(place, "is no field of the schema")
            if new is None or not _has_parts(field) or _is_map(field):
                self._replace(message, field, new, place)
            elif not field.is_repeated:
                getattr(message, name).SetInParent()
                self._edit(getattr(message, name), old or {}, new, place)
            elif _is_in_place(old or [], new):
                for index, each in enumerate(getattr(message, name)):
                    self._edit(each, old[index], new[index], f"{place}[{index}]")
            else:
                self._replace(message, field, new, place)

    def _replace(self, message: Any, field: Any, value: Any, path: str) -> None:
        olds = _messages(field, getattr(message, field.name)) if field.message_type else ()
        if value is not None and any(map(self._has_unknown, olds)):
            raise Misfit(path, "holds fields that the schema lacks, which would be lost")
        message.ClearField(field.name)
        if value is None:
            return
        try:
            document = _converted(message.DESCRIPTOR, {field.name: value}, _take)
            json_format.ParseDict(document, message, descriptor_pool=self._pool)
        except json_format.ParseError, ArithmeticError, TypeError, ValueError:
            raise Misfit(path, f"must be {_in_words(field)}") from None

    def _has_unknown(self, message: Any) -> bool:
        return bool(
            len(UnknownFieldSet(message)) or any(map(self._has_unknown, self._inside(message)))
        )

    def _inside(self, message: Any) -> Iterator[Any]:
        if message.DESCRIPTOR.full_name == "google.protobuf.Any" and message.type_url:
            try:
                packed = self._pool.FindMessageTypeByName(message.type_url.rpartition("/")[2])
            except KeyError:
                raise Undecodable(
                    "it has an Any of a type that its schema does not import"
                ) from None
            yield message_factory.GetMessageClass(packed).FromString(message.value)
        for field, value in message.ListFields():
            if field.message_type:
                yield from _messages(field, value)


def _is_in_place(old: list[Any], new: Any) -> bool:
    """Whether each element of a list stands where it stood, though it may have changed."""
    if not isinstance(new, list) or len(new) != len(old):
        return False
    before, after = ([json.dumps(each, sort_keys=True) for each in both] for both in (old, new))
    return {a for a, b in zip(after, before, strict=True) if a != b}.isdisjoint(before)


def _is_same(one: Any, other: Any) -> bool:
    """In Python, true equals 1."""
    return json.dumps(one, sort_keys=True) == json.dumps(other, sort_keys=True)


def _has_own_form(descriptor: Any) -> bool:
    """Whether the JSON of a message is no object of its fields, as that of a Timestamp is."""
    return bool(descriptor.file.package == "google.protobuf" or descriptor.full_name == _DECIMAL)


def _has_parts(field: Any) -> bool:
    return bool(field.message_type and not _has_own_form(field.message_type))


def _is_map(field: Any) -> bool:
    return bool(field.message_type and field.message_type.GetOptions().map_entry)


def _messages(field: Any, value: Any) -> Iterator[Any]:
    if not field.is_repeated:
        yield value
    elif not _is_map(field):
        yield from value
    elif field.message_type.fields_by_name["value"].message_type:
        yield from value.values()


def _in_words(field: Any) -> str:
    if field.enum_type:
        words = f"one of {', '.join(field.enum_type.values_by_name)[:200]}"
    elif field.message_type:
        if _is_map(field):
            return f"an object whose values are {_in_words(field.message_type.fields[1])}"
        words = f"of the type {field.message_type.full_name}"
    else:
        words = f"of the type {Field.Type.Name(field.type).removeprefix('TYPE_').lower()}"
    return f"an array whose elements are {words}" if field.is_repeated else words


def _converted(descriptor: Any, document: Any, convert: Callable[[Any, Any], Any]) -> Any:
    """Apply ``convert(field, value)`` to each single value in the JSON of a message."""

    def one(field: Any, value: Any) -> Any:
        if _has_parts(field) and isinstance(value, dict):
            return _converted(field.message_type, value, convert)
        return value if value is None else convert(field, value)

    converted = dict(document)
    for name, value in document.items():
        if (field := descriptor.fields_by_name.get(name)) is None:
            continue
        if _is_map(field) and isinstance(value, dict):
            inner = field.message_type.fields_by_name["value"]
            converted[name] = {key: one(inner, each) for key, each in value.items()}
        elif field.is_repeated and isinstance(value, list):
            converted[name] = [one(field, each) for each in value]
        else:
            converted[name] = one(field, value)
    return converted


def _show(field: Any, value: Any) -> Any:
    return _show_decimal(value) if _is_decimal(field) else value


def _take(field: Any, value: Any) -> Any:
    """Refuse what the library would round or ignore."""
    if _is_decimal(field):
        return _take_decimal(value)
    if field.type == Field.TYPE_BYTES:
        base64.b64decode(value, validate=True)
    if not field.message_type and (
        (isinstance(value, bool) and field.type != Field.TYPE_BOOL)
        or (isinstance(value, float) and field.type not in (Field.TYPE_FLOAT, Field.TYPE_DOUBLE))
    ):
        raise ValueError
    return value


def _is_decimal(field: Any) -> bool:
    return bool(field.message_type and field.message_type.full_name == _DECIMAL)


def _show_decimal(parts: Any) -> str:
    if abs(parts["scale"]) > _MOST_SCALE:
        raise Undecodable(f"a decimal has a scale beyond {_MOST_SCALE}")
    number = int.from_bytes(base64.b64decode(parts["value"]), signed=True)
    return f"{Decimal(f'''{number}e{-parts["scale"]}'''):f}"


def _take_decimal(value: Any) -> dict[str, Any]:
    """Read "12.50". A number of JSON would lose its scale, or digits, on the way here."""
    if not isinstance(value, str) or not re.fullmatch(r"-?[0-9]{1,1000}(\.[0-9]{1,1000})?", value):
        raise ValueError
    whole, _, places = value.partition(".")
    number = int(whole + places)
    data = number.to_bytes(max(number, ~number).bit_length() // 8 + 1, signed=True)
    encoded = base64.b64encode(data).decode()
    return {"value": encoded, "precision": len(str(abs(number))), "scale": len(places)}
