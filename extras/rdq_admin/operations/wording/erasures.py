"""Orders the preview of an erasure, so that its first rows are those that need a decision."""

from collections import Counter
from typing import Any

Hit = dict[str, Any]


def fields(hit: Hit) -> list[str]:
    """Name each field that has a match, or else the part of the task."""
    return sorted({each.get("field") or each["found_in"] for each in hit.get("matches") or [hit]})


def rarest_first(hits: list[Hit]) -> list[Hit]:
    """Begin with the tasks that have the term in an unusual field: those may be a stranger's."""
    counts = Counter(tuple(fields(hit)) for hit in hits)
    return sorted(hits, key=lambda hit: counts[tuple(fields(hit))])


def doubts_first(hits: list[Hit], kept: list[Hit]) -> list[Hit]:
    """Begin with the tasks that ``rdq.erase_many`` lists as kept: those may be the person's.

    Leave out those that are kept for their checkpoint: they are in no doubt, and are shown apart.
    """
    listed = {each["id"] for each in kept}
    resuming = {each["id"] for each in kept if is_resuming(each)}
    hits = [hit for hit in hits if hit["id"] not in resuming]
    return sorted(hits, key=lambda hit: hit["id"] not in listed)


def is_resuming(kept: Hit) -> bool:
    """Tell whether ``rdq.erase_many`` has kept a task that only its checkpoint ties to a term."""
    return (kept["kind"], kept["found_in"]) == ("task", "checkpoint")
