"""Protobuf as JSON. protoc compiles the schemas."""

import random
import re

import pytest
from google.protobuf import json_format, message_factory
from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_tools import protoc

from rdq_brokers.adapter import DoesNotFit

FILES = {
    "confluent/meta.proto": "",
    "confluent/type/decimal.proto": """
        package confluent.type;
        message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }""",
    "line.proto": "package shop; message Line { string sku = 1; Line part = 2; }",
    "order.proto": """
        package shop;
        import "line.proto";
        import "confluent/meta.proto";
        import "confluent/type/decimal.proto";
        import "google/protobuf/timestamp.proto";
        message First { message Other {} message Inner { bool is_inner = 1; } }
        message Order {
          enum Colour { RED = 0; BLUE = 1; }
          int64 order_no = 1; Colour colour = 2; repeated Line lines = 3;
          map<string, Line> by_name = 4;
          confluent.type.Decimal amount = 5; google.protobuf.Timestamp at = 6;
          oneof payment { string card = 7; string iban = 8; }
        }""",
}
SECOND = b"\2\2"  # one index: 1
UNKNOWN = b"\xf8\x07\1"  # field 127


@pytest.fixture(scope="module")
def frame(schemas, tmp_path_factory):
    folder = tmp_path_factory.mktemp("proto")
    for name, text in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f'syntax = "proto3"; {text}')
    known = protoc.__file__.replace("protoc.py", "_proto")
    output = f"--descriptor_set_out={folder}/set"
    assert protoc.main(["", f"-I{folder}", f"-I{known}", output, "line.proto", "order.proto"]) == 0
    line, order = FileDescriptorSet.FromString((folder / "set").read_bytes()).file
    return schemas.frame(order, "PROTOBUF", **{"line.proto": line})


def test_the_indexes_choose_the_message(schemas, frame):
    assert schemas.decoded(frame + b"\0").summary["schema"] == "shop.First"
    assert schemas.json(frame + b"\4\0\2" + b"\x08\1") == {"is_inner": True}
    for wrong in (b"", b"\2\x10", b"\1", b"\x80" * 200, SECOND + b"\x1a\x7f"):
        assert "no record of schema" in schemas.why_raw(frame + wrong)


def test_numbers_decimals_and_times_stay_exact(schemas, frame):
    empty = frame + SECOND
    assert schemas.json(empty) == {"order_no": "0", "colour": "RED", "lines": [], "by_name": {}}
    members = {
        "order_no": str(2**63 - 1),
        "amount": "-12.50",
        "at": "2026-01-31T12:00:00.000000001Z",
    }
    body = schemas.patched(empty, **members)
    assert members.items() <= schemas.json(body).items()
    assert b"\x0a\2\xfb\x1e\x10\4\x18\2" in body  # -1250, of precision 4 and scale 2
    assert schemas.json(schemas.patched(empty, order_no=2**53 + 1))["order_no"] == str(2**53 + 1)


def test_an_edit_keeps_unknown_fields_or_is_refused(schemas, frame):
    body = frame + SECOND + b"\x1a\6\x0a\1a" + UNKNOWN + UNKNOWN
    edited = schemas.patched(body, lines=[{"sku": "b"}])
    assert edited == body.replace(b"\1a", b"\1b")
    with pytest.raises(DoesNotFit, match=r"\$\.lines holds fields that the schema lacks"):
        schemas.patched(body, lines=[{"sku": "a"}, {"sku": "b"}])
    with pytest.raises(DoesNotFit, match="would be lost"):
        schemas.patched(body + b"\x1a\3\x0a\1b", lines=[{"sku": "b"}, {"sku": "a"}])


@pytest.mark.parametrize(
    ("patch", "problem"),
    [
        ({"order_no": "s3cret"}, "$.order_no must be of the type int64"),
        ({"order_no": 2**63}, "$.order_no must be"),
        ({"order_no": 2.0**53}, "$.order_no must be"),
        ({"colour": True}, "$.colour must be"),
        ({"orderNo": 1}, "$.orderNo is no field"),
        ({"colour": "s3cret"}, "$.colour must be one of RED, BLUE"),
        ({"amount": 12.5}, "$.amount must be"),
        ({"lines": [{"part": {"sku": 5}}]}, "$.lines[0].part.sku must be of the type string"),
        ({"by_name": {"s3cret": 1}}, "$.by_name must be an object"),
        ({"iban": "s3cret"}, "$.card excludes iban"),
    ],
)
def test_an_edit_that_does_not_fit_names_its_field_and_no_value(schemas, frame, patch, problem):
    body = schemas.patched(frame + SECOND, card="1", lines=[{"sku": "a"}])
    with pytest.raises(DoesNotFit, match=re.escape(problem)) as refusal:
        schemas.patched(body, **patch)
    assert "s3cret" not in str(refusal.value)


def test_a_record_beyond_a_limit_is_kept_raw(schemas, frame):
    assert "20,000 nested" in schemas.why_raw(frame + SECOND + b"\x1a\0" * 500_000)
    line = b""
    for _ in range(63):
        line = b"\x12" + bytes([len(line)]) + line
    assert "64 levels" in schemas.why_raw(frame + SECOND + b"\x1a" + bytes([len(line)]) + line)


def test_of_any_message_a_patch_changes_only_its_field(schemas):
    for seed in range(80):
        dice = random.Random(seed)
        makers = {
            Field.TYPE_BOOL: lambda dice: dice.random() < 0.5,
            Field.TYPE_SINT32: lambda dice: dice.randint(-(2**31), 2**31 - 1),
            Field.TYPE_UINT64: lambda dice: dice.randrange(2**64),
            Field.TYPE_FLOAT: lambda dice: dice.uniform(-1e30, 1e30),
            Field.TYPE_DOUBLE: lambda dice: dice.choice([dice.random(), "NaN", 0]),
            Field.TYPE_STRING: lambda dice: dice.choice(["", 'é"\0😀']),
            Field.TYPE_BYTES: lambda dice: dice.choice(["", "/wA="]),
        }
        file = FileDescriptorProto(name="any.proto", syntax=dice.choice(["proto2", "proto3"]))
        fields = file.message_type.add(name="Any").field
        for number in range(1, dice.randint(2, 7)):
            label = dice.choice([Field.LABEL_OPTIONAL, Field.LABEL_REPEATED])
            kind = dice.choice([*makers, Field.TYPE_MESSAGE, Field.TYPE_MESSAGE])
            field = fields.add(name=f"f_{number}", number=number, type=kind, label=label)
            if kind == Field.TYPE_MESSAGE:
                field.type_name = ".Any"

        def value(field, depth, dice=dice, makers=makers, fields=fields):
            def one():
                if field.type in makers:
                    return makers[field.type](dice)
                return {f.name: value(f, depth - 1) for f in fields if depth}

            is_list = field.label == Field.LABEL_REPEATED
            return [one() for _ in range(dice.randrange(3))] if is_list else one()

        (pool := DescriptorPool()).Add(file)
        kind = message_factory.GetMessageClass(pool.FindMessageTypeByName("Any"))
        document, changed = {f.name: value(f, 2) for f in fields}, dice.choice(fields)
        frame = schemas.frame(file, "PROTOBUF") + b"\0"
        body, wanted = (
            frame + json_format.ParseDict(each, kind()).SerializeToString() + UNKNOWN
            for each in (document, document | {changed.name: value(changed, 2)})
        )
        assert schemas.patched(body) == body, seed
        patch = {changed.name: schemas.json(wanted).get(changed.name)}
        assert schemas.patched(body, **patch) == wanted, seed


def test_a_file_that_only_imports_publicly_stands_for_the_other_which_may_have_variants(schemas):
    event = FileDescriptorProto(package="shop", dependency=["confluent/type/variant.proto"])
    event.message_type.add(name="First")
    fields = event.message_type.add(name="Event").field
    fields.add(name="data", number=1, type=Field.TYPE_MESSAGE, type_name=".confluent.type.Variant")
    fields.add(name="n", number=2, type=Field.TYPE_INT32)
    wrapper = FileDescriptorProto(dependency=["event.proto"], public_dependency=[0])
    body = schemas.frame(wrapper, "PROTOBUF", **{"event.proto": event}) + SECOND
    body += b"\x0a\6\x0a\1m\x12\1v"
    assert schemas.json(body) == {"data": {"metadata": "bQ==", "value": "dg=="}}
    assert schemas.patched(body, n=1) == body + b"\x10\1"
