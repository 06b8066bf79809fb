"""The tasks that a project has declared, and how their names and arguments are stored."""

import re
import sys
from hashlib import sha256
from importlib import import_module
from inspect import Signature
from types import ModuleType
from typing import Any, Final

from django.conf import settings
from django.utils.module_loading import autodiscover_modules

from rdq_runner.django.framework import loaded
from rdq_runner.tasks.arguments import signature_of, stored_call
from rdq_runner.tasks.names import NAME
from rdq_runner.tasks.task import Task

POSITIONAL: Final = "rdq-positional"
"""The header that says how many of the arguments were given by position; "*" for `UNNAMED`."""
UNNAMED: Final = signature_of(lambda *args, **kwargs: None)
"""The signature of a call to which another decorator adds arguments, or from which it takes any."""

declared: Final[dict[str, Any]] = {}
"""The tasks that a `Backend` has seen, as they were declared, by the names of their handlers."""


def discover() -> dict[str, Any]:
    """Import each app's module ``tasks`` and the URLs; return all tasks, by handler name."""
    autodiscover_modules("tasks")
    if isinstance(urls := getattr(settings, "ROOT_URLCONF", None), str):
        import_module(urls)
    # A task that is declared for another backend can come through ``using(backend=…)``.
    kinds = tuple(base.Task for base in loaded("base"))
    others = {
        handler_name(value): _original(value)
        for module in [*sys.modules.values()]
        if type(module) is ModuleType
        for value in [*vars(module).values()]
        if issubclass(type(value), kinds)  # isinstance would evaluate lazy objects
    }
    return others | declared


def note(task: Any) -> None:
    """Note a task for the runner. For a copy by ``using``, that is the task as it was declared."""
    name = handler_name(task)
    if name not in declared or declared[name].func is not task.func:
        declared[name] = _original(task)


def _original(task: Any) -> Any:
    module, _, attribute = task.module_path.rpartition(".")
    found = getattr(sys.modules.get(module), attribute, None)
    return found if hasattr(found, "using") and getattr(found, "func", None) is task.func else task


def handler_name(task: Any) -> str:
    """Return the name under which a task is stored."""
    path: str = task.module_path
    if NAME.fullmatch(path):
        return path
    simple = re.sub(r"[^a-z0-9._]", "", path.lower())[-200:]
    return f"{simple}-{sha256(path.encode()).hexdigest()[:8]}".lstrip("._-")


def parameters_of(task: Any) -> Signature:
    """Return the signature of a task's function, without its context."""
    return Signature([*signature_of(task.func).parameters.values()][task.takes_context :])


def arguments(declared: Any, task: Task) -> tuple[list[Any], dict[str, Any]]:
    """Return the arguments by position and by keyword as they were given, for receivers to read."""
    positional = task.headers.get(POSITIONAL)
    signature = UNNAMED if positional == "*" else parameters_of(declared)
    call = stored_call(signature, task)
    args, kwargs = [*call.args], call.kwargs
    for parameter in reversed([*signature.parameters.values()][: len(args)]):
        if str(len(args)) == positional or parameter.kind is not parameter.POSITIONAL_OR_KEYWORD:
            break
        kwargs[parameter.name] = args.pop()
    return args, kwargs
