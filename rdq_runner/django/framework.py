"""Django's package for tasks, or its backport.

Django's own classes are used if it has them, even for a package that imports the backport: both
read the setting ``TASKS``, and a backend is not told which of them has made it.
"""

import sys
from importlib import import_module
from typing import Any, Final

import django

PACKAGES: Final = ("django.tasks", "django_tasks") if django.VERSION >= (6,) else ("django_tasks",)

try:
    framework: Any = import_module(PACKAGES[0])
    BaseTaskBackend: Any = import_module(f"{PACKAGES[0]}.backends.base").BaseTaskBackend
    SUCCESSFUL: Final = framework.TaskResultStatus.SUCCESSFUL
except (ImportError, AttributeError) as error:
    raise ImportError("rdq's backend needs Django 6, or django-tasks 0.12 or newer") from error
# The backport imports these only if it is among the apps.
import_module(f"{PACKAGES[0]}.checks")
import_module(f"{PACKAGES[0]}.signals")


def loaded(module: str) -> list[Any]:
    """Return this module of Django's package and of the backport, where it is in use."""
    return [found for each in PACKAGES if (found := sys.modules.get(f"{each}.{module}"))]


def invalid_task(text: str) -> Exception:
    """Return the exception of a task that its backend refuses. The backport has another name."""
    exceptions = import_module(f"{PACKAGES[0]}.exceptions")
    kind: type[Exception] = getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError
    return kind(text)


def new_result(
    task: Any, alias: str, args: Any, kwargs: Any, kind: Any = framework.TaskResult
) -> Any:
    """Return a ``TaskResult`` without an id or times. Django refuses arguments that are no JSON."""
    return kind(
        task=task,
        id="",
        status=framework.TaskResultStatus.READY,
        args=args,
        kwargs=kwargs,
        backend=alias,
        errors=[],
        worker_ids=[],
        **dict.fromkeys(("enqueued_at", "started_at", "last_attempted_at", "finished_at")),
    )


def update(result: Any, **fields: object) -> None:
    """Change a ``TaskResult``, which is frozen for all but backends."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)
