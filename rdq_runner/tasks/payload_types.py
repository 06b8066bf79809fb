"""Reads and writes the payloads whose type a handler declares.

Pydantic validates them, also for a plain dataclass. It is an extra, and is imported on first use.
No message quotes a payload, because messages are shown to roles that may not see payloads.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, NewType, get_origin

from rdq_runner.tasks import unset_fields
from rdq_runner.tasks.calls import named_after
from rdq_runner.tasks.deploys import unknown_to_this_code
from rdq_runner.tasks.differences import Comparison, Path, Private
from rdq_runner.tasks.outcomes import MalformedPayload
from rdq_runner.tasks.task import Task
from rdq_runner.text.extras import install_command

if TYPE_CHECKING:
    from pydantic import TypeAdapter

_MOST_PROBLEMS: Final = 5
_UNKNOWN_FIELD: Final = ("extra_forbidden", "unexpected_keyword_argument")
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
    back = _read(kind, content, ValueError)
    for path, given, arrives in _differences(kind, value, back):
        # A private attribute that each object makes anew, such as a lock, is no data.
        if Private in map(type, path) and any(
            path == other
            for other, *_ in _differences(kind, back, _read(kind, content, ValueError))
        ):
            continue
        advice = (
            "declare its exact type, and do not make it secret, private or excluded"
            if given is arrives
            else f"the {given.__name__} would arrive as {arrives.__name__}; give a value of that"
            " type, or declare the exact type of the value; in a union, give each class a"
            " Literal field that tells it from the others"
        )
        raise ValueError(
            f"{_place(kind, path)} of {_name(kind)} would not reach the handler as it is: {advice}"
        )
    return content


def unset_in(kind: Any, value: object, content: bytes) -> str | None:
    """Return the header with the unset fields of a payload that was `written`, if it has any."""
    return unset_fields.header_of(value, content) if _has_models(kind) else None


def read(kind: Any, task: Task, *, may_be_newer: bool = False) -> Any:
    """Return the payload of a task as this type, or raise `MalformedPayload`.

    :param may_be_newer: a field that the type forbids is like an argument that it does not know.
    """
    payload = _read(kind, task.payload, MalformedPayload, may_be_newer=may_be_newer)
    unset_fields.restore(payload, task.payload, task.headers)
    return payload


def _call(function: Callable[..., object], kind: Any, task: Task, *connection: object) -> object:
    return function(task, read(kind, task), *connection)


@cache
def _adapter(kind: Any) -> "TypeAdapter[Any]":
    try:
        from pydantic import PydanticUserError, TypeAdapter
    except ImportError as error:
        raise ImportError(f"payload= needs an extra: {install_command('pydantic')}") from error
    try:
        config = vars(kind).get("adapter_config") if type(kind) is NewType else None
        return TypeAdapter(kind, config=config)
    except PydanticUserError as error:
        raise TypeError(f"{_name(kind)} cannot be the type of a payload: {error}") from None


def _read(
    kind: Any, content: bytes, refusal: Callable[[str], Exception], *, may_be_newer: bool = False
) -> object:
    from pydantic import ValidationError

    try:
        return _adapter(kind).validate_json(content)
    except ValidationError as error:
        problems = error.errors(include_input=False)
    # Outside of the block above, so that the error that quotes the payload is not the context.
    shown = problems[:_MOST_PROBLEMS]
    texts = [f"{_place(kind, each['loc'])}: {_what(each)}" for each in shown]
    if may_be_newer and all(map(_is_unknown_field, problems)):
        refusal, paths = unknown_to_this_code, (each["loc"] for each in shown)
        texts = [f"{_place(kind, path[:-1])}.{path[-1]}: no such field" for path in paths]
    more = f"; and {len(problems) - len(texts)} more" if len(problems) > len(texts) else ""
    raise refusal(f"the payload does not fit {_name(kind)}: {'; '.join(texts)}{more}")


def _is_unknown_field(problem: Mapping[str, Any]) -> bool:
    return problem["type"] in _UNKNOWN_FIELD and str(problem["loc"][-1]).isidentifier()


def _what(problem: Mapping[str, Any]) -> str:
    # Only Pydantic's own messages have a URL.
    if "url" in problem and problem.get("ctx", {}).keys() <= _FROM_THE_TYPE:
        return str(problem["msg"])
    return f"not valid ({problem['type']})"


def _place(kind: Any, path: Path) -> str:
    """Name a field. A key that the type does not declare is data, and becomes a star."""
    declared = repr(_adapter(kind).core_schema)
    names = [str(p) if type(p) in (int, Private) or repr(p) in declared else "*" for p in path]
    return ".".join(names) or "the whole"


def _differences(kind: Any, a: object, b: object) -> Iterator[tuple[Path, type, type]]:
    return Comparison(lambda member: member.__name__.lower() in _in_unions(kind)).differences(a, b)


@cache
def _has_models(kind: Any) -> bool:
    return "'model'" in repr(_adapter(kind).core_schema)


@cache
def _in_unions(kind: Any) -> frozenset[str]:
    """Return the words of all unions in a type, in lower case. Each member's name is among them."""
    words: set[str] = set()
    todo: list[object] = [_adapter(kind).core_schema]
    while todo:
        part = todo.pop()
        if isinstance(part, dict) and part.get("type") == "union":
            words.update(re.findall(r"\w+", repr(part).lower()))
        elif isinstance(part, dict | list | tuple):
            todo += part.values() if isinstance(part, dict) else part
    return frozenset(words)


def _name(kind: Any) -> str:
    return str(kind if get_origin(kind) else getattr(kind, "__name__", kind))
