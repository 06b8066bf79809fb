"""Keeps a form from ending or replacing a pause that its page did not show."""

from rdq_runner.database import statements
from rdq_server.console.page import Page
from rdq_server.console.text import clip, decoded, relative
from rdq_server.problems import Problem


async def check_seen(page: Page, action: str, lane: str | None = None, **which: object) -> None:
    """Raise a 409 if the audit has this action after the form's `seen_at`."""
    conditions = {**which, "action": action, "since": page.parse("seen_at", page.moment)}
    for row in await page.rows(statements.audit_log(conditions, 1000 if lane else 1)):
        if lane is None or decoded(row["filter"])["lane"] == lane:
            what = "has halted" if action == "halt_redrive" else f"was paused by {row['actor']}"
            why = f": “{clip(row['reason'])}”" if row["reason"] else ""
            detail = f"since you looked, it {what} {relative(row['at'], page.now)}{why}"
            raise Problem(409, detail, "Nothing was changed.")
