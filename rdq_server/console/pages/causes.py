"""What died, since when, and under which version."""

from datetime import datetime, timedelta
from typing import Any, Final

from starlette.responses import RedirectResponse, Response

from rdq_runner.database import statements
from rdq_runner.database.enumerations import OPEN_REDRIVE_STATES
from rdq_server.console.page import Page, Routes, View
from rdq_server.console.selections import overlapping
from rdq_server.console.verdicts import verdict
from rdq_server.database import Row
from rdq_server.problems import Problem

PAGE: Final = 25
DAY: Final = timedelta(days=1)
KEPT: Final = 90 * DAY


async def causes(page: Page) -> View:
    """List the causes, the largest first."""
    filters = page.filters()
    span, bucket = _span(page, filters.get("since"))

    async def later() -> dict[str, Any]:
        counted = await page.counted(
            statements.dead_letter_groups(filters, PAGE + 1, page.get("after"))
        )
        groups = counted.rows[:PAGE]
        shown = [group["fingerprint"] for group in groups] or None
        trends, notes, redrives = await page.read(
            statements.dead_letter_trends({**span, "fingerprints": shown}, bucket),
            statements.cause_notes(filters.get("queue"), shown),
            statements.redrives(list(OPEN_REDRIVE_STATES), 50),
        )
        return {
            "groups": groups,
            "total": round(groups[0]["count"] / groups[0]["share"]) if groups else 0,
            "counted_at": counted.at,
            "after": _after(counted.rows),
            "trends": {trend["name"]: trend for trend in trends},
            "notes": {note["fingerprint"]: note for note in reversed(notes)},
            "redrives": overlapping(redrives, filters),
        }

    return View("causes.html", "Causes", later=later, live=5, span=span, bucket=bucket)


async def cause(page: Page) -> View | Response:
    """Show one cause, also after its last dead letter has gone."""
    filters = page.filters()
    which = {"fingerprint": filters["fingerprint"], "queue": filters.get("queue")}
    ever = {**which, "since": page.moment(f"{KEPT.days}d")}
    newest, trend, by_queue = await page.read(
        statements.dead_letters(which, 1, None),
        statements.dead_letter_trends(ever, DAY),
        statements.dead_letter_trends(ever, DAY, "queue"),
    )
    if not newest and not trend:
        raise Problem(404, "no task of your queues has died of this cause")
    known = (newest or trend)[0]
    if (whole := known.get("fingerprint") or known["name"]) != which["fingerprint"]:
        return RedirectResponse(page.url("/causes", whole, **page.query), 303)
    queues = sorted({row["name"] for row in by_queue} | {row["queue"] for row in newest})
    span, bucket = _span(page, filters.get("since", trend[0]["first_dead_at"] if trend else None))

    async def later() -> dict[str, Any]:
        counted = await page.counted(statements.dead_letter_groups(filters, 1))
        ran = await page.counted(statements.code_versions(queues[0], known["handler"], None))
        letters, timeline, deaths, notes, runners, paused, redrives = await page.read(
            statements.dead_letters(filters, PAGE + 1, page.get("after")),
            statements.dead_letter_trends(span, bucket, "code_version", 6),
            statements.dead_letter_trends(ever, DAY, "code_version"),
            statements.cause_notes(queues[0], [whole]),
            statements.runners(),
            statements.paused_queues(),
            statements.redrives(list(OPEN_REDRIVE_STATES), 50),
        )
        alive = [r for r in runners if r["alive"] and set(r["queues"] or queues) & set(queues)]
        about = {**filters, "handler": known["handler"], "queue": None if queues[1:] else queues[0]}
        return {
            "group": next(iter(counted.rows), None),
            "counted_at": counted.at,
            "letters": letters[:PAGE],
            "after": _after(letters),
            "timeline": sorted(timeline, key=lambda line: line["first_dead_at"]),
            "verdict": verdict(deaths, ran.rows, alive, partial=len(queues) > 1),
            "note": next(iter(notes), {}),
            "runners": alive,
            "paused": [row["queue"] for row in paused],
            "redrives": overlapping(redrives, about),
        }

    values: dict[str, Any] = {"known": known, "queues": queues, "bucket": bucket}
    title = f"{known['error_type'] or 'No error'} in {known['handler']}"
    return View("cause.html", title, later=later, live=5, fingerprint=whole, **values)


async def note(page: Page) -> Response:
    """Write the note on a cause, unless somebody else has changed it since the form was shown."""
    queue, fingerprint = page.get("queue") or "", page.get("fingerprint") or ""
    for other in await page.rows(statements.cause_notes(queue, [fingerprint])):
        if other["noted_at"] != page.parse("noted_at", page.moment):
            hint = f"Yours was not saved. It said: {page.get('note') or 'nothing'}"
            raise Problem(409, f"meanwhile, {other['noted_by']} has changed this note", hint)
    texts = {name: page.form.get(name) for name in ("ticket_url", "note")}
    state = {name: page.get(name) for name in ("state", "resolved_in")}
    await page.do(statements.note_cause(queue, fingerprint, {**state, **texts}))
    return page.done("The note is saved.", page.url("/causes", fingerprint, queue=queue))


def _after(rows: list[Row]) -> str | None:
    return rows[PAGE - 1]["page"] if rows[PAGE:] else None


def _span(page: Page, since: datetime | None) -> tuple[dict[str, Any], timedelta]:
    """Return the filter and the bucket of a chart. It ends now, and covers at least a day."""
    now = page.moment("0m")
    length = min(max(now - (since or now), DAY), KEPT)
    hours = 1 if length <= 2 * DAY else 6 if length <= 12 * DAY else 24
    times = {"since": now - length, "until": None, "redrive_id": None}
    return {**page.filters(), **times}, timedelta(hours=hours)


ROUTES: Routes = {
    "GET /causes": causes,
    "GET /causes/{fingerprint}": cause,
    "POST /causes/{fingerprint}/note": note,
}
