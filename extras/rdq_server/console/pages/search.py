"""Finds what somebody has pasted, and says how far it has looked."""

import time
from typing import Final, NoReturn

from starlette.responses import RedirectResponse, Response

from rdq_admin.operations.parsing import ids
from rdq_admin.operations.statements import call, query
from rdq_admin.operations.wording.hits import leaves_only_look_alikes
from rdq_server.console.page import Again, Page, Routes, View
from rdq_server.console.text import decoded
from rdq_server.core.database import Row
from rdq_server.core.errors import Error
from rdq_server.http.problems import explained

PATIENCE_SECONDS: Final = 3
"""For so long, a search of all tasks goes on by itself while it finds nothing."""
_PATHS: Final = {"task": "/tasks", "redrive": "/runs", "run": "/runs", "cause": "/causes"}
_COUNTS: Final = ("tasks_read", "payloads_read")


async def search(page: Page) -> View | Response:
    """Go to what an id or a fingerprint names, or list what contains the term."""
    term = (page.get("term") or "").strip()
    digits = ids.digits(term)
    # A short number is more likely that of an order than a part of a key.
    is_number = len(term) < 16 and term.replace("-", "").isdecimal()
    if len(digits) >= 4 and not is_number and not page.get("after"):
        # A search for one hit ends as soon as an index has found it.
        for max_rows in (1, None) if len(digits) in (16, 32) else (None,):
            results = await _results(page, term, max_rows, patience=0)
            if not (hits := results["hits"]):
                break
            is_one = len({hit["url"] for hit in hits}) == 1
            if is_one and hits[0]["found_in"] in ("id", "fingerprint"):
                return RedirectResponse(hits[0]["url"], 303)
        if hits or not (results["reach"] and results["reach"]["page"]):
            return View("search.html", "Search", **results)
    return View("search.html", "Search", later=lambda: _results(page, term))


async def search_unlogged(_: Page) -> NoReturn:
    """Search without the term in the address: whoever asks, it may name a person to be erased."""
    raise Again


async def retention(page: Page, queue: str | None = None) -> str | None:
    """Say how long tasks are kept, which may be why a search has found none."""
    [row] = await page.rows(call("retention_summary", queue=queue))
    summary: str | None = row["retention_summary"]
    return summary


async def _results(
    page: Page, term: str, max_rows: int | None = None, patience: float = PATIENCE_SECONDS
) -> Row:
    nothing: Row = {"term": term, "hits": [], "reach": None, "problem": None, "retention": None}
    if not term:
        await page.ask_about_errors(None)
        return nothing
    queue, status = page.get("queue"), page.get("status") or "ALL"
    asked = {"term": term, "queue": queue, "status": status, "max_rows": max_rows}
    deadline = time.monotonic() + (patience if status == "ALL" else 0)
    reach: Row = {"page": page.get("after"), **dict.fromkeys(_COUNTS, 0)}
    try:
        while True:
            [row] = await page.rows(query("search", **asked, after=reach["page"]))
            reach = row | {name: reach[name] + row[name] for name in _COUNTS}
            if (hits := decoded(row["hits"])) or not row["page"] or time.monotonic() >= deadline:
                break
    except Error as error:
        if error.field:
            raise
        return {**nothing, "problem": explained(error)}
    reach["has_read_all"] = leaves_only_look_alikes(reach["page"])
    await page.ask_about_errors(queue)
    for hit in hits:
        hit["url"] = page.url(_PATHS[hit["kind"]], hit["id"])
    kept = None if hits or reach["page"] else await retention(page, queue)
    return {**nothing, "hits": hits, "reach": reach, "retention": kept}


ROUTES: Final[Routes] = {"GET /search": search, "POST /search": search_unlogged}
