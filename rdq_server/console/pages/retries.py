"""Tasks that have failed and wait for their next attempt, by cause."""

from functools import partial
from typing import Any, Final

from starlette.responses import Response

from rdq_runner.operations import queries
from rdq_runner.operations.statements import bulk, filtered
from rdq_runner.operations.wording.retries import last_attempts
from rdq_server.console import batches, samples
from rdq_server.console.page import Page, Routes, View
from rdq_server.console.selections import selection
from rdq_server.console.text import plural

PAGE: Final = 25
MOST_CAUSES: Final = 100


async def causes(page: Page) -> View:
    """List the causes, the largest first."""
    statement = filtered("retry_groups", page.filters(), max_rows=MOST_CAUSES + 1)

    async def later() -> dict[str, Any]:
        groups, at = await page.counted(statement)
        return {"groups": groups[:MOST_CAUSES], "cut": groups[MOST_CAUSES:], "counted_at": at}

    return View("retries.html", "Retries", later=later, live=5)


async def cause(page: Page) -> View:
    """Show one cause. It is also the preview of Retry now."""
    filters = page.filters()
    groups, at = await page.counted(filtered("retry_groups", filters, max_rows=1))
    group = next(iter(groups), None)

    async def later() -> dict[str, Any]:
        listed = await page.listed("retry_list", filters, PAGE)
        dead = await page.rows(filtered("dlq_list", {**filters, "until": None}, max_rows=1))
        [last] = (await page.counted(queries.last_attempts(filters))).rows
        return {
            **listed,
            "warning": last_attempts(last),
            "has_killed": bool(dead),
            "sample": await samples.last_attempt(page, listed["rows"]),
            "payloads": await samples.payloads(page, listed["rows"]),
        }

    title = f"{group['error_type'] or 'No error'} in {group['handler']}" if group else "Retries"
    return View("retry.html", title, later=later, live=5, group=group, counted_at=at)


async def retry_now(page: Page) -> Response:
    """Bring the next attempts of a cause forward."""
    chosen, pace, reason = selection(page), page.parse("per_second", float), page.get("reason")

    batch = partial(bulk, "retry_now_batch", chosen, per_second=pace, reason=reason)
    done = await batches.run(page, batch(), lambda row: row["page"] and batch(after=row["page"]))
    message = "No task was brought forward: those that match may be due already."
    if retried := done.total("retried"):
        message = f"You have brought the next attempt of {plural(retried, 'task')} forward."
    if not done.is_finished:
        message += " There may be more than the console can do at once: use rdq-runner retry-now."
    url = page.url("/retries", chosen["fingerprint"], **{**page.query, "until": None})
    return page.done(message, url, warn=not done.is_finished)


ROUTES: Final[Routes] = {
    "GET /retries": causes,
    "GET /retries/{fingerprint}": cause,
    "POST /retries/{fingerprint}/now": retry_now,
}
