"""Each story of the guide to lanes can be pasted into psql, and goes as the page tells."""

import re

from tests.conftest import Connection
from tests.support.commands import ROOT
from tests.support.documents import blocks, paste

PAGE = "docs/guides/lanes.md"


def follow(section: str, database: str, then: str = "") -> list[str]:
    """Return the rows that the SQL of a section prints."""
    script = "\n".join(blocks(PAGE, "sql", section))
    return paste(database, f"\\a\n\\t\n{script}{then}").splitlines()


def test_the_three_stories_have_all_the_sql_of_the_page() -> None:
    stories = ("When one tenant floods", "When a dependency is down", "Strict order")
    assert [sql for story in stories for sql in blocks(PAGE, "sql", story)] == blocks(PAGE, "sql")


def test_a_handler_gets_its_lane_and_a_breaker_with_the_stated_defaults(
    database: str, db: Connection
) -> None:
    assert "charge|ready|1|" in follow("When a dependency is down", database)
    text = (ROOT / "docs/reference/lanes.md").read_text(encoding="utf-8")
    stated = re.findall(r"`(share|sample|cooldown|cap|probes)` \((.*?)\)", text)
    assert len(stated) == 5
    for key, default in stated:
        is_so = "select (breaker ->> %s)::interval = %s::interval from rdq.queue"
        assert db.execute(is_so, [key, default]).fetchall() == [(True,)], key


def test_removing_the_rate_keeps_the_other_settings_of_the_lane(database: str) -> None:
    *story, remove = "\n".join(blocks(PAGE, "sql", "When a dependency is down")).splitlines()
    limit = """select rdq.set_lane('payments', 'charge', '{"max_running": 3}');"""
    show = "select max_running, per_second from rdq.lanes;"
    rows = paste(database, "\n".join(["\\a", "\\t", *story, limit, remove, show]))
    assert rows.splitlines()[-1] == "3|"


def test_a_claim_serves_the_flooding_tenant_and_the_other(database: str) -> None:
    assert {"acme", "globex"} <= {*follow("When one tenant floods", database)}


def test_the_booking_waits_for_the_dead_head(database: str) -> None:
    redrive = "select status from rdq.redrive(:'head', out_of_order => true);"
    rows = follow("Strict order", database, then=redrive)
    dead = rows.index("DEAD")
    assert rows[dead + 1].startswith("dead_head|")
    assert (rows[dead + 2], rows[-1]) == ("1", "PENDING")
