"""The arguments of a call as a JSON object by their names, which a filter or a patch can use."""

import inspect
from annotationlib import Format
from collections import abc
from collections.abc import Callable, Collection, Iterator, Sequence
from importlib.util import find_spec
from inspect import BoundArguments, Parameter, Signature
from types import GenericAlias, SimpleNamespace
from typing import (
    Any,
    Final,
    NewType,
    Required,
    TypedDict,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

from rdq_runner.tasks import payload_types
from rdq_runner.tasks.deploys import may_be_newer, unknown_to_this_code
from rdq_runner.tasks.outcomes import MalformedPayload
from rdq_runner.tasks.task import Task
from rdq_runner.text.extras import install_command

_VARIADIC: Final[dict[object, type]] = {Parameter.VAR_POSITIONAL: list, Parameter.VAR_KEYWORD: dict}
_JSON_FORMS: Final = {
    "ser_json_bytes": "base64",
    "val_json_bytes": "base64",
    "ser_json_inf_nan": "strings",
}
# In Pydantic's core schemas: the types that JSON cannot hold, those whose parts may be absent or
# converted, and the keys that lead to parts.
_UNSTORABLE: Final = {"callable": "Callable", "generator": "Iterable", "is-subclass": "type"}
_UNCERTAIN: Final = ("default", "nullable", "function-before", "function-wrap")
_INNER: Final = ("schema", "lax_schema", "items_schema", "values_schema", "arguments_schema")


def signature_of(function: Callable[..., object]) -> Signature:
    """Return a signature, even if its annotations name what exists only for type checkers."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def check_fit(task: Task, unknown: Collection[str], problems: Sequence[str] = ()) -> None:
    """Refuse a task that has `unknown` arguments, or other `problems`.

    :raises MalformedPayload: if unknown arguments are its only fault, newer code may have them. The
        runner then releases the task instead of failing it, unless its payload was edited.
    """
    # A key that no argument could have had is data, which a message must not quote.
    names = sorted({key if key.isidentifier() else "*" for key in unknown})
    if faults := [*(f"{name}: no such argument" for name in names), *problems]:
        refusal = MalformedPayload if problems or "*" in names else unknown_to_this_code
        raise refusal(f"the payload does not fit {task.handler}: {'; '.join(faults)}")


def stored_call(signature: Signature, task: Task) -> BoundArguments:
    """Return the arguments of a task as JSON values.

    :raises MalformedPayload: they are not those of the signature; see `check_fit`.
    """
    values = task.json()
    if not isinstance(values, dict):
        raise MalformedPayload("the payload is not a JSON object of arguments")
    problems = []
    for name, parameter in signature.parameters.items():
        if shape := _VARIADIC.get(parameter.kind):
            if not isinstance(values.get(name, shape()), shape):
                problems.append(f"{name}: not a {shape.__name__}")
        elif name not in values and parameter.default is parameter.empty:
            problems.append(f"{name}: missing")
    check_fit(task, values.keys() - signature.parameters, problems)
    call = signature.bind_partial()
    call.arguments.update(values)
    for later in [*signature.parameters.values()][len(call.args) :]:
        if later.name in values and later.kind in (later.POSITIONAL_ONLY, later.VAR_POSITIONAL):
            call.apply_defaults()  # a patch has removed an argument before this one
    return call


class TypedArguments:
    """Writes and reads the arguments of a function, with the types of its annotations.

    :raises TypeError: an argument cannot be stored.
    :raises ImportError: Pydantic is missing.
    """

    def __init__(self, name: str, function: Callable[..., object]) -> None:
        if not find_spec("pydantic"):
            raise ImportError(f"function {name!r} needs an extra: {install_command('pydantic')}")
        self._signature = signature_of(function)
        scope = getattr(inspect.unwrap(function), "__globals__", {})
        fields = {}
        for key, parameter in self._signature.parameters.items():
            try:
                fields[key] = _type_of(parameter, scope)
                default = {} if parameter.default is parameter.empty else {key: parameter.default}
                payload_types.written(_object_type(name, {key: fields[key]}), default)
                if not default:
                    _check_required_parts(_object_type(name, {key: Required[fields[key]]}))
            except (NameError, RuntimeError, TypeError, ValueError) as error:
                reason = str(error).partition(". Set `arbitrary")[0]  # an option that rdq lacks
                raise TypeError(f"function {name!r} cannot store {key!r}: {reason}") from None
        self._kind = _object_type(name, fields)

    def written(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[bytes, str | None]:
        """Return the payload of a call, with the defaults written out, and its unset fields."""
        call = self._signature.bind(*args, **kwargs)
        call.apply_defaults()
        content = payload_types.written(self._kind, call.arguments)
        return content, payload_types.unset_in(self._kind, call.arguments, content)

    def read(self, task: Task) -> BoundArguments:
        """Return the arguments of a task, or raise `MalformedPayload`."""
        try:
            call = stored_call(self._signature, task)
        except MalformedPayload as error:
            if may_be_newer(error):
                payload_types.read(self._kind, task, may_be_newer=True)  # the rest must fit too
            raise
        call.arguments.update(payload_types.read(self._kind, task, may_be_newer=True))
        return call


def _object_type(name: str, fields: dict[str, Any]) -> Any:
    # Unlike a model, a TypedDict reserves no names.
    # Older Pydantic writes bytes by the adapter's configuration, and refuses one for a TypedDict.
    kind = cast(Any, NewType)(name, cast(Any, TypedDict)(name, fields, total=False))
    kind.adapter_config = _JSON_FORMS
    return kind


def _type_of(parameter: Parameter, scope: dict[str, Any]) -> Any:
    from pydantic import Secret, SecretBytes, SecretStr

    if parameter.annotation is parameter.empty:
        if parameter.name in ("self", "cls"):
            raise TypeError("a runner has no object to call a method on; use a plain function")
        raise TypeError("it has no annotation; give its type, or Any for plain JSON")
    holder = SimpleNamespace(__annotations__={"it": parameter.annotation})
    kind = get_type_hints(holder, scope, include_extras=True)["it"]
    secrets = (Secret, SecretBytes, SecretStr)
    for part in _parts(kind):
        # Pydantic validates these, but what it writes of them cannot be read back.
        if part in (abc.Callable, abc.Generator, abc.Iterable, type, *secrets):
            raise TypeError(f"{part.__name__} does not come back from JSON")
        if getattr(part, "serialization_alias", None) or getattr(part, "validation_alias", None):
            raise TypeError("an argument is stored by its name, so it cannot have an alias")
    if parameter.kind is parameter.VAR_POSITIONAL:
        return GenericAlias(tuple, (kind, ...))
    return GenericAlias(dict, (str, kind)) if parameter.kind is parameter.VAR_KEYWORD else kind


def _parts(kind: Any) -> Iterator[Any]:
    yield get_origin(kind) or kind
    for argument in get_args(kind):
        yield from _parts(argument)


def _check_required_parts(kind: Any) -> None:
    """Refuse what is nested in a type, unless it is optional or has a serializer of its own.

    Of those, only a call can show whether they come back.
    """
    from pydantic import TypeAdapter, types

    todo: list[Any] = [TypeAdapter(kind).core_schema]
    unseen = {each["ref"]: each for each in todo[0].get("definitions", ())}
    while todo:
        if isinstance(part := todo.pop(), list):
            todo += [each for each in part if isinstance(each, dict)]
        elif writer := part.get("serialization", {}).get("function"):
            if inspect.getmodule(writer) is types and "secret" in repr(writer).lower():
                raise TypeError("a secret does not come back from JSON")
        elif name := _UNSTORABLE.get(part.get("type")):
            raise TypeError(f"{name} does not come back from JSON")
        elif part.get("type") not in _UNCERTAIN and part.get("required", True):
            fields = part.get("fields", [])
            todo.append([*fields.values()] if isinstance(fields, dict) else fields)
            todo += [part[key] for key in _INNER if key in part]
            todo.append(unseen.pop(part.get("schema_ref"), []))
