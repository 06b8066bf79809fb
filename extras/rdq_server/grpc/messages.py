"""The messages of rdq.v1, and how they become the shapes of the core and come from them.

``rdq.binpb`` is the compiled .proto. Generated code would tie rdq to one version of protobuf.
"""

from collections.abc import Sized
from importlib import import_module
from importlib.resources import files
from typing import Any, Final

import msgspec
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from msgspec import Struct

from rdq_server.core import errors, exact_json, jsonb_guard
from rdq_server.core.parameters import checked_patch


def _load() -> Any:
    compiled = files(__package__).joinpath("rdq.binpb").read_bytes()
    [file] = descriptor_pb2.FileDescriptorSet.FromString(compiled).file
    for name in file.dependency:
        import_module(name.removesuffix(".proto").replace("/", ".") + "_pb2")
    return descriptor_pool.Default().AddSerializedFile(file.SerializeToString())


SERVICE: Final = _load().services_by_name["TaskService"]
WORKER_SERVICE: Final = SERVICE.file.services_by_name["WorkerService"]

_NAMES: Final = {"page_size": "max_rows", "page_token": "after"}

Fields = dict[str, Any]
"""What is set in a message, in the JSON form of protobuf."""


def invalid(detail: str) -> errors.Error:
    """Return the answer to a request that does not fit the contract."""
    return errors.Invalid(detail, code="RD002")


def parsed(descriptor: Any, data: bytes) -> Any:
    """Read a message. An unknown field is refused, because it might have narrowed a filter."""
    try:
        message = message_factory.GetMessageClass(descriptor).FromString(data)
    except Exception:  # each implementation of protobuf has errors of its own
        raise invalid(f"the request is not a {descriptor.full_name}") from None
    size = message.ByteSize()
    message.DiscardUnknownFields()
    if message.ByteSize() != size:
        raise invalid("the request has a field that this server does not know")
    return message


def fields(message: Any) -> Fields:
    """Return what is set in a message."""
    try:
        return dict(json_format.MessageToDict(message, preserving_proto_field_name=True))
    except json_format.Error, ValueError:
        raise invalid("a time, a duration or a number is out of range") from None


async def flat(message: Any) -> Fields:
    """Return what is set in a request as REST has it: with its filter and options at the top."""
    given: Fields = {}
    for field, value in message.ListFields():
        name = _NAMES.get(field.name, field.name)
        match field.message_type and field.message_type.name:
            case "Filter" | "RunOptions":
                part = await flat(value)
            case "StringList":
                part = {name: (await flat(value)).get("values", [])}
            case _:
                part = {name: await _value(message, field, value)}
        for twice in given.keys() & part.keys():
            raise invalid(f"{twice!r} is given twice")
        given |= part
    return given


async def _value(message: Any, field: Any, value: Any) -> object:
    if field.name == "patch":
        await jsonb_guard.check_body(value.encode(), b"")
        return checked_patch(value)
    if isinstance(value, str | bytes | int | float) and not field.enum_type:
        return value
    if isinstance(value, Sized):
        jsonb_guard.check_count(len(value))
    [plain] = fields(type(message)(**{field.name: value})).values()
    return seconds(plain) if field.message_type and field.message_type.name == "Duration" else plain


def seconds(duration: str) -> float:
    """Read a duration of `fields`."""
    return float(duration.removesuffix("s"))


def failure(given: Fields) -> Fields:
    """Give the `fields` of a Failure the names and units of REST."""
    if "error_class" in given:
        given["class"] = given.pop("error_class")
    if "retry_after" in given:
        given["retry_after"] = seconds(given["retry_after"])
    if "raised" in given:
        given["raised"] = [member.get("links", []) for member in given["raised"]]
    return given


def values_in(message: Any) -> int:
    """Count the values of a Failure without building them. One in a detail has at least 4 bytes."""
    if len(message.raised) > jsonb_guard.MOST_VALUES:
        return len(message.raised)
    raised = sum(1 + member.ByteSize() // 2 for member in message.raised)
    return int(message.detail.ByteSize() // 4 + raised)


def checked[S: Struct](shape: type[S], given: Fields) -> S:
    """Make a shape of the core, which has the same bounds for every protocol."""
    try:
        return msgspec.convert(given, shape)
    except msgspec.ValidationError as error:
        raise invalid(str(error)) from None


def serialized(descriptor: Any, content: object) -> bytes:
    """Return a message with those fields of a shape that it has."""
    message = message_factory.GetMessageClass(descriptor)()
    plain = msgspec.json.decode(exact_json.encode(content))
    return bytes(json_format.ParseDict(plain, message, True).SerializeToString())
