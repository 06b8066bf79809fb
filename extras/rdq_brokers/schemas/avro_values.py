"""Avro's simple and logical types as JSON that people can read and type, and back.

Nothing is rounded. A value that has no such form, as a date in the year 20,000, stays a number.
"""

import base64
import math
import re
import struct
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import partial
from typing import Any, Final, NamedTuple
from uuid import UUID

import orjson

_EPOCH: Final = datetime(1970, 1, 1)
_SECOND: Final = timedelta(seconds=1)
_DIGITS: Final = {"millis": 3, "micros": 6, "nanos": 9}
_NOT_FINITE: Final = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_MOST_DIGITS: Final = 1000


@dataclass(frozen=True)
class Number:
    """A number of JSON, as it was written. It equals neither a string nor a boolean."""

    text: str


class Form(NamedTuple):
    """How a type stands in JSON.

    :param take: turns JSON into what fastavro writes, or raises.
    :param show: turns what fastavro has read into JSON; None if that is JSON already.
    """

    words: str
    take: Callable[[Any], Any]
    show: Callable[[Any], Any] | None = None


def form_of(schema: Mapping[str, Any]) -> Form:
    """Return the form of a type that contains no other. Avro ignores an unknown logical type."""
    kind, size = schema["type"], schema.get("size")
    logical, _, unit = str(schema.get("logicalType")).rpartition("-")
    bits = 32 if kind == "int" else 64
    match kind, logical, unit:
        case "bytes" | "fixed", "", "decimal" if _is_decimal(schema):
            precision, scale = schema["precision"], schema.get("scale", 0)
            return Form(
                f"a number of at most {precision} digits, {scale} of them decimal places",
                partial(_take_decimal, precision, scale, size),
                partial(_show_decimal, scale),
            )
        case "string", "", "uuid":
            return Form("a UUID", lambda value: UUID(_typed(str, value)) and value)
        case "fixed", "", "uuid" if size == 16:
            return Form("a UUID", lambda v: UUID(_typed(str, v)).bytes, lambda v: UUID(bytes=v))
        case "int", "", "date":
            return Form('a date such as "2026-01-31"', _take_date, _show_date)
        case "int" | "long", "time" | "timestamp" | "local-timestamp", _ if unit in _DIGITS:
            clock = _Clock(logical, _DIGITS[unit], bits)
            return Form(f'a time such as "{clock.show(0)}"', clock.take, clock.show)
        case "int" | "long", _, _:
            return Form(f"a whole number of {bits} bits", partial(_whole, bits))
        case "float", _, _:
            return Form("a number", lambda value: _single(_take_float(value)), _show_single)
        case "double", _, _:
            return Form("a number", _take_float, _show_float)
        case "bytes" | "fixed", _, _:
            words = "base64" if size is None else f"{size} bytes in base64"
            return Form(words, partial(_take_bytes, size), lambda v: base64.b64encode(v).decode())
        case "string", _, _:
            return Form("a string", lambda value: _typed(str, value).encode().decode())
        case "boolean", _, _:
            return Form("true or false", partial(_typed, bool))
        case "null", _, _:
            return Form("null", partial(_typed, type(None)))
    raise ValueError(f"unknown type {kind}")


def _typed(kind: type, value: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError
    return value


def _scaled(value: Any, scale: int) -> int:
    """Return a number times a power of ten, if that is whole."""
    number = Decimal(_typed(Number, value).text)
    if abs(number.adjusted()) > _MOST_DIGITS:
        raise ValueError
    numerator, denominator = number.as_integer_ratio()
    whole, rest = divmod(numerator * int(10**scale), denominator)
    if rest:
        raise ValueError
    return whole


def _whole(bits: int, value: Any) -> int:
    return _within(bits, _scaled(value, 0))


def _within(bits: int, number: int) -> int:
    if not -(1 << bits - 1) <= number < 1 << bits - 1:
        raise ValueError
    return number


def _take_float(value: Any) -> float:
    if isinstance(value, str):
        return _NOT_FINITE[value]
    if math.isinf(number := float(_typed(Number, value).text)):
        raise ValueError
    return number


def _show_float(number: float) -> float | str:
    if math.isfinite(number):
        return number
    return "NaN" if math.isnan(number) else "Infinity" if number > 0 else "-Infinity"


def _single(number: float) -> float:
    return float(struct.unpack("<f", struct.pack("<f", number))[0])


def _show_single(number: float) -> float | str:
    """Return 0.1, and not 0.10000000149011612."""
    for digits in range(6, 10):
        with suppress(OverflowError):
            if _single(short := float(f"{number:.{digits}g}")) == number:
                return _show_float(short)
    return _show_float(number)


def _take_bytes(size: int | None, value: Any) -> bytes:
    data = base64.b64decode(_typed(str, value), validate=True)
    if size not in (None, len(data)):
        raise ValueError
    return data


def _is_decimal(schema: Mapping[str, Any]) -> bool:
    precision, scale = schema.get("precision"), schema.get("scale", 0)
    return type(precision) is type(scale) is int and 0 <= scale <= precision <= _MOST_DIGITS


def _take_decimal(precision: int, scale: int, size: int | None, value: Any) -> bytes:
    if abs(number := _scaled(value, scale)) >= 10**precision:
        raise ValueError
    return number.to_bytes(size or max(number, ~number).bit_length() // 8 + 1, signed=True)


def _show_decimal(scale: int, data: bytes) -> orjson.Fragment:
    return orjson.Fragment(f"{Decimal(f'{int.from_bytes(data, signed=True)}e-{scale}'):f}")


def _take_date(value: Any) -> int:
    if isinstance(value, Number):
        return _whole(32, value)
    return (date.fromisoformat(value) - _EPOCH.date()).days


def _show_date(days: int) -> date | int:
    with suppress(OverflowError):
        return _EPOCH.date() + timedelta(days)
    return days


class _Clock(NamedTuple):
    """A time of day, an instant or a local time. `datetime` has no nanoseconds."""

    kind: str
    digits: int
    bits: int

    def show(self, ticks: int) -> str | int:
        seconds, fraction = divmod(ticks, 10**self.digits)
        try:
            text = f"{(_EPOCH + _SECOND * seconds).isoformat()}.{fraction:0{self.digits}}"
        except OverflowError:
            return ticks
        if self.kind == "time":
            return text[11:] if 0 <= seconds < 86400 else ticks
        return text + "Z" if self.kind == "timestamp" else text

    def take(self, value: Any) -> int:
        if isinstance(value, Number):
            return _whole(self.bits, value)
        parts = re.fullmatch(r"([^.,]*)(?:[.,]([0-9]{1,30})([^.,0-9][^.,]*|))?", value)
        whole, fraction, zone = _typed(re.Match, parts).groups("")
        moment = datetime.fromisoformat("1970-01-01T" * (self.kind == "time") + whole + zone)
        if (moment.tzinfo is not None) != (self.kind == "timestamp"):
            raise ValueError
        seconds = (moment - _EPOCH.replace(tzinfo=moment.tzinfo and UTC)) // _SECOND
        ticks = seconds * 10**self.digits + _scaled(Number(f"0.{fraction}0"), self.digits)
        return _within(self.bits, ticks)
