"""What fails and what has died, since when, and under which version."""

from datetime import timedelta
from typing import Any, Final

from starlette.responses import RedirectResponse, Response

from rdq_admin.operations import queries
from rdq_admin.operations.recovery import failing_runners
from rdq_admin.operations.statements import call, filtered, query
from rdq_admin.operations.wording.answers import error_title
from rdq_server.console import charts, samples
from rdq_server.console.charts import DAY, KEPT
from rdq_server.console.page import Page, Routes, View, paged, unless_slow
from rdq_server.console.pages import recovery
from rdq_server.console.pages.runs import UNFINISHED
from rdq_server.console.selections import overlapping
from rdq_server.console.text import clip
from rdq_server.core.database import Row
from rdq_server.http.problems import Problem

PAGE: Final = 25
_GONE: Final = "No task has this cause now"
_NONE_FAILING: Final[Row] = {"retrying": None, "tasks": []}


async def causes(page: Page) -> View:
    """List the causes, the largest first."""
    filters = page.filters()
    span = charts.span(page, filters.get("since"))

    async def later() -> dict[str, Any]:
        counted = await page.counted(
            filtered("causes", filters, max_rows=PAGE + 1, after=page.get("after"))
        )
        await page.ask_about_errors(filters.get("queue"))
        return {
            "causes": await described(page, await advised(page, counted.rows[:PAGE]), span),
            "counted_at": counted.at,
            "after": paged(counted.rows, size=PAGE)["after"],
            "unfinished": overlapping(await page.rows(UNFINISHED), filters),
        }

    return View("causes.html", "Causes", later=later, live=5, span=span)


async def advised(page: Page, rows: list[Row]) -> list[Row]:
    """Add `advice` to rows of ``rdq.causes``."""
    rows = [{**row, "advice": []} for row in rows]
    for each in await recovery.advice(page, rows):
        rows[each["place"]]["advice"].append(each)
    return rows


async def described(page: Page, rows: list[Row], span: charts.Span) -> list[Row]:
    """Add the latest `note`, the `trend` and `recoveries` to rows of `advised`."""
    rows = [{**row, "note": None, "trend": None, "recoveries": []} for row in rows]
    for queue in sorted({row["queue"] for row in rows}):
        owners = {each: r for r in rows if r["queue"] == queue for each in r["fingerprints"]}
        which: Row = {"queue": queue, "fingerprints": list(owners), "max_rows": 10_000}
        in_queue = [row for row in rows if row["queue"] == queue]
        notes = await page.rows(query("cause_notes", **which))
        for row in in_queue:
            own = [note for note in notes if owners[note["fingerprint"]] is row]
            row["note"] = _latest_note(own, len(row["fingerprints"]))
        for each in await recovery.of_causes(page, queue, in_queue):
            owners[each["fingerprint"]]["recoveries"].append(each)
        deaths = filtered(
            "dead_letter_trends",
            span.filters | which,
            bucket=span.bucket,
            max_rows=which["max_rows"],
        )
        for trend in (await page.counted(deaths)).rows if span.has_trends else ():
            row = owners[trend["name"]]
            before = row["trend"]["counts"] if row["trend"] else [0] * len(trend["counts"])
            counts = [a + b for a, b in zip(before, trend["counts"], strict=True)]
            row["trend"] = {**trend, "counts": counts, "growing": row["growing"]}
    return rows


def _latest_note(notes: list[Row], parts: int) -> Row:
    """Return the first note on a cause's fingerprints, if any, with how many are `resolved`."""
    resolved = sum(note["state"] == "RESOLVED" for note in notes)
    return notes[0] | {"resolved": resolved, "parts": parts} if notes else {}


async def cause(page: Page) -> View | Response:
    """Show one cause, also after its last task has gone.

    With a queue, the name of a folded cause and each of its fingerprints lead to all of it.
    """
    filters = page.filters()
    name, queue = filters["fingerprint"], filters.get("queue")
    which, ever = {"queue": queue, "fingerprint": name}, page.moment(f"{KEPT.days}d")
    newest, trend = await page.read(
        filtered("dlq_list", which, max_rows=1),
        filtered("dead_letter_trends", {**which, "since": ever}, bucket=DAY),
    )
    if not (found := newest or trend or await _rows_of(page, which)):
        if not queue:
            raise Problem(404, "no task of your queues is failing of this cause, or has died of it")
        past = await recovery.outlook(page, filters)
        # A cause of which no task has died leaves no trace, so it may be over, or misspelt.
        status = 200 if past["by_lane"] or past["recoveries"] else 404
        return View("cause_over.html", _GONE, live=5, http_status=status, fingerprint=name, **past)
    known = found[0]
    if (full := known.get("fingerprint") or known.get("name") or name) != name:
        return RedirectResponse(page.url("/causes", full, **page.query), 303)

    async def later() -> dict[str, Any]:
        chosen, members = filters, {"fingerprint": name}
        whole = (
            (await page.counted(query("find_cause", queue=queue, name=name))).rows if queue else []
        )
        if is_folded := bool(whole and whole[0]["fingerprints"] != [name]):
            chosen = {**filters, "fingerprint": None, "cause": whole[0]["cause"]}
            members = {"fingerprint": None, "fingerprints": whole[0]["fingerprints"]}
        counted = await page.counted(filtered("causes", chosen | members))
        queues = {row["queue"] for row in (*counted.rows, *newest)}
        dead = await _dead(page, chosen | members, members, known, queues)
        await page.ask_about_errors(None if dead["queues"][1:] else dead["queues"][0])
        if folded := counted.rows[0] if is_folded and counted.rows else None:
            dead["group"] = dead["group"] and dead["group"] | {"count": folded["dead"]}
        failing = [row for row in counted.rows if row["failing"]]
        retries = await _failing(page, chosen | members) if failing else _NONE_FAILING
        first = min((row["first_failed_at"] for row in counted.rows), default=None)
        outlook = await recovery.outlook(page, chosen | members, first)
        # The body of an answer may change under one status, so the latest failure is the sample.
        probed = [row for row in outlook["advice"] if row["code"] in ("probing", "lasting")]
        return {
            **outlook,
            **dead,
            **retries,
            "rows": counted.rows,
            "failing": failing,
            "folded": folded,
            "chosen": chosen,
            "in_common": await _in_common(page, chosen | members, dead["queues"]),
            "lacks_recover": await recovery.is_off(page, dead["queues"][0]),
            "to_blame": await _to_blame(page, members, dead["queues"]),
            "counted_at": min(counted.at, dead["counted_at"]),
            "sample": await samples.last_attempt(
                page, probed or dead["letters"] or retries["tasks"]
            ),
            "payloads": await samples.payloads(page, dead["letters"] + retries["tasks"]),
        }

    title = f"{error_title(known['error_type'], known.get('message'))} in {known['handler']}"
    return View("cause.html", title, later=later, live=5, fingerprint=name, known=known)


async def _rows_of(page: Page, which: Row) -> list[Row]:
    """Return the rows of ``rdq.causes`` that have a fingerprint, or else the one of that name."""
    rows = (await page.counted(filtered("causes", which))).rows
    if rows or not which["queue"]:
        return rows
    named = {"queue": which["queue"], "cause": which["fingerprint"]}
    return (await page.counted(filtered("causes", named))).rows


async def _in_common(page: Page, filters: Row, queues: list[str]) -> list[Row]:
    """Return what the tasks share, each row with the `where` that narrows the page to it."""
    if queues[1:] or not page.may("inspector", queues[0]):
        return []
    found = await unless_slow(page.counted(filtered("dlq_in_common", filters)))
    before = f"{filters['where']} and " if "where" in filters else ""
    rows = found.rows if found else []
    return [{**row, "where": f"{before}{row['field']}={row['value']}"} for row in rows]


async def _to_blame(page: Page, members: Row, queues: list[str]) -> list[Row]:
    """Return the runners that fail with this cause where others succeed."""
    found = await unless_slow(page.counted(failing_runners(queues)))
    fingerprints = set(members.get("fingerprints") or [members["fingerprint"]])
    rows = found.rows if found else []
    return [r for r in rows if fingerprints & set(r["fingerprints"])]


async def _failing(page: Page, filters: Row) -> Row:
    """Describe the tasks of a cause that wait for a retry."""
    groups, *_ = await page.counted(filtered("retry_groups", filters, max_rows=1))
    tasks, *_ = await page.counted(filtered("retry_list", filters, max_rows=PAGE))
    return {"retrying": next(iter(groups), None), "tasks": tasks}


async def _dead(page: Page, filters: Row, members: Row, known: Row, seen_in: set[str]) -> Row:
    """Describe the dead letters and the past of a cause, whose fingerprints `members` selects."""
    which = {**members, "queue": filters.get("queue")}
    ever = {**which, "since": page.moment(f"{KEPT.days}d")}
    by_queue, deaths, runners, paused, unfinished, sources = await page.read(
        filtered("dead_letter_trends", ever, bucket=DAY, group_by="queue"),
        filtered("dead_letter_trends", ever, bucket=DAY, group_by="code_version"),
        queries.RUNNERS,
        queries.PAUSED_QUEUES,
        UNFINISHED,
        queries.sources(),
    )
    queues = sorted(seen_in | {row["name"] for row in by_queue}) or [known["queue"]]
    if "since" in filters:
        span = charts.span(page, filters["since"], shortest=timedelta(minutes=10))
    else:
        span = charts.span(page, min((row["first_dead_at"] for row in deaths), default=None))
    span = span._replace(filters=span.filters | members)
    counted = await page.counted(filtered("dlq_groups", filters, max_rows=1))
    # This reads thousands of tasks, and serves only to compare with the versions of the deaths.
    versions = query("code_versions", queue=queues[0], handler=known["handler"])
    ran = (await page.counted(versions)).rows if any(row["name"] for row in deaths) else []
    listed = await page.listed("dlq_list", filters, PAGE)
    fingerprints = members.get("fingerprints") or [members["fingerprint"]]
    notes = await page.rows(query("cause_notes", queue=queues[0], fingerprints=fingerprints))
    # An intake that only collects works on no queue.
    working = [r for r in runners if r["alive"] and r["queues"] != []]
    alive = [r for r in working if set(r["queues"] or queues) & set(queues)]
    about = {**filters, "handler": known["handler"], "queue": None if queues[1:] else queues[0]}
    return {
        "queues": queues,
        "span": span,
        "group": next(iter(counted.rows), None),
        "counted_at": counted.at,
        "letters": listed["rows"],
        "has_died": bool(deaths or counted.rows) or "task_id" in known,
        "is_archived": bool(await page.rows(filtered("archived_letters", filters, max_rows=1))),
        "after": listed["after"],
        "timeline": await charts.by_version(page, span),
        "deaths": deaths,
        "ran": ran,
        "note": _latest_note(notes, len(fingerprints)),
        "runners": alive,
        "sources": [source for source in sources if source["queue"] in queues],
        "paused": [row["queue"] for row in paused],
        "unfinished": overlapping(unfinished, about),
    }


async def note(page: Page) -> Response:
    """Write the note on a cause, unless somebody else has changed it since the form was shown."""
    queue, fingerprint = page.get("queue") or "", page.get("fingerprint") or ""
    for other in await page.rows(query("cause_notes", queue=queue, fingerprints=[fingerprint])):
        if other["noted_at"] != page.parse("noted_at", page.moment):
            detail = f"meanwhile, {other['noted_by']} has changed this note"
            hint = (
                f"Yours was not saved, and would replace this: {clip(other['note']) or 'no text'}"
            )
            raise Problem(409, detail, hint, field="note")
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
