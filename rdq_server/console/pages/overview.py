"""The first page: the state of things in one look. It reads only the newest dead letters."""

from typing import Any, Final

from rdq_runner.operations import queries
from rdq_runner.operations.statements import Statement, filtered, query
from rdq_server.console.page import Page, Routes, View, unless_slow
from rdq_server.core.database import Row

CAUSES: Final = 6


async def overview(page: Page) -> View:
    """Show what needs attention first."""

    async def later() -> dict[str, Any]:
        queues = (await page.counted(query("queue_overview"))).rows
        by_queue, _ = await page.counted(
            query("dead_letter_trends", group_by="queue", max_rows=1000)
        )
        causes, _ = await page.counted(query("dead_letter_trends", max_rows=2 * CAUSES))
        groups = await _contents(page, causes)
        redrives, runners, sources = await page.read(
            queries.open_redrives(5), queries.RUNNERS, queries.sources()
        )
        lanes = await _unless_slow(page, queries.lanes(None, False, 100))
        retries = filtered("retry_groups", {}, max_rows=CAUSES)
        may_retry = any(queue["retrying"] or queue["retrying_estimated"] for queue in queues)
        return {
            "queues": sorted(
                queues, key=lambda q: (not q["paused"], -q["dead"] - q["retrying"], q["queue"])
            ),
            "trends": {trend["name"]: trend for trend in by_queue},
            "causes": sorted(causes, key=lambda cause: cause["name"] not in (groups or ()))[
                :CAUSES
            ],
            "groups": groups,
            "retries": await _unless_slow(page, retries) if may_retry else [],
            "redrives": redrives,
            "sources": sources,
            "runners": [runner for runner in runners if runner["alive"]],
            "lanes": lanes and list(filter(_is_stopped, lanes))[:5],
            "findings": await _unless_slow(page, query("doctor")),
        }

    return View("overview.html", "Overview", later=later, live=5)


async def _contents(page: Page, causes: list[Row]) -> dict[str, Row] | None:
    """Return the messages and lanes of each cause that still has dead letters."""
    statement = query("dlq_recent", fingerprints=[cause["name"] for cause in causes])
    if (groups := await _unless_slow(page, statement) if causes else []) is None:
        return None
    return {g["fingerprint"]: {**g, "count": g["sampled"], "is_part": g["cut"]} for g in groups}


def _is_stopped(lane: Row) -> bool:
    return lane["blocked_by"] in ("paused", "dead_head") or lane["breaker"] in ("OPEN", "PROBING")


async def _unless_slow(page: Page, statement: Statement) -> list[Row] | None:
    counted = await unless_slow(page.counted(statement))
    return counted and counted.rows


ROUTES: Routes = {"GET /": overview}
