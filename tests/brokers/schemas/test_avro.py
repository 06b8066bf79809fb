"""Avro as JSON. The records are written and read by fastavro with the real schema."""

import io
import random
import re
from datetime import UTC, date, datetime, time
from decimal import Decimal
from itertools import count
from uuid import UUID

import fastavro
import pytest

from rdq_brokers.adapter import DoesNotFit
from rdq_brokers.letters import Message


def record(name="shop.Order", /, **fields):
    listed = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "fields": listed}


def logical(kind, name, /, **more):
    return {"type": kind, "logicalType": name, **more}


def written(schema, datum):
    fastavro.schemaless_writer(file := io.BytesIO(), schema, datum)
    return file.getvalue()


MONEY = logical("bytes", "decimal", precision=30, scale=2)
INSTANT = logical("long", "timestamp-micros")
COLOUR = {"type": "enum", "name": "Colour", "symbols": ["RED", "BLUE"]}
FORMS = [
    ("long", 2**63 - 1, "9223372036854775807"),
    ("float", 0.1, "0.1"),
    ("double", float("-inf"), '"-Infinity"'),
    ("bytes", b"\xff\0", '"/wA="'),
    (COLOUR, "BLUE", '"BLUE"'),
    (MONEY, Decimal("-1234567890123456789012.50"), "-1234567890123456789012.50"),
    (
        logical("fixed", "decimal", name="F", size=4, precision=9, scale=9),
        Decimal("1e-9"),
        "0.000000001",
    ),
    (logical("int", "date"), date(2026, 1, 31), '"2026-01-31"'),
    (logical("int", "date"), 2**31 - 1, "2147483647"),
    (logical("int", "time-millis"), time(12, 30, 0, 5000), '"12:30:00.005"'),
    (INSTANT, datetime(1969, 12, 31, 23, 59, 59, 7, UTC), '"1969-12-31T23:59:59.000007Z"'),
    (logical("long", "timestamp-nanos"), 1, '"1970-01-01T00:00:00.000000001Z"'),
    (logical("long", "local-timestamp-millis"), 0, '"1970-01-01T00:00:00.000"'),
    (logical("string", "uuid"), UUID(int=7), '"00000000-0000-0000-0000-000000000007"'),
    (logical("long", "unheard-of"), 5, "5"),
    (["null", INSTANT], 0, '"1970-01-01T00:00:00.000000Z"'),
    (["int", "string", record("Inner", a=COLOUR)], {"a": "RED"}, '{"a":"RED"}'),
    ({"type": "map", "values": {"type": "array", "items": "null"}}, {"k": [None]}, '{"k":[null]}'),
]


@pytest.mark.parametrize(("kind", "datum", "shown"), FORMS, ids=[form[2] for form in FORMS])
def test_a_value_is_shown_exactly_and_can_be_typed(schemas, kind, datum, shown):
    schema = record(field={"type": "array", "items": kind})
    frame = schemas.frame(schema)
    body, text = frame + written(schema, {"field": [datum]}), f'{{"field":[{shown}]}}'.encode()
    decoded = schemas.decoded(body)
    assert (decoded.value, decoded.summary["schema"]) == (text, "shop.Order")
    assert schemas.records.encode(Message(frame + b"\0"), text) == body


@pytest.mark.parametrize(
    ("patch", "problem"),
    [
        ({"amount": 1.005}, "$.amount must be a number of at most 30 digits, 2 of them"),
        ({"count": 2**31}, "$.count must be a whole number of 32 bits"),
        ({"count": True}, "$.count must be a whole number"),
        ({"count": None}, "$.count must be a whole number"),
        ({"cuont": 1}, "$.cuont is no field"),
        (
            {"at": "2026-01-31T12:00:00"},
            '$.at must be a time such as "1970-01-01T00:00:00.000000Z"',
        ),
        ({"at": "2026-01-31T12:00:00.1234567Z"}, "$.at must be a time"),
        ({"lines": [{"colour": "s3cret"}]}, "$.lines[0].colour must be one of RED, BLUE"),
    ],
)
def test_an_edit_that_does_not_fit_names_its_field_and_no_value(schemas, patch, problem):
    lines = {"type": "array", "items": record("Line", colour=COLOUR)}
    schema = record(amount=MONEY, count="int", at=["null", INSTANT], lines=lines)
    datum = {"amount": Decimal(1), "count": 1, "at": None, "lines": []}
    with pytest.raises(DoesNotFit, match=re.escape(problem)) as refusal:
        schemas.patched(schemas.frame(schema) + written(schema, datum), **patch)
    assert "s3cret" not in str(refusal.value)


def test_an_edit_keeps_the_branch_of_a_union_if_it_fits(schemas):
    body = schemas.frame(record(a=["int", "long", "string"], b=["int", "long"])) + b"\2\2\2\2"
    assert schemas.patched(body, a=2)[5:] == b"\2\4\2\2"
    assert schemas.patched(body, a="x")[5:] == b"\4\2x\2\2"


def test_an_element_keeps_its_record_when_others_move(schemas):
    items = [record("Credit", n="int"), record("Debit", n="int")]
    frame = schemas.frame(record(lines={"type": "array", "items": items}))
    body = frame + b"\6" + b"\0\2" + b"\2\4" + b"\0\6" + b"\0"
    assert schemas.patched(body, lines=[{"n": 2}, {"n": 3}])[5:] == b"\4\2\4\0\6\0"
    assert schemas.patched(body, lines=[{"n": 1}, {"n": 4}, {"n": 3}]) == body.replace(
        b"\4", b"\x08"
    )
    with pytest.raises(DoesNotFit, match=r"lines\[0\] fits several records"):
        schemas.patched(body, lines=[{"n": 9}])


def test_a_schema_may_refer_to_others_and_to_itself(schemas):
    customer = record("crm.Customer", level=COLOUR, friend=["null", "Customer"])
    frame = schemas.frame(record(by="crm.Customer", colour="crm.Colour"), Customer=customer)
    shown = {"by": {"level": "BLUE", "friend": {"level": "RED", "friend": None}}, "colour": "RED"}
    assert schemas.json(frame + b"\2\2\0\0\0") == shown


def test_a_record_beyond_a_limit_is_kept_raw(schemas):
    for items in ("null", record("Empty")):
        frame = schemas.frame({"type": "array", "items": items})
        assert "20,000 nested" in schemas.why_raw(frame + written("long", 10**6))
        assert schemas.why_raw(frame + written("long", 2**60))  # fastavro may refuse this first
    frame = schemas.frame({"type": "array", "items": {"type": "fixed", "name": "F", "size": 0}})
    assert "cannot be read" in schemas.why_raw(frame + written("long", 10**6))
    frame = schemas.frame(record(next=["null", "Order"]))
    assert schemas.json(frame + b"\2" * 63 + b"\0")
    assert "64 levels" in schemas.why_raw(frame + b"\2" * 10**6)
    doubling = record("R0")
    for level in range(1, 50):
        doubling = record(f"R{level}", one=doubling, two=f"R{level - 1}")
    assert "20,000 nested" in schemas.why_raw(schemas.frame(doubling))
    assert "1 MiB" in schemas.why_raw(schemas.frame("string") + written("string", "\0" * 200_000))


@pytest.mark.parametrize("content", [b"", b"\2", b"\2a!", b"\2\xff", b"\1", b"\xff" * 20])
def test_bytes_that_only_look_like_a_record_are_kept_raw(schemas, content):
    assert "no record of schema" in schemas.why_raw(schemas.frame(record(a="string")) + content)


def any_type(dice, names, depth):
    """Return a schema, and a function that makes values of it."""
    simple = [
        ("boolean", lambda: dice.random() < 0.5),
        ("int", lambda: dice.randint(-(2**31), 2**31 - 1)),
        ("long", lambda: dice.randint(-(2**63), 2**63 - 1)),
        ("float", lambda: dice.choice([dice.uniform(-1e30, 1e30), dice.random(), float("nan")])),
        ("double", lambda: dice.uniform(-1, 1) * 10 ** dice.randint(-300, 300)),
        ("string", lambda: "".join(dice.choices('a"\\\0é😀', k=dice.randrange(5)))),
        ("bytes", lambda: dice.randbytes(dice.randrange(5))),
        (COLOUR | {"name": next(names)}, lambda: dice.choice(["RED", "BLUE"])),
        (MONEY, lambda: Decimal(dice.randint(-(10**20), 10**20)).scaleb(-2)),
        (INSTANT, lambda: dice.randint(-(2**63), 2**63 - 1) >> dice.randrange(16)),
        (logical("int", "time-millis"), lambda: dice.randint(-(10**7), 10**8)),
    ]
    if not depth or dice.random() < 0.4:
        return dice.choice(simple)
    inner, make = any_type(dice, names, depth - 1)
    one, two = next(names), next(names)
    union = ["null", record(one, x=inner), record(two, y="long"), "string"]
    return dice.choice(
        [
            ({"type": "array", "items": inner}, lambda: [make() for _ in range(dice.randrange(3))]),
            (
                {"type": "map", "values": inner},
                lambda: {k: make() for k in "ba"[dice.randrange(3) :]},
            ),
            (
                record(one, x=["null", record(two, y=inner)]),
                lambda: {"x": dice.choice([None, {"y": make()}])},
            ),
            (union, lambda: dice.choice([None, (one, {"x": make()}), (two, {"y": 5}), "text"])),
        ]
    )


def test_of_any_record_a_patch_changes_only_its_field(schemas):
    for seed in range(200):
        dice, names = random.Random(seed), (f"shop.N{n}" for n in count())
        fields = {f"f{n}": any_type(dice, names, 3) for n in range(dice.randint(1, 5))}
        schema = record(**{name: kind for name, (kind, _) in fields.items()})
        datum, name = {n: make() for n, (_, make) in fields.items()}, dice.choice([*fields])
        frame = schemas.frame(schema)
        body, wanted = (
            frame + written(schema, d) for d in (datum, datum | {name: fields[name][1]()})
        )
        assert schemas.records.encode(Message(body), schemas.decoded(body).value + b" ") == body

        shown = schemas.decoded(wanted).value
        edited = schemas.records.encode(Message(body), shown)
        assert edited == wanted, seed
