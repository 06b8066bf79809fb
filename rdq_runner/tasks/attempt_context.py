"""What an attempt leaves for the hooks of `Handlers.after`: its context variables, and notes.

Its `Task` carries both, so they are freed even if no report comes.
"""

import gc
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context, copy_context
from types import FunctionType, ModuleType
from typing import Final

from rdq_runner.tasks.task import Task, state_of

# Enough for Starlette's `request.state.db`. Further on, a request leads to its whole application.
_STEPS_TO_CONNECTION: Final = 3
# A collection of more items is data, such as a cache, and each hook would take long to search it.
_MOST_PARTS: Final = 1000
_CODE: Final = (type, FunctionType, ModuleType)
_PLAIN: Final = frozenset({str, bytes, int, float, bool, type(None)})


def keep_context(task: Task) -> None:
    """Keep the context variables as they are now, in place of those that were kept before."""
    state_of(task).context = copy_context()


def context_of(task: Task) -> Context:
    """Return a copy of the kept context, or an empty one if no handler has run in this process."""
    kept = state_of(task).context
    return Context() if kept is None else kept.copy()


def without(context: Context, is_unsafe: Callable[[type], bool]) -> Context:
    """Return a copy without the variables that are, or hold, an object of an unsafe type."""
    rest = Context()
    for variable, value in context.items():
        if not any(map(is_unsafe, _types_within_reach(value))):
            rest.run(variable.set, value)
    return rest


def _types_within_reach(value: object) -> set[type]:
    reached, kinds = {id(value): value}, {type(value)}
    for _ in range(_STEPS_TO_CONNECTION):
        wholes = (whole for whole in reached.values() if type(whole) not in _PLAIN)
        reached = {id(part): part for whole in wholes for part in _parts(whole)}
        kinds.update(map(type, reached.values()))
    return kinds


def _parts(value: object) -> list[object]:
    """Return items and attributes without running the value's code, which may query or raise."""
    kind = type(value)
    # Code holds the globals of its module, and Sentry's scope holds things only to describe them.
    if issubclass(kind, _CODE) or kind.__module__ == "sentry_sdk.scope":
        return []
    parts = gc.get_referents(value)
    with suppress(AttributeError):
        parts.extend(object.__getattribute__(value, "__dict__").values())
    return parts if len(parts) <= _MOST_PARTS else []


def notes_of(task: Task) -> dict[str, str | None]:
    """Return the notes of rdq's own hooks. A failure brings them back from a child process."""
    state = state_of(task)
    if state.notes is None:
        state.notes = {}
    return state.notes


class KeepContext:
    """A hook around an attempt, if there are hooks after it.

    It is outside the application's, because a variable that those reset may hold what they have
    closed, such as a session.
    """

    def __init__(self, task: Task) -> None:
        self._task = task

    def __enter__(self) -> None:
        keep_context(self._task)  # a timeout is reported before the handler has ended

    def __exit__(self, *_: object) -> None:
        keep_context(self._task)
