"""Reads and writes the payloads whose type a handler declares.

Pydantic validates them, also for a plain dataclass. It is an extra, and is imported on first use.
No message quotes a payload, because messages are shown to roles that may not see payloads.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, get_origin

from rdq_runner.tasks.calls import named_after
from rdq_runner.tasks.outcomes import MalformedPayload
from rdq_runner.tasks.task import Task

if TYPE_CHECKING:
    from pydantic import TypeAdapter

_MOST_PROBLEMS: Final = 5
# The parts of Pydantic's messages that come from the type. Other parts may come from the payload.
_FROM_THE_TYPE: Final = frozenset(
    {
        *("gt", "ge", "lt", "le", "multiple_of", "max_digits", "decimal_places", "whole_digits"),
        *("min_length", "max_length", "actual_length", "field_type", "pattern"),
        *("expected", "class_name", "discriminator"),
    }
)


def with_payload(function: Callable[..., object], kind: Any) -> Callable[..., object]:
    """Turn a handler that takes its payload after the task into one that does not.

    :raises ImportError: Pydantic is missing.
    :raises TypeError: Pydantic cannot validate this type.
    """
    _adapter(kind)
    # Unlike a closure, this can be pickled for a child process.
    return named_after(function, partial(_call, function, kind))


def written(kind: Any, value: object) -> bytes:
    """Return a payload as JSON, from which its handler will get the same values.

    :raises TypeError: the payload is of another type.
    :raises ValueError: a field does not fit its type, or would come back as something else.
    """
    if isinstance(kind, type) and not issubclass(kind, dict) and not isinstance(value, kind):
        raise TypeError(f"payload is of type {type(value).__name__}; give {_name(kind)}")
    adapter = _adapter(kind)
    # Pydantic's warnings quote values, and reading the payload again finds the same mistakes.
    content = adapter.dump_json(value, by_alias=True, round_trip=True, warnings=False)
    read = _read(kind, content, ValueError)
    before, after = (adapter.dump_python(v, round_trip=True, warnings=False) for v in (value, read))
    for path, given, arrives in _differences(before, after):
        advice = (
            "declare its exact type, and no secret one"
            if given is arrives
            else f"the {given.__name__} would arrive as {arrives.__name__}; give a value of the"
            " declared type, or declare the type of the value"
        )
        raise ValueError(
            f"{_place(kind, path)} of {_name(kind)} would not reach the handler as it is: {advice}"
        )
    return content


def _call(function: Callable[..., object], kind: Any, task: Task, *connection: object) -> object:
    return function(task, _read(kind, task.payload, MalformedPayload), *connection)


@cache
def _adapter(kind: Any) -> "TypeAdapter[Any]":
    try:
        from pydantic import PydanticUserError, TypeAdapter
    except ImportError as error:
        raise ImportError(
            "payload= needs an extra: pip install '.[pydantic]' in rdq's checkout"
        ) from error
    try:
        return TypeAdapter(kind)
    except PydanticUserError as error:
        raise TypeError(f"{_name(kind)} cannot be the type of a payload: {error}") from None


def _read(kind: Any, content: bytes, refusal: type[Exception]) -> object:
    from pydantic import ValidationError

    try:
        return _adapter(kind).validate_json(content)
    except ValidationError as error:
        problems = error.errors(include_input=False)
    # Outside of the block above, so that the error that quotes the payload is not the context.
    texts = [f"{_place(kind, each['loc'])}: {_what(each)}" for each in problems[:_MOST_PROBLEMS]]
    more = f"; and {len(problems) - len(texts)} more" if len(problems) > len(texts) else ""
    raise refusal(f"the payload does not fit {_name(kind)}: {'; '.join(texts)}{more}")


def _what(problem: Mapping[str, Any]) -> str:
    # Only Pydantic's own messages have a URL.
    if "url" in problem and problem.get("ctx", {}).keys() <= _FROM_THE_TYPE:
        return str(problem["msg"])
    return f"not valid ({problem['type']})"


def _place(kind: Any, path: tuple[object, ...]) -> str:
    """Name a field. A key that the type does not declare is data, and becomes a star."""
    declared = repr(_adapter(kind).core_schema)
    names = [str(p) if type(p) is int or repr(p) in declared else "*" for p in path]
    return ".".join(names) or "the whole"


def _differences(a: Any, b: Any, *path: object) -> Iterator[tuple[tuple[object, ...], type, type]]:
    if isinstance(a, dict) and isinstance(b, dict) and a.keys() == b.keys():
        for key in a:
            yield from _differences(a[key], b[key], *path, str(key))
    elif isinstance(a, list | tuple) and isinstance(b, list | tuple) and len(a) == len(b):
        for index, pair in enumerate(zip(a, b, strict=True)):
            yield from _differences(*pair, *path, index)
    elif isinstance(a, datetime) and isinstance(b, datetime):
        # In the hour in which clocks are put back, a time equals none of another zone.
        if a.isoformat() != b.isoformat():
            yield path, type(a), type(b)
    elif a != b:
        yield path, type(a), type(b)


def _name(kind: Any) -> str:
    return str(kind if get_origin(kind) else getattr(kind, "__name__", kind))
