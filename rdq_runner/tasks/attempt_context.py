"""What an attempt leaves for the hooks of `Handlers.after`: its context variables, and notes.

Its `Task` carries both, so they are freed even if no report comes.
"""

import gc
from contextlib import suppress
from contextvars import Context, copy_context

from rdq_runner.tasks.task import Task, state_of


def keep_context(task: Task) -> None:
    """Keep the context variables as they are now, in place of those that were kept before."""
    state_of(task).context = copy_context()


def context_of(task: Task) -> Context:
    """Return a copy of the kept context, or an empty one if no handler has run in this process."""
    kept = state_of(task).context
    return Context() if kept is None else kept.copy()


def without_transactions(context: Context) -> Context:
    """Return a copy without the variables that are, or directly hold, a connection or a session.

    That of a failed attempt may have half of its writes, and a hook's commit would keep them.
    """
    rest = Context()
    for variable, value in context.items():
        if not any(map(_can_end_transaction, {*map(type, _within_reach(value))})):
            rest.run(variable.set, value)
    return rest


def _can_end_transaction(kind: type) -> bool:
    return any(callable(getattr(kind, name, None)) for name in ("commit", "rollback"))


def _within_reach(value: object) -> list[object]:
    """Return a value, its items and attributes, and what the proxies among those stand for."""
    parts = _parts(value)
    proxies = [part for part in parts if hasattr(type(part), "__getattr__")]
    return [value, *parts, *(inner for proxy in proxies for inner in _parts(proxy))]


def _parts(value: object) -> list[object]:
    """Return items and attributes without running the value's code, which may query or raise."""
    parts = gc.get_referents(value)
    with suppress(AttributeError):
        parts.extend(object.__getattribute__(value, "__dict__").values())
    return parts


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
