"""Ends the backoff of the failing tasks of a cause."""

from functools import partial
from typing import Final

from starlette.responses import Response

from rdq_runner.operations.statements import bulk
from rdq_server.console import batches
from rdq_server.console.page import Page, Routes
from rdq_server.console.selections import pinned, selection
from rdq_server.console.text import plural


async def retry_now(page: Page) -> Response:
    """Bring the next attempts of a cause forward, and lead on to its dead letters."""
    chosen, pace, reason = selection(page), page.parse("per_second", float), page.get("reason")
    if "cause" in chosen:  # the path only says which page has the button
        del chosen["fingerprint"]
    batch = partial(
        bulk, "retry_now_batch", await pinned(page, chosen), per_second=pace, reason=reason
    )
    done = await batches.run(page, batch(), lambda row: row["page"] and batch(after=row["page"]))
    message = "No task was brought forward: those that match may be due already."
    if retried := done.total("retried"):
        message = f"You have brought the next attempt of {plural(retried, 'task')} forward."
    if not done.is_finished:
        message += " There may be more than the console can do at once: use rdq-runner retry-now."
    if page.get("has_dead"):
        url = page.url("/redrives/new", **chosen)
    else:
        rest = {**page.query, "cause": None, "until": None}
        url = page.url("/retries", page.get("fingerprint"), **rest)
    return page.done(message, url, warn=not done.is_finished)


ROUTES: Final[Routes] = {"POST /retries/{fingerprint}/now": retry_now}
