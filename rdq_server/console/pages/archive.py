"""Dead letters that are put aside, and come back."""

from functools import partial
from typing import Any, Final

from starlette.responses import Response

from rdq_runner.operations.statements import bulk, filtered
from rdq_server.console import batches
from rdq_server.console.page import Page, Routes, View
from rdq_server.console.selections import pinned, seen_at, selection
from rdq_server.console.text import decoded, plural


async def browse(page: Page) -> View:
    """List what is archived, by cause and one by one."""
    filters = page.filters()

    async def later() -> dict[str, Any]:
        groups, at = await page.counted(filtered("archived_groups", filters, max_rows=26))
        letters = await page.listed("archived_letters", filters)
        return {"groups": groups[:25], "cut": groups[25:], "counted_at": at, **letters}

    return View("archive.html", "Archive", later=later)


async def dry_run(page: Page) -> View:
    """Say what would be archived."""
    chosen = selection(page)

    async def later() -> dict[str, Any]:
        [plan] = await page.rows(bulk("dlq_archive", chosen, dry_run=True))
        return {"plan": plan, "groups": decoded(plan["groups"])}

    return View("archive_new.html", "Preview of an archive", later=later, chosen=chosen)


async def move(verb: str, to: str, page: Page) -> Response:
    """Archive or restore what a page has shown."""
    chosen, moved = await pinned(page, selection(page)), f"{verb}d"
    seen = {"seen_at": seen_at(page), "seen_count": page.parse("seen_count", int)}
    batch = bulk(f"dlq_{verb}", chosen, **seen, reason=page.get("reason"))
    done = await batches.run(
        page, batch, lambda row: batch if row[moved] and row["remaining"] else None
    )
    message = f"You have {moved} {plural(done.total(moved), 'dead letter')}."
    if remaining := done.rows[-1]["remaining"]:
        message += f" That leaves {remaining:,}: do it again for the rest."
    url = page.url(to, queue=chosen.get("queue"), fingerprint=chosen.get("fingerprint"))
    return page.done(message, url, warn=bool(remaining))


ROUTES: Final[Routes] = {
    "GET /archive": browse,
    "GET /archive/new": dry_run,
    "POST /archive/new": partial(move, "archive", "/archive"),
    "POST /archive/restore": partial(move, "restore", "/causes"),
}
