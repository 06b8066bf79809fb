"""A model arrives with the fields set that its caller had set, and with those of a patch."""

import json
import random
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field, RootModel, TypeAdapter, create_model

from rdq_runner import Handlers, Transient, guard


class Colour(StrEnum):
    RED = "red"


class Address(BaseModel, frozen=True):
    kind: Literal["address"] = "address"
    city: str | None = None
    code: int = Field(0, alias="zip")


class Locker(BaseModel):
    kind: Literal["locker"] = "locker"


@dataclass
class Parcel:
    to: Address


class Contact(BaseModel, extra="allow"):
    name: str | None = None
    email: str | None = None
    id: UUID = Field(default_factory=uuid4)
    seen: datetime = Field(default_factory=lambda: datetime.now(UTC))
    weight: float = 0
    credit: Decimal = Decimal("0.10")
    colour: str = Colour.RED
    tags: set[str] = {"a", "b", "c"}
    home: Address = Address(city="Oslo")
    deliver: Address | Locker = Field(Locker(), discriminator="kind")
    former: RootModel[list[Address]] | None = None
    parcel: Parcel | None = None
    friends: list["Contact"] = []
    family: dict[str, "Contact"] = {}


def some(draw, **values):
    return {name: value for name, value in values.items() if draw.random() < 0.5}


def contact(draw, depth):
    def address():
        return Address(**some(draw, city=draw.choice([None, "Oslo"]), zip=draw.randint(0, 1)))

    others = [contact(draw, depth - 1) for _ in range(draw.randint(0, 3) if depth else 0)]
    values = {
        "name": draw.choice([None, "Ann"]),
        "email": None,
        "id": UUID(int=1),
        "weight": draw.choice([0, 1e20, 0.1]),
        "home": address(),
        "deliver": draw.choice([address(), Locker()]),
        "former": [address(), address()],
        "parcel": Parcel(address()),
        "friends": others,
        "family": dict(zip(draw.sample(["b", "aa", "é"], 3), others, strict=False)),
        "nickname": None,
    }
    return Contact(**some(draw, **values))


def applied(value):
    return TypeAdapter(type(value)).dump_python(value, exclude_unset=True)


@pytest.fixture
def retried(rdq):
    """Let a first call die, redrive it with a patch, and return what its retry gets."""

    def retry(value, patch=None, kind=Contact, later=None):
        def first(it: kind, note: str = ""):
            raise ValueError

        def second(it: later or kind, note: str = ""):
            got.append(it)

        got, handlers = [], Handlers()
        options = {"queue": "q", "connection": rdq.connection, "errors": {ValueError: "PERMANENT"}}
        handed = Handlers().function("f", **options)(first)(value)
        handlers.function("f", **options)(second)
        redrive = "select rdq.redrive(%s, patch => %s::jsonb)"
        rdq.connection.execute(redrive, [handed.task_id, patch and json.dumps(patch)])
        assert rdq.run_one(handlers).message is None
        return got[0]

    return retry


def test_generated_models_arrive_with_their_values_and_their_set_fields(retried):
    for seed in range(40):
        given = contact(random.Random(seed), depth=seed % 5)
        # Any patch may write the whole payload anew, with its keys in another order.
        got = retried(given, {"note": "x"} if seed % 2 else None)
        assert (got.model_dump(), applied(got)) == (given.model_dump(), applied(given)), seed


@pytest.mark.parametrize(
    ("patch", "changes"),
    [
        ({"email": "a@example.org"}, {"email": "a@example.org"}),
        ({"id": str(UUID(int=2))}, {"id": UUID(int=2)}),
        ({"home": {"zip": 7}}, {"home": {"city": "Oslo", "code": 7}}),
        ({"email": None}, {}),
        ({"family": {"a": None}}, {"family": {"b": {"name": "Bo"}}}),
        ({"friends": [{"name": "Cy"}]}, {"friends": [{"name": "Cy"}]}),
    ],
)
def test_a_patched_field_counts_as_set_and_no_other(retried, patch, changes):
    given = Contact(name=None, family={"a": Contact(email="a"), "b": Contact(name="Bo")})
    assert applied(retried(given, {"it": patch})) == applied(given) | changes


def test_a_deploy_that_changes_the_model_sets_nothing(retried):
    inner = create_model("Inner", a=(int, 1))
    before = create_model("Before", x=(int, 1), y=(int, 2), z=(inner, inner()))
    inner = create_model("Inner", a=(int, 1), b=(int, 2))
    after = create_model("After", w=(int, 0), y=(int, 2), x=(int, 9), z=(inner, inner()))
    got = retried(before(y=2), kind=before, later=after)
    assert (got.x, applied(got)) == (1, {"y": 2})


def test_thousands_of_models_fit_into_the_header(retried):
    draw = random.Random(1)
    line = create_model("Line", id=(UUID, Field(default_factory=uuid4)), a=(int, 0), b=(int, 0))
    given = {f"key {n}": line(**some(draw, a=0, b=1)) for n in range(5000)}
    assert applied(retried(given, kind=dict[str, line])) == applied(given)


def test_a_model_is_found_under_the_alias_of_a_plain_dataclass(retried):
    @dataclass
    class Shipment:
        weight: int
        to: Annotated[Address, Field(alias="shipTo")]

    assert applied(retried(Shipment(1, Address(city=None)), kind=Shipment).to) == {"city": None}


def test_the_members_of_a_set_are_told_apart(retried):
    given = {Address(city=str(n), **{"zip": 0} if n % 2 else {}) for n in range(9)}
    got = retried(given, kind=set[Address])
    assert {each: applied(each) for each in got} == {each: applied(each) for each in given}


def test_a_typed_handler_gets_them_from_its_submit_and_from_a_guard(rdq):
    handlers, got, given = Handlers(), [], Contact(email=None)

    @handlers.handler("h", queue="q", payload=Contact)
    def update(task, changes):
        got.append(applied(changes))

    update.submit(rdq.connection, given, headers={"rdq-unset": "of another task"})
    with guard(rdq.connection, "q", "h", given):
        given.name = "changed by the work"
        raise Transient("down")
    rdq.advance(100)
    rdq.drain(handlers)
    assert got == [{"email": None}] * 2

    rdq.submit("q", "h", {}, headers={"rdq-unset": "x"})
    assert "rdq-unset is damaged" in rdq.run_one(handlers).message


def test_a_redrive_with_new_headers_leaves_them_unset(rdq):
    handlers, got = Handlers(), []

    @handlers.handler("h", queue="q", payload=Contact)
    def update(task, contact):
        got.append(contact.model_dump(exclude_unset=True))

    task_id = update.submit(rdq.connection, Contact(name="Kim"))
    rdq.connection.execute("select rdq.cancel(%s)", [task_id])
    rdq.connection.execute("""select rdq.redrive(%s, headers => '{"a": "b"}')""", [task_id])
    rdq.drain(handlers)
    assert got == [{"name": "Kim"}]


def test_they_are_found_whatever_classes_the_producer_and_the_reader_have(rdq):
    class Older(BaseModel, extra="allow", str_to_upper=True):
        name: str | None = None
        mail: str | None = Field(None, alias="email")
        colour: str = ""

    handlers, got = Handlers(), []

    @handlers.function("f", queue="q", connection=pytest.fail)
    def update(changes: RootModel[dict[int, Older]]):
        for key, each in changes.root.items():
            got.append((key, each.model_dump(include=each.model_fields_set)))

    rdq.submit("q", "f", {"changes": {10: Contact(name=None), 9: Contact(email=None)}})
    rdq.run_one(handlers)
    assert got == [(10, {"name": None}), (9, {"mail": None})]


@pytest.mark.parametrize("extra", ["allow", "ignore"])
def test_no_value_is_lost_and_no_null_is_invented_between_models_that_differ(retried, extra):
    values = [None, None, 0, 19, False, "", "EUR", [], [None], {"a": None}]
    nestings = [
        (lambda kind: kind, lambda it: it, lambda it: it),
        (lambda kind: list[kind], lambda it: [it, it], lambda it: it[1]),
        (lambda kind: dict[str, kind], lambda it: {"a": it}, lambda it: it["a"]),
    ]
    for seed in range(40):
        draw = random.Random(seed)
        defaults, others, passed = ({n: draw.choice(values) for n in "abcdefgh"} for _ in range(3))
        declared = some(draw, **{name: (Any, value) for name, value in others.items()})
        writer = create_model("Writer", **{name: (Any, value) for name, value in defaults.items()})
        reader = create_model("Reader", __config__={"extra": extra}, **declared)
        passed = some(draw, **passed)
        around, wrapped, inner = draw.choice(nestings)

        got = inner(retried(wrapped(writer(**passed)), kind=around(writer), later=around(reader)))

        read = {n: v for n, v in (defaults | passed).items() if extra == "allow" or n in declared}
        unset = read.keys() - passed.keys()
        absent = {name for name in unset - declared.keys() if read[name] is None}
        assert got.model_dump() == {name: read[name] for name in read.keys() - absent}, seed
        assert got.model_fields_set == read.keys() - unset, seed
        assert applied(got).keys() == read.keys() - absent - (unset & declared.keys()), seed


def test_what_cannot_be_noted_is_refused_before_the_work():
    refused = pytest.raises(ValueError, match="split the work")
    with refused, guard(pytest.fail, "q", "h", Contact(), headers={"large": "x" * 15_300}):
        pytest.fail("the block ran")
