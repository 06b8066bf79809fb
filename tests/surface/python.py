"""Python: the documented names, the fixtures of pytest, and what the package declares."""

import dataclasses
import enum
import inspect
import pkgutil
import re
import tomllib
import types
import typing
from pathlib import Path

import pytest_rdq

MODULES = (
    "rdq_runner",
    "rdq_runner.alembic",
    "rdq_runner.django",
    "rdq_runner.otel",
    "rdq_runner.sentry",
    "rdq_runner.testing",
    "rdq_server",
)
# Documented, but in no __all__.
OTHERS = (
    "rdq_runner.database.migrate.MigrationReport",
    "rdq_runner.django.Backend",
    "rdq_runner.django.register_tasks",
    "rdq_runner.producers.submit.TaskOptions",
    "rdq_server.application.Application",
    "rdq_server.settings.Settings",
)
# Applications name the modules in these: as a command, and as what their migrations depend on.
PACKAGES = ("rdq_runner.django.management.commands", "rdq_runner.django.migrations")
PROTOCOLS = ("__call__", "__enter__", "__exit__", "__aenter__", "__aexit__", "__iter__")


def facts():
    names = [f"{each}.{name}" for each in MODULES for name in pkgutil.resolve_name(each).__all__]
    for name in (*names, *OTHERS):
        module, _, attribute = name.rpartition(".")
        yield from describe(name, pkgutil.resolve_name(f"{module}:{attribute}"))
    for package in PACKAGES:
        for module in pkgutil.iter_modules(pkgutil.resolve_name(package).__path__):
            yield f"{package}.{module.name}: exists"
    for name, value in vars(pytest_rdq).items():
        for marker in ("_fixture_function_marker", "_pytestfixturefunction"):  # before pytest 8.4
            if hasattr(value, marker):
                yield f"fixture {name}: scope {getattr(value, marker).scope}"
    file = Path(pytest_rdq.__file__).resolve().parents[2] / "pyproject.toml"
    project = tomllib.loads(file.read_text(encoding="utf-8"))["project"]
    yield from (f"extra {name}: exists" for name in project["optional-dependencies"])
    yield from (f"script {name}: exists" for name in project["scripts"])
    for group, entries in project["entry-points"].items():
        yield from (f"entry point {group} {name}: is {value}" for name, value in entries.items())


def describe(name, value):
    yield f"{name}: exists"
    if typing.is_typeddict(value):
        yield from _keys(name, value)
    elif inspect.isclass(value):
        yield from _class(name, value)
    elif inspect.isroutine(value):
        yield f"{name}: is {'async' if inspect.iscoroutinefunction(value) else 'sync'}"
        yield from _parameters(name, value)
        returned = inspect.signature(value).return_annotation
        yield f"{name}: returns {' | '.join(sorted(_kinds(returned)))}"


def _class(name, cls):
    ours = [base for base in cls.__mro__ if base.__module__.startswith("rdq_")]
    for base in cls.__mro__[1:-1]:
        if not base.__name__.startswith("_"):
            yield f"{name}: extends {base.__name__}"
    if issubclass(cls, BaseException):
        # The history of a task, and so rules and fingerprints, have this name.
        yield f"{name}: recorded as {cls.__module__}.{cls.__qualname__}"
    if issubclass(cls, enum.Enum):
        yield from (f"{name}.{member.name}: value {member.value!r}" for member in cls)
        return
    if issubclass(cls, tuple):
        yield f"{name}: unpacks to {', '.join(cls._fields)}"
    if any("__init__" in vars(base) or "__new__" in vars(base) for base in ours):
        yield from _parameters(name, cls)
    members = {member for base in ours for member in vars(base)}
    if dataclasses.is_dataclass(cls):
        members |= {field.name for field in dataclasses.fields(cls)}
    elif inspect.isfunction(cls.__init__):
        members |= set(re.findall(r"self\.(\w+)(?::.*)? = ", inspect.getsource(cls.__init__)))
    for member in members:
        if member in PROTOCOLS:
            yield f"{name}.{member}: exists"
        elif not member.startswith("_"):
            value = getattr(cls, member, None)
            yield from describe(f"{name}.{member}", value if inspect.isroutine(value) else None)


def _parameters(name, function):
    parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    # A private field of a dataclass is a keyword of its constructor too.
    parameters = [p for p in parameters if p.kind is not p.KEYWORD_ONLY or p.name[0] != "_"]
    for place, parameter in enumerate(parameters, 1):
        subject = f"{name}({parameter.name})"
        if parameter.kind is parameter.VAR_KEYWORD and typing.get_args(parameter.annotation):
            yield from _keys(name, *typing.get_args(parameter.annotation))  # Unpack[Options]
        elif parameter.kind in (parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL):
            yield f"{name}: takes {parameter.kind.description} arguments"
        elif subject != "rdq_runner.Runner(tuning)":  # documented as internal
            if parameter.kind is not parameter.KEYWORD_ONLY:
                yield f"{subject}: position {place}"
            if parameter.kind is not parameter.POSITIONAL_ONLY:
                yield f"{subject}: is a keyword"
            if parameter.default is parameter.empty:
                yield f"{name}: requires {parameter.name}"
            elif isinstance(parameter.default, str | bytes | int | float | tuple | None):
                yield f"{subject}: default {parameter.default!r}"
            yield from (f"{subject}: accepts {kind}" for kind in _kinds(parameter.annotation))


def _keys(name, options):
    for key, annotation in typing.get_type_hints(options).items():
        yield f"{name}({key}): is a keyword"
        yield from (f"{name}({key}): accepts {kind}" for kind in _kinds(annotation))
    yield from (f"{name}: requires {key}" for key in options.__required_keys__)


def _kinds(annotation):
    """Name the members of a union, without their modules and arguments: these may change."""
    origin, arguments = typing.get_origin(annotation), typing.get_args(annotation)
    if origin in (typing.Union, types.UnionType):
        return {kind for argument in arguments for kind in _kinds(argument)}
    if origin is typing.Literal:
        return set(map(repr, arguments))
    if annotation in (typing.Any, object, inspect.Parameter.empty):
        return {"anything"}
    if annotation in (None, types.NoneType):
        return {"None"}
    if isinstance(annotation, str | typing.ForwardRef):
        text = re.sub(r"\[.*\]|\w+\.", "", getattr(annotation, "__forward_arg__", annotation))
        return set(text.split(" | "))
    if annotation is float:
        return {"float", "int"}
    return {(origin or annotation).__name__}
