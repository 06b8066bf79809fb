"""What the page on concepts shows as SQL can be pasted, and what it states as figures is so."""

import re

import pytest

from tests.conftest import Connection
from tests.support.commands import ROOT
from tests.support.documents import paste, statements

PAGE = "docs/concepts.md"


def test_the_queue_with_error_rules_can_be_created(database: str, db: Connection) -> None:
    paste(database, statements("docs/reference/tasks.md"))
    classes = "select rdq._classify(null, e, error_rules) from rdq.queue, unnest(%s::text[]) e"
    errors = ["bank.CardExpired", "ConnectionRefusedError", "ValueError"]
    assert db.execute(classes, [errors]).fetchall() == [
        ("PERMANENT",),
        ("TRANSIENT",),
        ("AMBIGUOUS",),
    ]


@pytest.mark.parametrize("page", [PAGE, "README.md"])
def test_the_delays_are_those_of_a_queue_without_settings(page: str, db: Connection) -> None:
    text = (ROOT / page).read_text(encoding="utf-8")
    [row] = re.findall(r"^\| delay \| (.*) \|$", text, re.MULTILINE)
    db.execute("select rdq.create_queue('q')")
    delays = """
        select q.delay = d.shown
        from unnest(%s::interval[]) with ordinality d (shown, failure)
        cross join lateral (
          select rdq._delay(
            d.failure::integer, q.backoff_base, q.backoff_factor, q.backoff_cap, q.ladder
          ) as delay
          from rdq.queue q
        ) q
        """
    shown = row.split(" | ")
    assert db.execute(delays, [shown]).fetchall() == [(True,)] * len(shown)
