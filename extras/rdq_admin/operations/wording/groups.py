"""What a group of tasks with one cause implies, for the terminal and the console alike."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

MESSAGE_HINT: Final = (
    "The message filter looks for exactly this text in the first 200 characters. <*> is no"
    " wildcard, and what is shown as a space may be a line break. Try a few words"
    " without these."
)


def without_lane(group: Mapping[str, Any], lanes: Sequence[Mapping[str, Any]]) -> int:
    """Count the tasks that were read and have no lane. `lanes` is the group's column, decoded."""
    counts = [*(each["count"] for each in lanes), group["other_lanes"]]
    rest: int = group.get("sampled", group["count"]) - sum(counts)
    # Estimates are rounded one by one, so their sum may be a little off.
    return 0 if group.get("estimated") and rest <= len(counts) / 2 else rest
