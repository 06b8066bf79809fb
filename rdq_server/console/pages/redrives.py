"""Bulk redrives: the dry run, the start, and watching and steering one."""

from functools import partial
from typing import Any, Final
from uuid import UUID, uuid4

from starlette.responses import Response

from rdq_runner.database.enumerations import OPEN_REDRIVE_STATES
from rdq_runner.operations import queries
from rdq_runner.operations.statements import NULL, as_seen, bulk, call, filtered, query
from rdq_runner.operations.wording.redrives import (
    fate,
    retries_canary,
    setback,
    still_dead,
    succeeded,
    takes_along,
    unsent,
)
from rdq_server.console import payloads, rendering
from rdq_server.console.differences import side_by_side
from rdq_server.console.page import Page, Routes, View, paged
from rdq_server.console.pages.edits import patch_of
from rdq_server.console.selections import looked_at, seen_at, selection
from rdq_server.console.text import decoded, plural
from rdq_server.core.errors import Error
from rdq_server.http.problems import Problem, explained

PAGE: Final = 25
CANARY: Final = 20
"""For a request that has neither the field ``canary`` nor ``slow_start``."""
_DONE: Final = {"pause": "paused", "cancel": "cancelled"}


async def redrives(page: Page) -> View:
    """List the redrives, and the latest purges."""
    states = list(OPEN_REDRIVE_STATES) if page.get("unfinished") else []
    runs, purges = await page.read(
        queries.redrives(states, PAGE + 1, page.parse("after", UUID)), queries.purges(10)
    )
    listed = paged(runs, "redrive_id", PAGE)
    return View("redrives.html", "Redrives", live=3, purges=purges, **listed)


async def dry_run(page: Page) -> View:
    """Say what a redrive would do. This page never updates, so its button means what it shows."""
    chosen, order = selection(page), _order(page)
    edit = await _patch_preview(page, chosen, order)

    async def later() -> dict[str, Any]:
        try:
            [plan], runs, paused = await page.read(
                bulk(
                    "dlq_redrive",
                    chosen,
                    **order,
                    patch=edit["patch"],
                    slow_start=True,
                    dry_run=True,
                ),
                queries.open_redrives(50),
                queries.PAUSED_QUEUES,
            )
        except Error as error:
            if error.code != "RD004":
                raise
            return {"refusal": error}
        groups = decoded(plan["groups"])
        shown = [group["fingerprint"] for group in groups[:8]]
        notes = (
            await page.rows(query("cause_notes", queue=chosen.get("queue"), fingerprints=shown))
            if shown
            else []
        )
        others = [run for run in runs if str(run["redrive_id"]) in " ".join(plan["warnings"])]
        paused = [row for row in paused if chosen.get("queue") in (None, row["queue"])]
        return {"plan": plan, "groups": groups, "notes": notes, "others": others, "paused": paused}

    pace = {"slow_start": True, **order, "patch": edit["patch"], "request_id": str(uuid4())}
    title = "Preview of a redrive"
    return View("redrive_new.html", title, later=later, chosen=chosen, pace=pace, edit=edit)


async def _patch_preview(
    page: Page, chosen: dict[str, Any], order: dict[str, Any]
) -> dict[str, Any]:
    """Check the form's patch against all the dead letters, and show what it does to the newest."""
    typed = page.form.get("patch", "")
    edit = {"typed": typed, "patch": None, "pairs": None, "problem": None}
    try:
        for row in (
            await page.rows(filtered("dlq_list", chosen, max_rows=1)) if typed.strip() else ()
        ):
            read = query("payload", task_id=row["task_id"], max_bytes=payloads.MOST_SHOWN_BYTES)
            [old] = await page.rows(read)
            content = b"" if old["truncated"] else bytes(old["payload"])
            change = await rendering.aside(partial(patch_of, content, typed))
            await page.rows(bulk("dlq_redrive", chosen | order | change.arguments, dry_run=True))
            return edit | change.arguments | {"pairs": side_by_side(change.old, change.new, 3)}
    except Error as error:
        return edit | {"problem": explained(error)}
    return edit


async def start(page: Page) -> View | Response:
    """Start a redrive. The same form starts only one, however often it is sent.

    With a patch whose difference has not been shown, it shows that instead.
    """
    patch = page.form.get("patch", "").strip()
    is_unseen = page.get("review") or patch != page.form.get("reviewed", "").strip()
    if is_unseen and "preview" not in page.query:
        return await dry_run(page)
    chosen, halt = selection(page), page.parse("halt_percent", float)
    canary, is_slow = page.parse("canary", int), page.get("slow_start") == "yes"
    pace = {
        "slow_start": is_slow or None,
        "canary": CANARY if canary is None and not is_slow else canary or None,
        "fail_fast": (page.get("fail_fast") == "yes" and canary != 0) or None,
        "per_second": page.parse("per_second", float),
        "halt_at": halt and halt / 100,
        "patch": patch.removeprefix("\ufeff") or None,
        "reason": page.get("reason"),
        "request_id": page.get("request_id"),
    }
    seen = {"seen_at": looked_at(page), "seen_count": page.parse("seen_count", int)}
    [run] = await page.do(bulk("dlq_redrive", chosen | pace | _order(page) | seen))
    url = page.url("/redrives", run["redrive_id"])
    [status] = await page.rows(query("redrive_status", redrive_id=run["redrive_id"]))
    if status["began_at"] < page.now:
        return page.done(
            "You have started this redrive already. No second redrive was started.", url
        )
    message = f"You have started a redrive of {plural(run['matched'], 'dead letter')}."
    return page.done(message, url)


async def redrive(page: Page) -> View:
    """Show how far a redrive is, what holds it up, and who has steered it."""
    which = {"redrive_id": page.id("redrive_id")}
    [run], audit, runners, queues = await page.read(
        queries.redrive_progress(**which),
        query("audit_log", **which, max_rows=20),
        queries.RUNNERS,
        queries.PAUSED_QUEUES,
    )
    chosen = decoded(run["filter"])
    targets = {run["to_queue"] or row["queue"] or chosen.get("queue") for row in audit} - {None}
    is_moving = run["state"] == "RUNNING" or run["undecided"] > 0
    return View(
        "redrive.html",
        f"Redrive of {plural(run['matched'], 'dead letter')}",
        live=1 if is_moving else 3,
        refresh=5 if is_moving and not page.get("still") else None,
        run=run,
        chosen=chosen,
        audit=audit,
        unsent=unsent(run),
        is_open=run["state"] in OPEN_REDRIVE_STATES,
        is_moving=is_moving,
        succeeded=succeeded(run),
        still_dead=still_dead(run),
        setback=setback(run, page.now),
        failures=[{**failure, "fate": fate(failure)} for failure in decoded(run["failures"])],
        retries_canary=retries_canary(run),
        takes_along=takes_along(run),
        paused=[queue for queue in queues if queue["queue"] in targets],
        has_runner=any(
            r["alive"] and (r["queues"] is None or targets & {*r["queues"]}) for r in runners
        ),
    )


async def steer(page: Page) -> Response:
    """Pause, resume, cancel or revert a redrive, or change its pace."""
    redrive_id, move, reason = page.id("redrive_id"), page.get("move"), page.get("reason")
    if move == "resume":
        await page.do(
            as_seen("resume_redrive", seen_at(page), redrive_id=redrive_id, reason=reason)
        )
        message = "You have resumed the redrive."
    elif move == "pace":
        pace = NULL if (typed := page.parse("per_second", float)) is None else typed
        await page.do(call("alter_redrive", redrive_id=redrive_id, per_second=pace, reason=reason))
        message = "You have changed the pace."
    elif move == "revert":
        [row] = await page.do(query("revert_redrive", redrive_id=redrive_id, reason=reason))
        skipped = ", ".join(f"{tasks} {why}" for why, tasks in decoded(row["skipped_why"]).items())
        message = f"You have reverted the edit of {plural(row['reverted'], 'task')}."
        message += f" Skipped: {skipped}." if skipped else ""
    elif move in _DONE:
        await page.do(call(f"{move}_redrive", redrive_id=redrive_id, reason=reason))
        message = f"You have {_DONE[move]} the redrive."
    else:
        raise Problem(404, "there is no such action")
    return page.done(message, page.url("/redrives", redrive_id))


def _order(page: Page) -> dict[str, Any]:
    return {"out_of_order": True} if page.get("out_of_order") == "yes" else {}


ROUTES: Routes = {
    "GET /redrives": redrives,
    "GET /redrives/new": dry_run,
    "POST /redrives/new": start,
    "GET /redrives/{redrive_id}": redrive,
    "POST /redrives/{redrive_id}/{move}": steer,
}
