"""Erases a person's data. The term travels only in forms, because addresses are logged."""

import time
from typing import Final
from uuid import UUID

from rdq_admin.operations.statements import Statement, query
from rdq_admin.operations.wording.erasures import doubts_first, rarest_first
from rdq_server.console.page import Page, Routes, View, unless_slow
from rdq_server.console.pages.search import retention
from rdq_server.console.text import decoded
from rdq_server.core.database import Row
from rdq_server.core.errors import Error
from rdq_server.http.problems import Problem, explained

MOST_TASKS: Final = 1000
"""The page lists every task that it would erase."""
# The search has this many times the timeout, which leaves half of a proxy's minute to the dry run.
SEARCH_TIMEOUTS: Final = 6


async def preview(page: Page) -> View:
    """Search everything for the term, and show what an erasure would do."""
    term = _term(page)

    async def plan() -> Row:
        try:
            return await unless_slow(_plan(page, term)) or {"problem": _too_much()}
        except Error as error:
            return {"problem": explained(error)}

    return View("erase.html", "Erase a person's data", later=plan, term=term)


async def erase(page: Page) -> View:
    """Erase the tasks that the preview has shown. A redirect could not say what is kept."""
    term = _term(page)
    try:
        task_ids = page.parse("task_ids", lambda listed: [*map(UUID, listed.split())]) or []
        if "preview" not in page.query:
            _check_typed(page, len(task_ids))
        left_out = set(page.form.getlist("keep"))
        if left_out - {str(task_id) for task_id in task_ids}:
            raise Problem(400, "a task to keep is not in the preview", "Nothing was erased.")
        task_ids = [task_id for task_id in task_ids if str(task_id) not in left_out]
        rows = await unless_slow(page.do(_erasure(task_ids, term, reason=page.get("reason"))))
        if not rows:
            raise _too_much()
    except Error as error:
        problem = explained(error)
        title = "Erase a person's data"
        return View("erase.html", title, http_status=problem.status, term=term, problem=problem)
    title = "The erasure may be incomplete" if decoded(rows[0]["kept"]) else "The erasure is done"
    return View("erased.html", title, outcome=rows[0])


def _term(page: Page) -> str:
    page.require("admin")
    if not (term := page.form.get("term", "").strip()):
        raise Problem(400, "the form has no term", "Begin on the page of the search.")
    return term


async def _plan(page: Page, term: str) -> Row:
    deadline = time.monotonic() + SEARCH_TIMEOUTS * page.service.settings.statement_timeout
    doomed: list[Row] = []
    others: list[Row] = []
    after = None
    while True:
        read = query("search", term=term, status="ALL", max_rows=MOST_TASKS, after=after)
        [reach] = await page.rows(read)
        for hit in decoded(reach["hits"]):
            # An event is erased with the task that it is about, or else masked.
            if hit["kind"] == "task" and hit["found_in"] != "event":
                is_doomed = hit["carries"] and page.may("admin", hit["queue"])
                (doomed if is_doomed else others).append(hit)
        if len(doomed) > MOST_TASKS:
            raise _too_much(f"more than {MOST_TASKS:,} tasks carry the term")
        if not (after := reach["page"]):
            break
        if time.monotonic() > deadline:
            raise _too_much()
    task_ids = [UUID(hit["id"]) for hit in doomed]
    [outcome] = await page.rehearse(_erasure(task_ids, term, dry_run=True))
    return {
        "doomed": rarest_first(doomed),
        "others": doubts_first(others, decoded(outcome["kept"])),
        "outcome": outcome,
        "statement": _erasure(task_ids, term),
        "retention": None if doomed else await retention(page),
    }


def _erasure(task_ids: list[UUID], term: str, **how: object) -> Statement:
    return query("erase_many", task_ids=task_ids, terms=[term], **how)


def _check_typed(page: Page, count: int) -> None:
    number = page.parse("number", lambda typed: int(typed.replace(",", ""))) or 0
    if number != count or not page.form.get("reason", "").strip():
        detail = "an erasure needs a reason, and the number that its preview has shown"
        raise Problem(400, detail, "Nothing was erased.")


def _too_much(why: str = "reading every task takes longer than the console may") -> Problem:
    hint = "Use the command rdq-runner erase, which searches to the end, asks, and erases."
    return Problem(503, f"nothing was erased, because {why}", hint)


ROUTES: Final[Routes] = {"POST /erase": preview, "POST /erase/confirm": erase}
