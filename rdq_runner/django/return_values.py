"""Hands the runner what a task of Django has returned. It is saved with the report."""

import json

from rdq_runner.django.framework import framework
from rdq_runner.tasks.outcomes import CheckpointRefused
from rdq_runner.tasks.saved_values import Result, as_json
from rdq_runner.tasks.task import Task, store_of


def keep_return_value(task: Task, value: object) -> None:
    """Keep a value for the report, or why it cannot be stored."""
    try:
        result = Result(_as_json(value), None)
    except CheckpointRefused as refusal:
        result = Result(None, str(refusal))
    store_of(task).result = result


def _as_json(value: object) -> str:
    try:
        # As in Django's backends, bytes become text and sequences lists. Keys become text too.
        plain = json.loads(json.dumps(framework.base.normalize_json(value)))
    except Exception as error:
        # Django's own messages name only a type. Any other might quote the value.
        why = error if str(error).startswith("Unsupported ") else type(error).__name__
        raise CheckpointRefused(f"the return value is not JSON: {why}") from None
    return as_json(plain, "return value")
