"""JSON Schema. Its records are stored as they are, so the schema only checks an edit."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from decimal import Decimal
from typing import Any
from urllib.parse import urljoin

import orjson
from jsonschema import Draft7Validator, ValidationError, validators
from jsonschema.exceptions import best_match
from referencing import Registry, Resource
from referencing.jsonschema import DRAFT7

from rdq_brokers.schemas.codec import Misfit, Schema


class JsonSchema:
    def __init__(self, schema: Schema) -> None:
        self._document = _parsed(schema.text)
        facts = self._document if isinstance(self._document, dict) else {}
        self.name = str(facts.get("title") or facts.get("$id") or "untitled")
        # With a registry of our own, the library fetches no URL that a schema names.
        known: Registry[Any] = Registry().with_resources(
            (uri, Resource.from_contents(_parsed(text), default_specification=DRAFT7))
            for name, text in schema.references.items()
            for uri in (name, urljoin(str(facts.get("$id", "")), name))
        )
        kind = validators.validator_for(self._document, default=Draft7Validator)
        kind = validators.extend(kind, {"pattern": _pattern})  # type: ignore[no-untyped-call]
        self._validator = kind(self._document, registry=known)

    def decode(self, content: bytes) -> None:
        orjson.loads(content)

    def encode(self, edited: bytes, content: bytes) -> bytes:
        try:
            document = _parsed(edited)
        except ValueError:
            raise Misfit("the payload", "is not JSON") from None
        if error := best_match(self._validator.iter_errors(document)):
            raise _misfit(error)
        return edited


def _pattern(_validator: Any, pattern: str, value: Any, _schema: Any) -> Iterator[ValidationError]:
    """Pass over a pattern in Java's dialect, or no field of the record could be edited."""
    with suppress(re.error):
        if isinstance(value, str) and not re.search(pattern, value):
            yield ValidationError("no match")


def _parsed(text: str | bytes) -> Any:
    """Read numbers exactly: as floats, 19.99 is no multiple of 0.01. `int` refuses NaN."""
    return json.loads(text, parse_float=_number, parse_constant=int)


def _number(text: str) -> Decimal | int:
    number = Decimal(text)
    return int(number) if number.adjusted() < 100 and number == int(number) else number


def _misfit(error: ValidationError) -> Misfit:
    """Word an error without the value, which the library's message quotes."""
    # A name that the schema does not have is the key of a map, and so is data.
    path, rule = "$", error.validator_value
    for step in error.absolute_path:
        is_named = step in error.absolute_schema_path
        path += f"[{step}]" if isinstance(step, int) else f".{step if is_named else '*'}"
    instance: Any = error.instance
    if error.validator == "required" and isinstance(rule, list):
        return Misfit(f"{path}.{next(n for n in rule if n not in instance)}", "is required")
    if error.validator == "additionalProperties" and isinstance(error.schema, dict):
        named, patterns = (error.schema.get(k, {}) for k in ("properties", "patternProperties"))
        extra = (
            n for n in instance if n not in named and not any(re.search(p, n) for p in patterns)
        )
        return Misfit(f"{path}.{next(extra)}", "is no field of the schema")
    return Misfit(path, f"breaks the rule {error.validator}: {json.dumps(rule, default=str)[:100]}")
