"""Which dead letters a bulk action takes, and who else may be taking them."""

from datetime import UTC, datetime
from typing import Any, Final
from uuid import UUID

import msgspec

from rdq_runner.operations import queries
from rdq_server.console.page import Page
from rdq_server.console.text import decoded
from rdq_server.core.database import Row
from rdq_server.http.problems import Problem

_EXACT: Final = ("queue", "handler", "error_class", "dead_reason", "fingerprint", "cause", "lane")


def selection(page: Page) -> dict[str, Any]:
    """Return the filter and the ticked rows. It always has an `until` that is not in the future."""
    page.require("operator", page.get("queue"))
    if page.request.method == "POST" and not page.get("until"):
        raise Problem(400, "the form does not say when you looked", "Begin with the dry run.")
    if not all(page.query.values()):  # as in a link from a template whose variable was not set
        raise Problem(400, "a filter in the address is empty", "Give it a value, or remove it.")
    filters = page.seen(others=("task_ids", "ticked", "out_of_order", "seen_count", "preview"))
    return filters | ticked(page)


async def pinned(page: Page, chosen: dict[str, Any]) -> dict[str, Any]:
    """Add the fingerprints of a cause, so that every batch of an action takes the same ones."""
    rows = await page.rows(queries.fingerprints_of(chosen)) if "cause" in chosen else []
    return chosen | next(iter(rows), {})


def ticked(page: Page) -> dict[str, list[UUID]]:
    """Return the ticked rows as a filter."""
    try:
        ids = [UUID(i) for i in page.query.getlist("task_ids") + page.form.getlist("task_ids")]
    except ValueError:
        raise Problem(400, "the id of a ticked task is not valid") from None
    if page.get("ticked") and not ids:
        raise Problem(400, "no dead letter is ticked", "Go back and tick at least one.")
    return {"task_ids": ids} if ids else {}


def looked_at(page: Page) -> datetime:
    """Return the time of the dry run whose form was sent."""
    return page.parse("looked_at", page.moment) or page.now


def seen_at(page: Page) -> datetime:
    """Return when the page of a button was shown. A form that does not say has seen nothing."""
    return page.parse("seen_at", page.moment) or datetime.fromtimestamp(0, UTC)


def is_same(run: Row, chosen: dict[str, Any]) -> bool:
    """Whether a run has exactly this selection."""
    theirs = decoded(run["filter"])
    theirs.pop("selection", None)
    if "cause" in theirs:
        del theirs["fingerprints"]

    def is_equal(name: str) -> bool:
        if name == "task_ids":
            return set(theirs[name]) == set(map(str, chosen[name]))
        try:
            return bool(msgspec.convert(theirs[name], type(chosen[name])) == chosen[name])
        except msgspec.ValidationError:  # a time such as infinity
            return False

    return theirs.keys() == chosen.keys() and all(map(is_equal, chosen))


def overlapping(runs: list[Row], filters: dict[str, Any]) -> list[Row]:
    """Leave out the runs that are plainly about other dead letters. Only a dry run counts them."""

    def may_overlap(other: dict[str, Any]) -> bool:
        ids = set(map(str, filters.get("task_ids", ())))
        if ids and ids.isdisjoint(other.get("task_ids", ids)):
            return False
        return all(filters.get(name) in (None, other[name]) for name in _EXACT if name in other)

    return [run for run in runs if may_overlap(decoded(run["filter"]))]
