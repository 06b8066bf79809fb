"""Finds where a payload that was written and read again differs from the one that was given.

It compares the objects themselves. Their serialized forms would lack just what the serializer
loses: the class of an object, the fields of a subclass, and excluded fields.
"""

import dataclasses
import math
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Set
from datetime import datetime
from enum import Enum
from typing import Any, Final

Path = tuple[object, ...]

_PLAIN: Final = (bool, int, float, str)
_ABSENT: Final = object()


class Private(str):
    """In a path, the name of a private attribute of a Pydantic model."""


@dataclasses.dataclass
class Comparison:
    """One walk through two objects.

    :param in_union: tells whether a class is a member of a union that the payload's type declares.
    """

    in_union: Callable[[type], bool]
    # Objects may refer to each other. They are kept here so that their ids stay theirs.
    _seen: dict[tuple[int, int], object] = dataclasses.field(default_factory=dict)

    def differences(self, a: Any, b: Any, *path: object) -> Iterator[tuple[Path, type, type]]:
        """Yield each place where `b` is not what `a` is, with the types of both there."""
        if a is b or (id(a), id(b)) in self._seen:
            return
        if _class_of(a) is not _class_of(b) and not self._may_convert(a, b):
            yield path, type(a), type(b)
        elif (parts := _parts(a, b)) is not None:
            self._seen[id(a), id(b)] = a, b
            for name, *pair in parts:
                yield from self.differences(*pair, *path, name)
        elif not self._is_equal(a, b):
            yield path, type(a), type(b)

    def _may_convert(self, a: object, b: object) -> bool:
        """Whether `a` may arrive in another class if it stays equal, as 1 does in a float."""
        if _fields(a) is not None or _fields(b) is not None:
            return False
        if isinstance(a, Enum) and isinstance(b, Enum):
            return False
        # In a union, the class is a part of the value.
        return type(a) in _PLAIN or not self.in_union(type(a))

    def _is_equal(self, a: Any, b: Any) -> bool:
        if isinstance(a, datetime) and isinstance(b, datetime):
            # In the hour in which clocks are put back, a time equals none of another zone.
            return a.isoformat() == b.isoformat()
        if _both(float, a, b) and math.isnan(a):
            return math.isnan(b)
        has_own = any("__eq__" in vars(base) for base in type(a).__mro__[:-1])
        if has_own and isinstance(equal := a == b, bool):
            return equal
        # A class that has no `==`, or one like that of arrays, is judged by what a copy would get.
        self._seen[id(a), id(b)] = a, b
        try:
            return not any(self.differences(a.__reduce_ex__(4), b.__reduce_ex__(4)))
        except TypeError:  # it cannot be copied
            return False


def _class_of(value: object) -> type:
    """Return the class of a value. Pydantic makes Box[int] a subclass of Box, which this undoes."""
    kind = type(value)
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def _parts(a: Any, b: Any) -> list[tuple[object, object, object]] | None:
    """Pair what two objects hold, under its name; None if they hold nothing that can be paired."""
    if (ours := _fields(a)) is not None and (theirs := _fields(b)) is not None:
        return [
            (name, ours.get(name, _ABSENT), theirs.get(name, _ABSENT)) for name in ours | theirs
        ]
    if _both(Mapping, a, b) and a.keys() == b.keys():
        keys = {key: key for key in b}  # a key can be equal and yet of another class
        return [(str(key), *pair) for key in a for pair in ((key, keys[key]), (a[key], b[key]))]
    if _both(Set, a, b) and a == b:
        members = {member: member for member in b}
        return [("*", member, members[member]) for member in a]
    if any(_both(kind, a, b) for kind in (list, tuple, deque)) and len(a) == len(b):
        return [(index, *pair) for index, pair in enumerate(zip(a, b, strict=True))]
    return None


def _both(kind: type, a: object, b: object) -> bool:
    return isinstance(a, kind) and isinstance(b, kind)


def _fields(value: Any) -> dict[str, object] | None:
    """Return the fields of a dataclass or a model, also those that its `==` leaves out."""
    kind = type(value)
    if dataclasses.is_dataclass(kind):
        return {each.name: getattr(value, each.name, _ABSENT) for each in dataclasses.fields(kind)}
    if not hasattr(kind, "__pydantic_private__"):
        return None
    return {
        **{name: vars(value).get(name, _ABSENT) for name in kind.model_fields},
        **(value.model_extra or {}),
        **{Private(name): held for name, held in (value.__pydantic_private__ or {}).items()},
    }
