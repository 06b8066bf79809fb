"""What an attempt leaves for the hooks of `Handlers.after`: its context variables, and notes.

Its `Task` carries both, so they are freed even if no report comes.
"""

import sys
from contextvars import Context, copy_context

from rdq_runner.tasks.task import Task, state_of


def keep_context(task: Task) -> None:
    """Keep the context variables as they are now, in place of those that were kept before."""
    state_of(task).context = copy_context()


def context_of(task: Task) -> Context:
    """Return a copy of the kept context, or an empty one if no handler has run in this process."""
    kept = state_of(task).context
    return Context() if kept is None else kept.copy()


def sentry_context_of(task: Task) -> Context:
    """Return a context that has only those kept variables whose value is a scope of Sentry's."""
    scope_type = getattr(sys.modules.get("sentry_sdk"), "Scope", ())
    scopes = Context()
    for variable, value in context_of(task).items():
        if issubclass(type(value), scope_type):  # isinstance() would make a lazy object load
            scopes.run(variable.set, value)
    return scopes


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
        pass

    def __exit__(self, *_: object) -> None:
        keep_context(self._task)
