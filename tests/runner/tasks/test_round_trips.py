"""A typed submit delivers the objects that it was given, with their classes, or refuses them."""

import threading
from collections import OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum
from functools import cached_property
from typing import Annotated, Any, Literal, NamedTuple

import pytest
from pydantic import BaseModel, Field, PlainSerializer, PlainValidator, PrivateAttr, create_model

from rdq_runner.tasks.payload_types import written


@dataclass(frozen=True)
class Open:
    door: int


@dataclass(frozen=True)
class Shut:
    door: int


@dataclass(frozen=True)
class Slam(Shut):
    force: int = 9


@dataclass
class Lock:
    door: int
    verb: Literal["lock"] = "lock"


@dataclass
class Stamped:
    stamp: int = field(init=False, default=0, compare=False)


class Parcel(BaseModel):
    grams: int = 1
    note: str = Field("", exclude=True)
    _route: str = ""
    _lock: Any = PrivateAttr(default_factory=threading.Lock)

    @cached_property
    def kilos(self):
        return self.grams / 1000


class Express(Parcel): ...


class Loose(BaseModel, extra="allow"): ...


class Box[T](BaseModel):
    item: T


class Family(BaseModel):
    children: list["Family"] = []
    _parent: Any = None

    def model_post_init(self, _):
        for child in self.children:
            child._parent = self


class Point(NamedTuple):
    x: int


class Width(NamedTuple):
    x: int


class Light(StrEnum):
    RED = "red"


class Wine(StrEnum):
    RED = "red"


class Money:
    def __init__(self, cents, currency="EUR"):
        self.cents, self.currency = cents, currency


Cents = Annotated[Money, PlainValidator(lambda c: Money(c)), PlainSerializer(lambda m: m.cents)]


def changed(value, **attributes):
    for name, new in attributes.items():
        setattr(value, name, new)
    return value


def used(parcel):
    assert parcel.kilos
    return parcel


def holders(kind, value):
    """Yield a value in containers, a dataclass and a model, each with its type."""
    yield list[kind], [value]
    yield dict[str, tuple[kind, ...]], {"hunter2": (value,)}
    plain = make_dataclass("Plain", [("held", kind)])
    yield plain, plain(value)
    model = create_model("Model", held=(kind, ...))
    yield model, model.model_construct(held=value)


CHANGED = {
    "another member of a union": (Open | Shut, Shut(7), "the Shut would arrive as Open"),
    "in a set": (frozenset[Open | Shut], frozenset({Shut(7)}), "would not reach"),
    "an equal tuple": (Point | Width, Width(7), "the Width would arrive as Point"),
    "an equal enum": (Light | Wine, Wine.RED, "the Wine would arrive as Light"),
    "an equal key": (dict[Light | Wine, int], {Wine.RED: 1}, "the Wine would arrive as Light"),
    "an equal member": (set[Light | Wine], {Wine.RED}, "the Wine would arrive as Light"),
    "an enum beside text": (str | Light, Light.RED, "the Light would arrive as str"),
    "a subclass": (Shut, Slam(7), "the Slam would arrive as Shut"),
    "a subclass without fields": (Parcel, Express(), "the Express would arrive as Parcel"),
    "an excluded field": (Parcel, Parcel(note="hunter2"), "note of "),
    "a private attribute": (Parcel, changed(Parcel(), _route="hunter2"), "_route of "),
    "a field that == ignores": (Stamped, changed(Stamped(), stamp=5), "stamp of "),
    "an object in Any": (Any, Open(7), "the Open would arrive as dict"),
    "a tuple in Any": (Any, (7,), "the tuple would arrive as list"),
    "an extra field": (Loose, Loose(hunter2=Open(7)), "the Open would arrive as dict"),
    "a lossy serializer": (Cents, Money(5, "hunter2"), "would not reach"),
}
EQUAL = {
    "the first member of a union": (Open | Shut, Open(7)),
    "a member with a tag": (Open | Lock, Lock(7)),
    "a declared subclass": (Shut | Slam, Slam(7, 1)),
    "an excluded field at its default, a lock and a cache": (Parcel, used(Parcel())),
    "an int for a float": (tuple[float, int | str], (1, 1)),
    "an int for a decimal": (Decimal, 1),
    "text for an enum": (Light, "red"),
    "an enum for text": (tuple[str, Light | None], (Light.RED, Light.RED)),
    "other dicts": (dict[str, dict[str, int]], OrderedDict(a=defaultdict(int, b=1))),
    "a named tuple for a tuple": (tuple[int], Point(1)),
    "sets and queues": (tuple[set[int], deque[Open]], ({8, 0, 16}, deque([Open(1)]))),
    "keys": (dict[int, datetime], {1: datetime(2026, 1, 1, tzinfo=UTC)}),
    "JSON in Any": (Any, {"a": [1, 1.5, True, None, "b"]}),
    "extra fields": (Loose, Loose(more=[1])),
    "a generic model": (Box[int], Box(item=1)),
    "objects that refer to each other": (Family, Family(children=[Family()])),
    "a class without ==": (Cents, Money(5)),
}


@pytest.mark.parametrize("name", CHANGED)
def test_a_value_that_would_arrive_as_another_is_refused_at_any_depth(name):
    kind, value, problem = CHANGED[name]
    for holder in holders(kind, value):
        with pytest.raises(ValueError, match=problem) as raised:
            written(*holder)
        assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("name", EQUAL)
def test_a_value_that_arrives_equal_is_taken_at_any_depth(name):
    for holder in holders(*EQUAL[name]):
        assert written(*holder)


@pytest.mark.parametrize(("kind", "value"), [(Open | Shut, Shut(7)), (Shut, Slam(7))])
def test_the_payload_itself_keeps_its_class(kind, value):
    with pytest.raises(ValueError, match=r"^the whole of .* would not reach the handler as it is"):
        written(kind, value)
