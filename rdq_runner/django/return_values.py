"""Saves what a task of Django has returned, before the runner reports its success.

The work is done by then, so a failure of the attempt would only repeat it.
"""

import json
from contextlib import suppress

from rdq_runner.django.framework import framework
from rdq_runner.tasks.outcomes import CheckpointRefused
from rdq_runner.tasks.saved_values import ClaimLost, as_json
from rdq_runner.tasks.shortages import DatabaseUnavailable
from rdq_runner.tasks.task import Task, store_of


class ReturnValues:
    """Saves the return values of one runner's tasks."""

    def __init__(self) -> None:
        self._is_checked = False

    def check(self, task: Task) -> None:
        """Fail an attempt before its work, if the schema or the role lacks ``rdq.save_result``."""
        if not self._is_checked:
            store_of(task).call("save_result", None, None)
            self._is_checked = True

    def save(self, task: Task, value: object) -> None:
        """Save a value, or why it cannot be stored."""
        # After a cancel or a reclaim, the report still records that the work was done.
        with suppress(ClaimLost):
            try:
                _save(task, _as_json(value), None)
            except CheckpointRefused as refusal:
                _save(task, None, str(refusal))


def _as_json(value: object) -> str:
    try:
        # As in Django's backends, bytes become text and sequences lists. Keys become text too.
        plain = json.loads(json.dumps(framework.base.normalize_json(value)))
    except Exception as error:
        # Django's own messages name only a type. Any other might quote the value.
        why = error if str(error).startswith("Unsupported ") else type(error).__name__
        raise CheckpointRefused(f"the return value is not JSON: {why}") from None
    return as_json(plain, "return value")


def _save(task: Task, text: str | None, problem: str | None) -> None:
    # Each call waits a while for the database. Like the report, go on until the runner stops.
    while True:
        with suppress(DatabaseUnavailable):
            store_of(task).call("save_result", text, problem)
            return
