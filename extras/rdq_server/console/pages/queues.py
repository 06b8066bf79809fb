"""Queues and their lanes: what waits in them, their settings, and pauses."""

from datetime import timedelta
from functools import partial
from typing import Final

from starlette.responses import Response

from rdq_admin.operations import queries
from rdq_admin.operations.statements import call, filtered, query
from rdq_admin.operations.wording.policies import worded
from rdq_admin.operations.wording.waiting import UNKNOWN_LANE
from rdq_server.console import samples
from rdq_server.console.forms import blaming
from rdq_server.console.page import ROWS, Page, Routes, View, paged, unless_slow
from rdq_server.console.rendering import macros
from rdq_server.console.selections import seen_at
from rdq_server.console.text import clip, decoded, plural, setting
from rdq_server.core.database import Row
from rdq_server.http.problems import Problem

MOST_LANES: Final = 200
MOST_DEAD_LANES: Final = 25
_FIGURES: Final = {
    "PENDING": ("due", "scheduled"),
    "IN_FLIGHT": ("in_flight",),
    "DEAD": ("failed", "cancelled"),
}
MOST_TROUBLED: Final = 4
_SMALL: Final = 500
"""A queue that had at most so many tasks at its last count is quick to count again."""


async def queues(page: Page) -> View:
    """List the queues with their recent counts."""

    async def count() -> Row:
        rows = (await page.counted(queries.QUEUE_COUNTS)).rows
        runners, sources = await page.read(queries.RUNNERS, queries.sources())
        return {"rows": rows, "sources": sources, "unserved": unserved(rows, runners, sources)}

    return View("queues.html", "Queues", later=count, live=5)


async def queue(page: Page) -> View:
    """Show the settings of a queue, and a page of its tasks."""
    settings, status = await _queue(page), page.get("status") or "PENDING"
    name, is_live = settings["queue"], status in ("PENDING", "IN_FLIGHT")

    async def read() -> Row:
        worst = await unless_slow(page.counted(queries.lanes(name, False, MOST_TROUBLED)))
        lanes = worst.rows if worst else []
        tasks = queries.tasks(name, status, ROWS + 1, page.get("after"), with_limits=is_live)
        # The figures stand above the tasks, so they are read together, and never kept.
        counts, rows, runners = await page.read(
            queries.queue_overview(name), tasks, queries.RUNNERS
        )
        if counts and not page.get("after") and _is_outdated(counts[0], status, rows):
            fresh, rows = await page.read(queries.recount(name, _SMALL), tasks)
            counts = [counts[0] | row for row in fresh] or counts
        since = settings["paused_at"]
        await page.ask_about_errors(name)
        return {
            "counts": next(iter(counts), None),
            "is_unserved": name in unserved(counts, runners, sources),
            "troubled": [lane for lane in lanes if lane["state"] in queries.LANE_TROUBLES],
            "pauses": since and await page.rows(queries.pauses(name, since)),
            "snoozes": await samples.snoozes(page, rows),
            "payloads": await samples.payloads(page, rows),
            "total": await _total(page, name, status, paged(rows), counts),
            **paged(rows),
        }

    sources = await page.rows(queries.sources(name))
    source = next(iter(sources), None)
    policies = [
        worded(row | {"value": decoded(row["value"])}, setting)
        for row in await page.rows(query("handler_policies", queue=name))
    ]
    shown: Row = {"queue": settings, "status": status, "source": source, "policies": policies}
    return View("queue.html", name, later=read, live=5, **shown)


def unserved(counts: list[Row], runners: list[Row], sources: list[Row]) -> set[str]:
    """Name the queues of these rows of ``rdq.queue_overview`` that need a runner and have none.

    A worker need not register. So where no runner is known, recent work shows that there is one.
    """
    returning = {source["queue"] for source in sources if source["returns"]}
    alive, silent = set[str](), set[str]()
    for runner in runners:
        served = [row["queue"] for row in counts] if runner["queues"] is None else runner["queues"]
        (alive if runner["alive"] else silent).update(served)
    idle = {
        row["queue"]
        for row in counts
        if row["in_flight"] == row["expired"] and not row["succeeded_per_minute"]
    }
    return (idle | silent) - alive - returning


async def pause_queue(page: Page) -> Response:
    """Stop claims from a queue."""
    before = await _queue(page)
    name = before["queue"]
    await page.do(call("pause_queue", queue=name, reason=page.get("reason")))
    if before["paused_at"]:
        message = f"Queue {name} was paused already. Only its reason was changed."
        return page.done(message, page.url("/queues", name), warn=True)
    return page.done(f"Queue {name} was paused.", page.url("/queues", name))


async def resume_queue(page: Page) -> Response:
    """Let workers claim from a queue again."""
    name = (await _queue(page))["queue"]
    await page.do(
        call("resume_queue", queue=name, reason=page.get("reason"), seen_at=seen_at(page))
    )
    return page.done(f"Queue {name} was resumed.", page.url("/queues", name))


async def lanes(page: Page) -> View:
    """List the worst lanes, or show one. A lane's name can be any text, so it is in the query."""
    if page.get("lane"):
        name, lane = await _lane(page)
        row, [queue] = await _known(page, name, lane), await page.rows(queries.queue_settings(name))
        if row["state"] == "paused":
            pauses = await unless_slow(page.rows(queries.last_pause(name, lane)))
            row["pause"] = next(iter(pauses or ()), None)
        row |= {"queue": name, "lane": lane, "recovers": queue["recover"] is not None}
        waiting = await page.rows(queries.lane_tasks(name, lane, ROWS + 1, page.get("after")))
        snoozes = await samples.snoozes(page, waiting)
        await page.ask_about_errors(name)
        listed: Row = paged(waiting) | {"payloads": await samples.payloads(page, waiting)}
        return View("lane.html", lane, live=5, lane=row, snoozes=snoozes, **listed)
    if page.get("queue"):
        await _queue(page)  # an empty list for a misspelt queue would read as "nothing is blocked"

    async def worst() -> Row:
        statement = queries.lanes(page.get("queue"), bool(page.get("blocked")), MOST_LANES + 1)
        rows = (await page.counted(statement)).rows
        return {"rows": rows[:MOST_LANES], "cut": len(rows) > MOST_LANES}

    async def most_dead() -> Row:
        # This counts every dead letter, so it has a tab of its own.
        # One row may be that of the letters without a lane, and another tells that there are more.
        which, most = {"queue": page.get("queue")}, MOST_DEAD_LANES + 2
        totals = await page.counted(filtered("dlq_totals", which, group_by="lane", max_rows=most))
        rows = [row for row in totals.rows if row["name"]]
        return {"rows": rows[:MOST_DEAD_LANES], "cut": len(rows) > MOST_DEAD_LANES}

    return View("lanes.html", "Lanes", later=most_dead if page.get("dead") else worst, live=5)


async def pause_lane(page: Page) -> Response:
    """Stop claims from a lane, perhaps only for some minutes."""
    name, lane = await _lane(page)
    await _known(page, name, lane)
    until = page.parse("minutes", lambda text: page.now + timedelta(minutes=int(text)))
    how = {"reason": page.get("reason"), "until": until}
    with blaming("minutes", "until"):
        await page.do(call("pause_lane", queue=name, lane=lane, **how, seen_at=seen_at(page)))
    return page.done("The lane was paused.", page.url("/lanes", queue=name, lane=lane))


async def resume_lane(page: Page) -> Response:
    """End the pause of a lane, and close its breaker."""
    name, lane = await _lane(page)
    await page.do(
        call("resume_lane", queue=name, lane=lane, reason=page.get("reason"), seen_at=seen_at(page))
    )
    [row] = await page.rows(queries.lane(name, lane))
    shown = None if row["state"] == "unknown" else lane  # the pause was all that it had
    return page.done("The lane was resumed.", page.url("/lanes", queue=name, lane=shown))


def _is_outdated(counts: Row, status: str, first_rows: list[Row]) -> bool:
    """Tell whether the first page of tasks refutes a stored count, in a queue that is small."""
    if status not in _FIGURES or counts["due"] + counts["scheduled"] + counts["dead"] > _SMALL:
        return False
    return min(sum(counts[figure] for figure in _FIGURES[status]), ROWS + 1) != len(first_rows)


async def _total(page: Page, name: str, status: str, listed: Row, counts: list[Row]) -> str:
    """Say how many tasks have a status. Where the figures above the list tell, they are used."""
    if counts and status in _FIGURES and (listed["after"] or page.get("after")):
        return plural(sum(counts[0][figure] for figure in _FIGURES[status]), "task")
    count = await page.total(
        listed, partial(filtered, "count_tasks", {"queue": name}, status=status)
    )
    return str(macros(page).total(count, "task"))


async def _queue(page: Page) -> Row:
    name = page.get("queue") or ""
    for row in await page.rows(queries.queue_settings(name)):
        return row
    hint = "Perhaps the name is misspelt, or you may not see this queue."
    raise Problem(404, f'queue "{name}" does not exist', hint, code="RD001", field="queue")


async def _known(page: Page, queue: str, lane: str) -> Row:
    [row] = await page.rows(queries.lane(queue, lane))
    if row["state"] == "unknown":
        raise Problem(404, f'queue "{queue}" has no lane "{clip(lane, 60)}"', UNKNOWN_LANE)
    return row


async def _lane(page: Page) -> tuple[str, str]:
    if not (page.get("queue") and (lane := page.get("lane"))):
        raise Problem(400, "a lane belongs to a queue", "Give the names of both.", field="queue")
    return (await _queue(page))["queue"], lane


ROUTES: Final[Routes] = {
    "GET /queues": queues,
    "GET /queues/{queue}": queue,
    "POST /queues/{queue}/pause": pause_queue,
    "POST /queues/{queue}/resume": resume_queue,
    "GET /lanes": lanes,
    "POST /lanes/pause": pause_lane,
    "POST /lanes/resume": resume_lane,
}
