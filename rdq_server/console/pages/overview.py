"""The first page: the state of things in one look. It groups no dead letters."""

from typing import Any

from rdq_runner.database import statements
from rdq_runner.database.enumerations import OPEN_REDRIVE_STATES
from rdq_runner.database.statements import Statement
from rdq_server.console.page import Page, Routes, View
from rdq_server.database import Row
from rdq_server.problems import Problem


async def overview(page: Page) -> View:
    """Show what needs attention first."""

    async def later() -> dict[str, Any]:
        queues = (await page.counted(statements.recent_queue_stats())).rows
        by_queue, _ = await page.counted(statements.dead_letter_trends({}, None, "queue", 1000))
        causes, _ = await page.counted(statements.dead_letter_trends({}, max_rows=6))
        redrives, runners = await page.read(
            statements.redrives(list(OPEN_REDRIVE_STATES), 5),
            statements.runners(),
        )
        lanes = await _unless_slow(page, statements.lanes(None, False, 100))
        return {
            "queues": sorted(queues, key=lambda q: (not q["paused"], -q["dead"], q["queue"])),
            "trends": {trend["name"]: trend for trend in by_queue},
            "causes": causes,
            "redrives": redrives,
            "runners": [runner for runner in runners if runner["alive"]],
            "lanes": lanes and list(filter(_is_stopped, lanes))[:5],
            "findings": await _unless_slow(page, statements.doctor()),
        }

    return View("overview.html", "Overview", later=later, live=5)


def _is_stopped(lane: Row) -> bool:
    return lane["blocked_by"] in ("paused", "dead_head") or lane["breaker"] in ("OPEN", "PROBING")


async def _unless_slow(page: Page, statement: Statement) -> list[Row] | None:
    try:
        return (await page.counted(statement)).rows
    except Problem as problem:
        if problem.code != "57014":
            raise
        return None


ROUTES: Routes = {"GET /": overview}
