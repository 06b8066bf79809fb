"""A task's count of attempts, which leaves out those of recovery and restarts with progress."""

from collections.abc import Iterable, Mapping
from typing import Any


def count_of_attempts(task: Mapping[str, Any]) -> str:
    """Write how much of its limit a task has used."""
    return "{attempt_count} of {attempt_limit}".format_map(task)


def attempts_in_all(task: Mapping[str, Any], history: Iterable[Mapping[str, Any]]) -> str:
    """Write how many attempts a task has had, after a space, if that is more than its count.

    :param history: rows of ``rdq.history``, among them the last one.
    """
    ended = max((attempt["attempt_no"] for attempt in history), default=0)
    made = ended + (task.get("status") == "IN_FLIGHT")
    return f" ({made:,} in all)" if made > (task["attempt_count"] or 0) else ""
