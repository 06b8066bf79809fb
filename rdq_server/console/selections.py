"""Which dead letters a bulk action takes, and who else may be taking them."""

from datetime import datetime
from typing import Any, Final
from uuid import UUID

from rdq_server.console.page import Page
from rdq_server.console.text import decoded
from rdq_server.database import Row
from rdq_server.problems import Problem

_EXACT: Final = ("queue", "handler", "error_class", "dead_reason", "fingerprint")


def selection(page: Page) -> dict[str, Any]:
    """Return the filter and the ticked rows. It always has an `until` that is not in the future."""
    page.require("operator", page.get("queue"))
    if page.request.method == "POST" and not page.get("until"):
        raise Problem(400, "the form does not say when you looked", "Begin with the dry run.")
    try:
        ticked = [UUID(i) for i in page.query.getlist("task_ids") + page.form.getlist("task_ids")]
    except ValueError:
        raise Problem(400, "the id of a ticked task is not valid") from None
    if page.get("ticked") and not ticked:
        raise Problem(400, "no dead letter is ticked", "Go back and tick at least one.")
    return page.seen() | ({"task_ids": ticked} if ticked else {})


def looked_at(page: Page) -> datetime:
    """Return the time of the dry run whose form was sent."""
    return page.parse("looked_at", page.moment) or page.now


def overlapping(runs: list[Row], filters: dict[str, Any]) -> list[Row]:
    """Leave out the runs that are plainly about other dead letters. Only a dry run counts them."""

    def may_overlap(other: dict[str, Any]) -> bool:
        ticked = set(map(str, filters.get("task_ids", ())))
        if ticked and ticked.isdisjoint(other.get("task_ids", ticked)):
            return False
        return all(filters.get(name) in (None, other[name]) for name in _EXACT if name in other)

    return [run for run in runs if may_overlap(decoded(run["filter"]))]
