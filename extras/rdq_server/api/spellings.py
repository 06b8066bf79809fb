"""Takes durations, times, ids and words as people type them, while a request is decoded.

Each name has one meaning in the whole API, so the name tells the reader.
"""

from collections.abc import Callable
from datetime import UTC, datetime
from functools import cache
from math import isfinite
from typing import Any, Final

from msgspec import Struct, ValidationError, convert, defstruct, field, structs

from rdq_admin.operations.filter_keys import WORDS
from rdq_admin.operations.parsing import ids, times


def _time(text: str) -> datetime:
    typed = times.absolute(text, zone=UTC)
    if not (typed.at and typed.is_zoned):
        raise ValueError("a time needs its date and its zone, as in 2030-01-31T12:00:00Z")
    return typed.at


def _seconds(text: str) -> float:
    if not isfinite(seconds := times.seconds(text)):
        raise ValueError("it is not finite")
    return int(seconds) if seconds.is_integer() else seconds


_READERS: Final[dict[str, Callable[[str], object]]] = {
    **dict.fromkeys(("since", "until", "run_at", "give_up_at"), _time),
    **dict.fromkeys(("delay", "retry_after", "lease", "spare", "wait"), _seconds),
    **dict.fromkeys(("spread", "bucket"), _seconds),
    **dict.fromkeys(("task_id", "run_id", "redrive_id"), ids.whole_id),
    **dict.fromkeys(("fingerprint", "fingerprints"), lambda text: ids.digits(text) or text),
    **dict.fromkeys((*WORDS, "other_class", "state", "status"), str.upper),
    "verb": str.lower,
}


def respelled(name: str, value: object) -> object:
    """Return the value of a parameter in the form of the contract, or raise `ValueError`."""
    if isinstance(value, list):
        return [respelled(name, item) for item in value]
    return _READERS[name](value) if name in _READERS and isinstance(value, str) else value


@cache
def lenient(shape: type[Struct]) -> type[Struct]:
    """Return a subclass that respells each field with a reader, and then holds it to its type."""
    typed = [each for each in structs.fields(shape) if each.name in _READERS]

    def read(given: Struct) -> None:
        for each in typed:
            try:
                if (value := getattr(given, each.name)) is not each.default:
                    setattr(given, each.name, convert(respelled(each.name, value), each.type))
            except (ValidationError, ValueError) as error:
                raise ValueError(f"{each.encode_name} is not valid: {error}") from None

    fields = [(one.name, Any, field(default=one.default, name=one.encode_name)) for one in typed]
    hooks = {"__post_init__": read}
    return defstruct(shape.__name__, fields, bases=(shape,), namespace=hooks, kw_only=True)
