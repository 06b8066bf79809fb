"""What died, since when, and under which version."""

from datetime import timedelta
from typing import Any, Final

from starlette.responses import RedirectResponse, Response

from rdq_runner.operations import queries
from rdq_runner.operations.statements import call, filtered, query
from rdq_server.console import charts, samples
from rdq_server.console.charts import DAY, KEPT
from rdq_server.console.page import Page, Routes, View, paged
from rdq_server.console.selections import overlapping
from rdq_server.console.verdicts import latest, verdict
from rdq_server.http.problems import Problem

PAGE: Final = 25


async def causes(page: Page) -> View:
    """List the causes, the largest first."""
    filters = page.filters()
    span = charts.span(page, filters.get("since"))

    async def later() -> dict[str, Any]:
        counted = await page.counted(
            filtered("dlq_groups", filters, max_rows=PAGE + 1, after=page.get("after"))
        )
        groups = counted.rows[:PAGE]
        shown = [group["fingerprint"] for group in groups] or None
        deaths = query("dead_letter_trends", **span.filters, fingerprints=shown, bucket=span.bucket)
        trends = await page.rows(deaths) if span.has_trends else []
        notes, redrives = await page.read(
            query("cause_notes", queue=filters.get("queue"), fingerprints=shown),
            queries.open_redrives(50),
        )
        return {
            "groups": groups,
            "total": round(groups[0]["count"] / groups[0]["share"]) if groups else 0,
            "counted_at": counted.at,
            "after": paged(counted.rows, size=PAGE)["after"],
            "trends": {trend["name"]: trend for trend in trends},
            "notes": {note["fingerprint"]: note for note in reversed(notes)},
            "redrives": overlapping(redrives, filters),
        }

    return View("causes.html", "Causes", later=later, live=5, span=span)


async def cause(page: Page) -> View | Response:
    """Show one cause, also after its last dead letter has gone."""
    filters = page.filters()
    which = {"fingerprint": filters["fingerprint"], "queue": filters.get("queue")}
    ever = {**which, "since": page.moment(f"{KEPT.days}d")}
    newest, trend, by_queue = await page.read(
        filtered("dlq_list", which, max_rows=1),
        query("dead_letter_trends", **ever, bucket=DAY),
        query("dead_letter_trends", **ever, bucket=DAY, group_by="queue"),
    )
    if not newest and not trend:
        raise Problem(404, "no task of your queues has died of this cause")
    known = (newest or trend)[0]
    if (whole := known.get("fingerprint") or known["name"]) != which["fingerprint"]:
        return RedirectResponse(page.url("/causes", whole, **page.query), 303)
    queues = sorted({row["name"] for row in by_queue} | {row["queue"] for row in newest})
    if "since" in filters:
        span = charts.span(page, filters["since"], shortest=timedelta(minutes=10))
    else:
        span = charts.span(page, trend[0]["first_dead_at"] if trend else None)

    async def later() -> dict[str, Any]:
        counted = await page.counted(filtered("dlq_groups", filters, max_rows=1))
        ran = await page.counted(query("code_versions", queue=queues[0], handler=known["handler"]))
        listed = await page.listed("dlq_list", filters, PAGE)
        letters = listed["rows"]
        deaths, notes, runners, paused, redrives, sources = await page.read(
            query("dead_letter_trends", **ever, bucket=DAY, group_by="code_version"),
            query("cause_notes", queue=queues[0], fingerprints=[whole]),
            queries.RUNNERS,
            queries.PAUSED_QUEUES,
            queries.open_redrives(50),
            queries.sources(),
        )
        lanes = None
        if newest and (last := latest(ran.rows)):
            evidence = filtered("fix_evidence", which, code_version=last["code_version"])
            lanes = (await page.counted(evidence)).rows
        # An intake that only collects works on no queue.
        working = [r for r in runners if r["alive"] and r["queues"] != []]
        alive = [r for r in working if set(r["queues"] or queues) & set(queues)]
        about = {**filters, "handler": known["handler"], "queue": None if queues[1:] else queues[0]}
        return {
            "group": next(iter(counted.rows), None),
            "counted_at": counted.at,
            "letters": letters,
            "is_archived": bool(await page.rows(filtered("archived_letters", filters, max_rows=1))),
            "after": listed["after"],
            "sample": await samples.last_attempt(page, letters),
            "payloads": await samples.payloads(page, letters),
            "timeline": await charts.by_version(page, span),
            "verdict": verdict(deaths, ran.rows, alive, partial=len(queues) > 1, lanes=lanes),
            "note": next(iter(notes), {}),
            "runners": alive,
            "sources": [source for source in sources if source["queue"] in queues],
            "paused": [row["queue"] for row in paused],
            "redrives": overlapping(redrives, about),
        }

    values: dict[str, Any] = {"known": known, "queues": queues, "span": span}
    title = f"{known['error_type'] or 'No error'} in {known['handler']}"
    return View("cause.html", title, later=later, live=5, fingerprint=whole, **values)


async def note(page: Page) -> Response:
    """Write the note on a cause, unless somebody else has changed it since the form was shown."""
    queue, fingerprint = page.get("queue") or "", page.get("fingerprint") or ""
    for other in await page.rows(query("cause_notes", queue=queue, fingerprints=[fingerprint])):
        if other["noted_at"] != page.parse("noted_at", page.moment):
            hint = f"Yours was not saved. It said: {page.get('note') or 'nothing'}"
            raise Problem(409, f"meanwhile, {other['noted_by']} has changed this note", hint)
    texts = {name: page.form.get(name) for name in ("ticket_url", "note")}
    # Browsers send each line break as CRLF.
    texts = {name: text and text.replace("\r\n", "\n") for name, text in texts.items()}
    state = {name: page.get(name) for name in ("state", "resolved_in")}
    await page.do(call("note_cause", queue=queue, fingerprint=fingerprint, **state, **texts))
    return page.done("The note is saved.", page.url("/causes", fingerprint, queue=queue))


ROUTES: Routes = {
    "GET /causes": causes,
    "GET /causes/{fingerprint}": cause,
    "POST /causes/{fingerprint}/note": note,
}
