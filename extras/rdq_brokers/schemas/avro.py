"""Avro, through fastavro.

fastavro gets a plainer schema that has the same bytes, because with the real one it would round
times, forget which branch of a union it has read, and follow a record's counts without any limit:

- Logical types and enums are their underlying types. avro_values.py converts them.
- If a union has several branches beside null, each is a record whose one field names it.
- A record begins with a null, which takes no byte. Its logical type counts size and depth.
"""

import io
import json
from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextvars import ContextVar
from itertools import count
from typing import Any, Final, NamedTuple

import fastavro
import orjson

from rdq_brokers.schemas.avro_values import Form, Number, form_of
from rdq_brokers.schemas.codec import Budget, Misfit, Schema, Undecodable

_MARK: Final = "<"  # no name in Avro
# That of the record which this thread is reading. fastavro passes nothing on to its hooks.
_budget: Final[ContextVar[Budget]] = ContextVar("budget")


def _enter(datum: Any, schema: Any, _reader: Any) -> Any:
    _budget.get().spend(schema["least"], 1, schema["levels"])
    return datum


def _leave(datum: Any, _schema: Any, _reader: Any) -> Any:
    _budget.get().levels += 1
    del datum[_MARK]
    return datum


fastavro.read.LOGICAL_READERS.update({"null-rdq-enter": _enter, "record-rdq-leave": _leave})


class _Old(NamedTuple):
    """A value before the edit: as JSON, and as fastavro has read it."""

    json: Any
    datum: Any

    def at(self, key: str) -> "_Old | None":
        return _Old(self.json[key], self.datum[key]) if key in self.json else None


def _text(value: Any) -> str:
    return json.dumps(value, sort_keys=True, default=vars)


class _Type(ABC):
    """A type of the real schema. Unless it `is_converted`, what fastavro reads is JSON already."""

    is_converted = True

    @abstractmethod
    def show(self, datum: Any) -> Any:
        """Return JSON for what fastavro has read, which it may change for that."""

    def take(self, value: Any, old: _Old | None, path: str) -> Any:
        """Return what fastavro writes for a value of JSON."""
        return old.datum if old and old.json == value else self._changed(value, old, path)

    @abstractmethod
    def _changed(self, value: Any, old: _Old | None, path: str) -> Any: ...


class _Simple(_Type):
    def __init__(self, form: Form) -> None:
        self._form, self.is_converted = form, form.show is not None

    def show(self, datum: Any) -> Any:
        return self._form.show(datum) if self._form.show else datum

    def _changed(self, value: Any, old: _Old | None, path: str) -> Any:
        try:
            return self._form.take(value)
        except ArithmeticError, LookupError, TypeError, ValueError:
            raise Misfit(path, f"must be {self._form.words}") from None


class _Enum(_Type):
    def __init__(self, symbols: list[str]) -> None:
        self._symbols = dict(enumerate(symbols))

    def show(self, datum: Any) -> str:
        _budget.get().spend(len(symbol := self._symbols[datum]), 0, 0)
        return symbol

    def _changed(self, value: Any, old: _Old | None, path: str) -> int:
        for index, symbol in self._symbols.items():
            if symbol == value:
                return index
        raise Misfit(path, f"must be one of {', '.join(self._symbols.values())[:200]}")


class _Array(_Type):
    def __init__(self, items: _Type) -> None:
        self._items, self.is_converted = items, items.is_converted

    def show(self, datum: Any) -> list[Any]:
        return [*map(self._items.show, datum)]

    def _changed(self, value: Any, old: _Old | None, path: str) -> list[Any]:
        if not isinstance(value, list):
            raise Misfit(path, "must be an array")
        olds = [*map(_Old, old.json, old.datum, strict=False)] if old else []
        partners = [n if n < len(olds) and olds[n].json == v else None for n, v in enumerate(value)]
        # An element that has only moved keeps what its JSON does not show, such as its branch.
        moved: dict[str, list[int]] = {}
        for place in sorted({*range(len(olds))} - {*partners}, reverse=True):
            moved.setdefault(_text(olds[place].json), []).append(place)
        for place, each in enumerate(value):
            if partners[place] is None and (places := moved.get(_text(each))):
                partners[place] = places.pop()
        is_in_place = len(value) == len(olds) and all(
            p in (n, None) for n, p in enumerate(partners)
        )
        found = [
            olds[n] if is_in_place else None if p is None else olds[p]
            for n, p in enumerate(partners)
        ]
        return [self._items.take(v, found[n], f"{path}[{n}]") for n, v in enumerate(value)]


class _Map(_Type):
    def __init__(self, values: _Type) -> None:
        self._values, self.is_converted = values, values.is_converted

    def show(self, datum: Any) -> dict[str, Any]:
        return {key: self._values.show(each) for key, each in datum.items()}

    def _changed(self, value: Any, old: _Old | None, path: str) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise Misfit(path, "must be an object")
        # A key is data, so no error has it.
        return {k: self._values.take(v, old and old.at(k), f"{path}.*") for k, v in value.items()}


class _Record(_Type):
    def __init__(self, alias: str) -> None:
        self.alias = alias
        self.fields: dict[str, _Type] = {}
        self.converted: list[tuple[str, _Type]] = []

    def show(self, datum: Any) -> Any:
        for name, field in self.converted:
            datum[name] = field.show(datum[name])
        return datum

    def _changed(self, value: Any, old: _Old | None, path: str) -> dict[str, Any]:
        if not isinstance(value, dict):
            raise Misfit(path, "must be an object")
        for name in sorted(value.keys() - self.fields.keys()):
            raise Misfit(f"{path}.{name}", "is no field of the schema")
        # A merge patch removes a member to make it null.
        return {
            name: field.take(value.get(name), old and old.at(name), f"{path}.{name}")
            for name, field in self.fields.items()
        }


class _Optional(_Type):
    def __init__(self, inner: _Type) -> None:
        self._inner, self.is_converted = inner, inner.is_converted

    def show(self, datum: Any) -> Any:
        return None if datum is None else self._inner.show(datum)

    def _changed(self, value: Any, old: _Old | None, path: str) -> Any:
        if value is None:
            return None
        return self._inner.take(value, old if old and old.datum is not None else None, path)


class _Union(_Type):
    def __init__(self, branches: Mapping[str, _Type]) -> None:
        self._branches = branches

    def show(self, datum: Any) -> Any:
        [(name, inner)] = datum.items()
        return self._branches[name].show(inner)

    def _changed(self, value: Any, old: _Old | None, path: str) -> dict[str, Any]:
        """Keep the branch if the value fits it, and else take the first that it fits."""
        olds = {name: _Old(old.json, inner) for name, inner in old.datum.items()} if old else {}
        fits, misfits = [], []
        for name in {**olds, **self._branches}:
            try:
                fits.append({name: self._branches[name].take(value, olds.get(name), path)})
            except Misfit as misfit:
                misfits.append(misfit)
            if fits and (name in olds or not isinstance(value, dict)):
                break
        if fits[1:]:
            raise Misfit(
                path, "fits several records of its union, so rdq cannot know which is meant"
            )
        if not fits:
            raise next(iter(misfits), Misfit(path, "must be null"))
        return fits[0]


class _Translation:
    """Makes the types of a schema, and the plainer schema for fastavro."""

    def __init__(self) -> None:
        self._named: dict[str, tuple[Mapping[str, Any], str]] = {}
        self._records: dict[str, _Record] = {}
        self._aliases = (f"t{number}" for number in count())

    def learn(self, schema: Any, space: str = "") -> None:
        """Note the named types that a schema defines."""
        if isinstance(schema, list):
            for branch in schema:
                self.learn(branch, space)
        elif isinstance(schema, dict):
            if schema["type"] in ("record", "error", "enum", "fixed"):
                name = full_name(schema, space)
                self._named.setdefault(name, (schema, space))
                space = name.rpartition(".")[0]
            fields = [field["type"] for field in schema.get("fields", ())]
            self.learn([schema["type"], schema.get("items"), schema.get("values"), *fields], space)

    def translate(self, schema: Any, space: str = "") -> tuple[_Type, Any]:
        if isinstance(schema, list):
            return self._union(schema, space)
        if isinstance(schema, str):
            named = self._named.get(full_name({"name": schema}, space)) or self._named.get(schema)
            return self.translate(*named or ({"type": schema}, space))
        match schema["type"]:
            case "record" | "error":
                return self._record(schema, full_name(schema, space))
            case "enum":
                return _Enum(schema["symbols"]), "int"
            case "array":
                items, plain = self.translate(schema["items"], space)
                return _Array(items), {"type": "array", "items": _counted(plain)}
            case "map":
                values, plain = self.translate(schema["values"], space)
                return _Map(values), {"type": "map", "values": plain}
            case "fixed":
                plain = {"type": "fixed", "name": next(self._aliases), "size": schema["size"]}
                return _Simple(form_of(schema)), plain
            case str(name) if not {name, f"{space}.{name}"} & self._named.keys():
                return _Simple(form_of(schema)), name
        return self.translate(schema["type"], space)

    def _record(self, schema: Mapping[str, Any], name: str) -> tuple[_Type, Any]:
        if record := self._records.get(name):
            return record, record.alias
        record = self._records[name] = _Record(next(self._aliases))
        least = 2 + sum(len(field["name"]) + 4 for field in schema["fields"])
        mark = {"type": "null", "logicalType": "rdq-enter", "least": least, "levels": 1}
        fields = [{"name": _MARK, "type": mark, "default": None}]
        for field in schema["fields"]:
            kind, plain = self.translate(field["type"], name.rpartition(".")[0])
            record.fields[field["name"]] = kind
            fields.append({"name": field["name"], "type": plain})
        record.converted = [(n, kind) for n, kind in record.fields.items() if kind.is_converted]
        plain = {"type": "record", "name": record.alias, "fields": fields}
        return record, {**plain, "logicalType": "rdq-leave"}

    def _union(self, schema: list[Any], space: str) -> tuple[_Type, Any]:
        branches = [self.translate(branch, space) for branch in schema]
        plains = [plain for _, plain in branches]
        others = {f"b{n}": kind for n, (kind, plain) in enumerate(branches) if plain != "null"}
        if len(others) == 1:
            [inner] = others.values()
        else:
            inner = _Union(others)
            for place, plain in enumerate(plains):
                if plain != "null":
                    fields = [{"name": f"b{place}", "type": plain}]
                    plains[place] = {
                        "type": "record",
                        "name": next(self._aliases),
                        "fields": fields,
                    }
        return _Optional(inner) if "null" in plains else inner, plains


def full_name(schema: Mapping[str, Any], space: str) -> str:
    """Return the name of a type with its namespace, which is `space` unless it has its own."""
    name, space = schema["name"], schema.get("namespace", space)
    return str(name if "." in name or not space else f"{space}.{name}")


def _counted(items: Any) -> Any:
    """Count items that take no byte: an array of ten bytes can have 2**60 of them."""
    if items == "null":
        return {"type": "null", "logicalType": "rdq-enter", "least": 3, "levels": 0}
    return items


class Avro:
    def __init__(self, schema: Schema) -> None:
        document, translation = json.loads(schema.text), _Translation()
        for text in schema.references.values():
            translation.learn(json.loads(text))
        translation.learn(document)
        self._type, plain = translation.translate(document)
        if plain == "bytes":  # Confluent's serializers write them without their length
            raise Undecodable("its schema is bytes")
        self._plain = fastavro.parse_schema(plain)
        self.name = _name(document)

    def decode(self, content: bytes) -> bytes:
        return orjson.dumps(self._type.show(self._read(content)))

    def encode(self, edited: bytes, content: bytes) -> bytes:
        old = _Old(_parsed(self.decode(content)), self._read(content))
        datum = self._type.take(_parsed(edited), old, "$")
        if datum is old.datum:
            return content
        fastavro.schemaless_writer(written := io.BytesIO(), self._plain, datum)
        return written.getvalue()

    def _read(self, content: bytes) -> Any:
        _budget.set(Budget())
        datum = fastavro.schemaless_reader(file := io.BytesIO(content), self._plain)
        if file.tell() < len(content):
            raise ValueError("bytes are left over")
        return datum


def _parsed(text: bytes) -> Any:
    try:
        return json.loads(text, parse_int=Number, parse_float=Number)
    except ValueError:
        raise Misfit("the payload", "is not JSON") from None


def _name(schema: Any) -> str:
    if isinstance(schema, list):
        return " or ".join(map(_name, schema))
    if isinstance(schema, dict):
        return full_name(schema, "") if "name" in schema else _name(schema["type"])
    return str(schema)
