"""How a cause stands in each lane, what recovery does about it, and how to resume that."""

from collections import defaultdict
from datetime import datetime
from typing import Final

from starlette.responses import Response

from rdq_admin.operations import queries, recovery
from rdq_admin.operations.statements import Statement, select
from rdq_server.console.page import Page, Routes, unless_slow
from rdq_server.core.database import Row

MOST_JUDGED: Final = 100
MOST_LISTED: Final = 1000


async def outlook(page: Page, filters: Row, since: datetime | None = None) -> Row:
    """Return the values of standing.html.

    :param since: when the oldest task that is left has failed. What ended before is another outage.
    """
    which = {name: filters.get(name) for name in recovery.FILTERS}
    standing = await _counted(page, recovery.standing(which, MOST_JUDGED))
    listed = await unless_slow(page.counted(recovery.listed(which, MOST_LISTED)))
    recoveries = listed.rows if listed else []
    is_open = {(row["queue"], row["lane"]) for row in recoveries if row["began_at"]}
    week = page.moment("7d")
    ended = await _counted(page, _ended(which, max(since or week, week)))
    ended = [row for row in ended if (row["queue"], row["lane"]) not in is_open]
    lanes: dict[object, Row] = defaultdict(lambda: {"standing": [], "recoveries": [], "ended": []})
    for name, rows in (("standing", standing), ("recoveries", recoveries), ("ended", ended)):
        for row in rows:
            # These rows only say that nothing is left, and are about no lane.
            if row.get("lanes") != 0 and row.get("began_at", True):
                lane = lanes[row["queue"], row["lane"]]
                lane |= {"queue": row["queue"], "lane": row["lane"], name: [*lane[name], row]}
    prints = which["fingerprints"] or [which["fingerprint"]]
    queues = sorted({row["queue"] for row in (*standing, *recoveries)})
    return {
        "advice": await advice(page, [{"queue": name, "fingerprints": prints} for name in queues]),
        "standing": standing,
        "recoveries": recoveries,
        "recoveries_at": listed and listed.at,
        "is_cut": len(recoveries) == MOST_LISTED or any(row["is_cut"] for row in ended),
        "ended": ended,
        "returning": await _returning(page) if recoveries or ended else set(),
        "by_lane": [*lanes.values()],
        "only_lane": await _only_lane(page, standing),
    }


async def advice(page: Page, causes: list[Row]) -> list[Row]:
    """Return the advice for rows of ``rdq.causes``."""
    if not causes:
        return []
    return await _counted(page, recovery.advice(causes, page.get("lane")))


async def is_off(page: Page, queue: str) -> bool:
    """Tell whether a queue lacks the setting ``recover``."""
    return any(row["recover"] is None for row in await page.rows(queries.queue_settings(queue)))


async def of_causes(page: Page, queue: str, causes: list[Row]) -> list[Row]:
    """Return recoveries of rows of ``rdq.causes``: at least one for each cause that has any."""

    async def read(some: list[Row], most: int) -> list[Row]:
        fingerprints = [each for cause in some for each in cause["fingerprints"]]
        which = {"queue": queue, "fingerprints": fingerprints, "lane": page.get("lane")}
        found = await _counted(page, recovery.listed(which, most))
        is_presumed = bool(found) and queue in await _returning(page)
        return [{**row, "is_presumed": is_presumed} for row in found]

    rows = await read(causes, MOST_LISTED)
    if len(rows) < MOST_LISTED:
        return rows
    found = {row["fingerprint"] for row in rows}
    crowded_out = [cause for cause in causes if found.isdisjoint(cause["fingerprints"])]
    return rows + [row for cause in crowded_out for row in await read([cause], 10)]


async def resume(page: Page) -> Response:
    """Let a stopped recovery go on."""
    queue, cause = page.get("queue") or "", page.get("fingerprint") or ""
    page.require("operator", queue)
    await page.do(recovery.resume(queue, cause, page.get("reason")))
    return page.done("The recovery goes on.", page.url("/causes", cause, queue=queue))


async def _counted(page: Page, statement: Statement) -> list[Row]:
    counted = await unless_slow(page.counted(statement))
    return counted.rows if counted else []


async def _returning(page: Page) -> set[str]:
    """Name the queues whose successes are only presumed."""
    return {row["queue"] for row in await page.rows(queries.sources()) if row["returns"]}


async def _only_lane(page: Page, standing: list[Row]) -> Row | None:
    """Return the status of the lane that has all tasks of the cause, if one has."""
    match [row for row in standing if row["dead_letters"] or row["retrying"]]:
        case [{"queue": queue, "lane": str(lane)}]:
            [status] = await page.rows(queries.lane(queue, lane))
            return {**status, "queue": queue, "lane": lane}
    return None


def _ended(which: Row, since: datetime) -> Statement:
    """Return the last recovery of a cause that has ended in each lane. Only the audit keeps it."""
    sifted = {"queue": which["queue"], "action": "finish_recovery", "since": since}
    is_cut = "*, count(*) over () = %(max_rows)s as is_cut from "
    rows = select(is_cut, "audit_log", {**sifted, "max_rows": MOST_LISTED})
    text = (
        "select distinct on (queue, lane, fingerprint) queue, lane, at, delivered, given_up, is_cut"
        f" from ({rows.text}) a, jsonb_to_record(filter || after)"
        " as r (fingerprint text, lane text, delivered bigint, given_up bigint)"
        " where fingerprint = any (%(prints)s)"
        " and (lane = %(lane)s::text or %(lane)s::text is null)"
        " order by queue, lane, fingerprint, at desc"
    )
    prints = which["fingerprints"] or [which["fingerprint"]]
    return Statement(text, {**rows.arguments, "prints": prints, "lane": which["lane"]})


ROUTES: Final[Routes] = {
    "POST /causes/{fingerprint}/resume-recovery": resume,
}
