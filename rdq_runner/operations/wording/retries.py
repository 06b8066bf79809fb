"""What to know before a retry is brought forward, for the terminal and the console alike."""

from collections.abc import Mapping
from typing import Any


def last_attempts(counted: Mapping[str, Any]) -> str | None:
    """Warn of the tasks that `queries.last_attempts` has counted, if there are any."""
    if not (tasks := counted["tasks"]):
        return None
    some = "at least " * counted["is_partial"]
    if tasks == 1:
        return f"{some}1 task has only one attempt left, and dies if that fails too"
    return f"{some}{tasks} tasks have only one attempt left, and die if that fails too"
