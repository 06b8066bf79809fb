"""What an attempt leaves for the hooks of `Handlers.after`: its context variables, and notes.

Its `Task` carries both, so they are freed even if no report comes.
"""

from contextvars import Context, copy_context
from typing import Final

from rdq_runner.tasks.task import Task

_CONTEXT: Final = "_hook_context"
_NOTES: Final = "_hook_notes"


def keep_context(task: Task) -> None:
    """Keep the context variables as they are now, in place of those that were kept before."""
    vars(task)[_CONTEXT] = copy_context()


def context_of(task: Task) -> Context:
    """Return a copy of the kept context, or an empty one if no handler has run in this process."""
    kept: Context | None = vars(task).get(_CONTEXT)
    return Context() if kept is None else kept.copy()


def notes_of(task: Task) -> dict[str, str | None]:
    """Return the notes of rdq's own hooks. A failure brings them back from a child process."""
    notes: dict[str, str | None] = vars(task).setdefault(_NOTES, {})
    return notes


class KeepContext:
    """The innermost hook around an attempt, if there are hooks after it."""

    def __init__(self, task: Task) -> None:
        self._task = task

    def __enter__(self) -> None:
        keep_context(self._task)  # a timeout is reported before the handler has ended

    def __exit__(self, *_: object) -> None:
        keep_context(self._task)
