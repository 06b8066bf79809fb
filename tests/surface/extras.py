"""What needs the packages of an extra: the proto, and the base class for Celery."""

import pkgutil
import tempfile
from pathlib import Path

from tests.support.commands import ROOT
from tests.surface.python import describe


def proto(folder=ROOT / "proto"):
    from google.protobuf import descriptor_pb2
    from grpc_tools import protoc

    with tempfile.NamedTemporaryFile() as compiled:
        known = Path(protoc.__file__).parent / "_proto"
        files = [str(file) for file in folder.rglob("*.proto")]
        options = [f"-I{folder}", f"-I{known}", f"--descriptor_set_out={compiled.name}"]
        assert protoc.main(["protoc", *options, *files]) == 0
        described = descriptor_pb2.FileDescriptorSet.FromString(compiled.read())
    for file in described.file:
        yield from (f"{file.name}: option {o.name} {v}" for o, v in file.options.ListFields())
        yield from _types(file.package, file.message_type, file.enum_type)
        for service in file.service:
            for method in service.method:
                subject = f"{file.package}.{service.name}/{method.name}"
                yield f"{subject}: takes {'stream ' * method.client_streaming}{method.input_type}"
                yield f"{subject}: gives {'stream ' * method.server_streaming}{method.output_type}"


def _types(scope, messages, enumerations):
    for enumeration in enumerations:
        for value in enumeration.value:
            yield f"{scope}.{enumeration.name}.{value.name}: number {value.number}"
    for message in messages:
        name = f"{scope}.{message.name}"
        yield f"{name}: exists"
        for field in message.field:
            kind = field.type_name or field.Type.Name(field.type)
            label = "optional" if field.proto3_optional else field.Label.Name(field.label)
            yield f"{name}.{field.name}: number {field.number}"
            yield f"{name}.{field.name}: is {label} {kind}"
        yield from _types(name, message.nested_type, message.enum_type)


def celery():
    module = pkgutil.resolve_name("rdq_brokers.celery")
    for name in module.__all__:
        yield from describe(f"{module.__name__}.{name}", getattr(module, name))
