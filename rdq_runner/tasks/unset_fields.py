"""Carries which fields of Pydantic models were left unset, as ``exclude_unset`` asks.

A payload has every value, so all fields would arrive as set. The header ``rdq-unset`` corrects
that. It is compressed JSON in Base64, with an entry for each field that is unset somewhere::

    {"lines.note": [3, "5", [634125391]]}

The field ``note`` occurs three times under ``lines``. The bits of the hexadecimal 5 say that it was
unset the first and the third time. The list has the checksums of the values that it had there, so
a field to which a patch has given another value counts as set. The header has no values or keys.
"""

import dataclasses
import json
import zlib
from base64 import b64decode, b64encode
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Set
from decimal import MAX_PREC, Context, Decimal
from enum import Enum
from typing import Any, Final, NamedTuple

from rdq_runner.tasks.outcomes import MalformedPayload

HEADER: Final = "rdq-unset"

# A task's headers may have 16 KiB together.
MOST_BYTES: Final = 14 * 1024
# A default_factory can give each of a thousand models its own value. Those get no checksums.
MOST_CHECKSUMS: Final = 64
# An entry is named by the end of its path, or a recursive model would have one for each node.
_PATH_LENGTH: Final = 4
_EXACT: Final = Context(prec=MAX_PREC, traps=[])
_SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})

Parts = Iterable[tuple[str | None, object]]
"""What a value holds. A field or an argument has a name; an element has none."""


class _Field(NamedTuple):
    path: str
    model: Any
    name: str


class _Entry(NamedTuple):
    occurrences: int
    unset: int
    checksums: frozenset[int]

    def is_unset(self, field: _Field, place: int, occurrences: int) -> bool:
        # If a patch has added or removed models, the places mean nothing, and the value decides.
        if occurrences == self.occurrences and not self.unset >> place & 1:
            return False
        return not self.checksums or _checksum(field) in self.checksums


def header_of(parts: Parts) -> str | None:
    """Return the header for a payload, or None if no field of it is unset.

    :raises ValueError: it would be too large.
    """
    by_path: dict[str, list[_Field]] = defaultdict(list)
    for field in _fields(parts):
        by_path[field.path].append(field)
    entries = {}
    for path, fields in by_path.items():
        unset = {at: f for at, f in enumerate(fields) if f.name not in f.model.model_fields_set}
        if checksums := sorted({*map(_checksum, unset.values())}):
            bits = f"{sum(1 << at for at in unset):x}"
            entries[path] = len(fields), bits, checksums if len(checksums) <= MOST_CHECKSUMS else []
    if not entries:
        return None
    header = b64encode(zlib.compress(json.dumps(entries).encode())).decode()
    if len(header) > MOST_BYTES:
        raise ValueError(
            f"it takes more than {MOST_BYTES} bytes to note which fields of the payload are"
            " unset: split the work, or give dictionaries instead of models"
        )
    return header


def restore(parts: Parts, headers: Mapping[str, str]) -> None:
    """Mark the fields of a payload that was just read as unset, where its header says so.

    :raises MalformedPayload: the header is damaged.
    """
    if HEADER not in headers:
        return
    entries = _entries(headers[HEADER])
    fields = [field for field in _fields(parts) if field.path in entries]
    occurrences = Counter(field.path for field in fields)
    seen: Counter[str] = Counter()
    for field in fields:
        if entries[field.path].is_unset(field, seen[field.path], occurrences[field.path]):
            field.model.model_fields_set.discard(field.name)
        seen[field.path] += 1


def _entries(header: str) -> dict[str, _Entry]:
    try:
        entries = json.loads(zlib.decompress(b64decode(header))).items()
        return {
            path: _Entry(n, int(bits, 16), frozenset(sums)) for path, (n, bits, sums) in entries
        }
    except (AttributeError, TypeError, ValueError, zlib.error):
        raise MalformedPayload(f"the header {HEADER} is damaged; redrive without it") from None


def _fields(
    parts: Parts, path: tuple[str, ...] = (), above: tuple[object, ...] = ()
) -> Iterator[_Field]:
    """Yield the fields of all models, inner ones first, since an outer checksum depends on them."""
    for name, value in parts:
        its_path = path if name is None else (*path, name)[-_PATH_LENGTH:]
        if type(value) not in _SCALARS and not any(value is outer for outer in above):
            yield from _fields(_parts(value) or (), its_path, (*above, value))
        if name and above and _is_model(above[-1]):
            yield _Field(".".join(its_path), above[-1], name)


def _parts(value: Any) -> Parts | None:
    """Return the parts in an order that depends neither on the process, nor on that of the JSON."""
    if _is_model(value):
        names = [name for name, field in type(value).model_fields.items() if not field.exclude]
        return [(name, vars(value).get(name)) for name in sorted(names)]
    if dataclasses.is_dataclass(type(value)):
        names = [field.name for field in dataclasses.fields(value)]
        return [(name, getattr(value, name, None)) for name in sorted(names)]
    if isinstance(value, Mapping):
        return [(None, value[key]) for key in sorted(value, key=_canonical)]
    if isinstance(value, Set):
        return [(None, member) for member in sorted(value, key=repr)]
    return [(None, each) for each in value] if isinstance(value, list | tuple | deque) else None


def _is_model(value: object) -> bool:
    return hasattr(type(value), "__pydantic_fields_set__")


def _checksum(field: _Field) -> int:
    return zlib.crc32(_canonical(vars(field.model).get(field.name)).encode(errors="replace"))


def _canonical(value: Any) -> str:
    """Return one text for a value and for the equal one that comes back, such as 0 and 0.0."""
    if isinstance(value, Enum):
        return _canonical(value.value)
    if isinstance(value, int | float | Decimal):
        return str(Decimal(value).normalize(_EXACT))
    if type(value) in _SCALARS:
        return repr(value)
    if isinstance(value, Mapping | Set):
        members = value.items() if isinstance(value, Mapping) else value
        return f"{{{','.join(sorted(map(_canonical, members)))}}}"
    if (parts := _parts(value)) is None:
        # The text of an unknown object may have its address, and would never be the same again.
        return repr(str(value)) if " at 0x" not in str(value) else type(value).__name__
    if _is_model(value):
        parts = [(name, part) for name, part in parts if name in value.model_fields_set]
    return f"[{','.join(f'{name}={_canonical(part)}' for name, part in parts)}]"
