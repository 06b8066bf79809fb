"""A shop whose partners fail in different ways: who is hit, retry now, and the archive."""

import re
from typing import Any

import pytest
from psycopg.types.json import Jsonb

from tests.support.browsers import visitor, words
from tests.support.incidents import link, send
from tests.support.servers import Api

FAILURES = (
    ("globex", 3, "StatusError", "Client error '410 Gone'", "PERMANENT"),
    ("hooli", 2, "StatusError", "Client error '422 Unprocessable Entity'", "PERMANENT"),
    ("initech", 4, "ConnectError", "Connection refused", "TRANSIENT"),
    ("acme", 1, "ReadTimeout", "timed out", "AMBIGUOUS"),
)


class Shop:
    """A queue with these failures, and an operator who sees nothing else."""

    def __init__(self, console: Api) -> None:
        self.site, self.queue = console.site, console.site.queue()
        for lane, count, kind, message, error_class in FAILURES:
            self.value(
                "select rdq.submit(%s, 'notify', 'x', lane => %s) from generate_series(1, %s)",
                *(lane, count),
            )
            self.value(
                "select rdq.report(array[task_id], array[claim_token], array[error])"
                " from rdq.claim(array[%s], 'test', 10), (select %s) given (error)",
                Jsonb({"type": kind, "message": message, "class": error_class, "retry_after": 600}),
            )
        self.ada = visitor(console, "operator", queues=[self.queue])

    def value(self, query: str, *arguments: object) -> Any:
        """Return the first value of a query whose first argument is the queue."""
        return self.site.value(query, self.queue, *arguments)

    def lanes(self, condition: str) -> list[str]:
        """Return the lane of each task that meets a condition."""
        query = f"select array(select lane from rdq.tasks where queue = %s and {condition})"
        return sorted(self.value(query))


@pytest.fixture
def shop(console: Api) -> Shop:
    return Shop(console)


def test_the_overview_shows_each_cause_with_its_message_and_its_partner(shop: Shop) -> None:
    shown = words(shop.ada.get("/"))
    for lane, count, _, message, _ in FAILURES:
        assert f"{message} Queue {shop.queue} Lanes: {lane} {count}" in shown
    assert re.search("Scheduled 0 .* Retrying 5 .* Dead letters 5", shown)


def test_the_lanes_that_have_only_dead_letters_lead_to_their_causes(shop: Shop) -> None:
    lane = shop.ada.get(link(shop.ada.get("/lanes"), "<strong>hooli"))
    shown = words(shop.ada.get(link(lane, "See why")))
    assert "422 Unprocessable" in shown
    assert "410 Gone" not in shown


def test_dead_letters_are_counted_by_lane_only_in_their_own_tab(shop: Shop) -> None:
    lanes = shop.ada.get("/lanes")
    assert "dlq_totals" not in lanes.text
    most_dead = shop.ada.get(link(lanes, "Most dead letters"))
    assert "dlq_totals" in most_dead.text
    causes = link(most_dead, "<strong>hooli")
    assert f"queue={shop.queue}" in causes
    assert "422 Unprocessable" in words(shop.ada.get(causes))
    assert "Others have dead letters too" not in most_dead.text

    shop.site.value(
        "select count(rdq.submit(%s, 'h', 'x', lane => 'l' || n, error => %s))"
        " from generate_series(1, 30) n",
        shop.queue,
        Jsonb({"class": "PERMANENT"}),
    )
    assert "These are the 25 lanes with the most" in shop.ada.get("/lanes?dead=yes").text


@pytest.mark.parametrize("action", ["archive", "purge", "redrive"])
def test_a_confirmation_shows_what_a_lane_or_a_message_selects(shop: Shop, action: str) -> None:
    for chosen in ("lane=globex", "message=410"):
        shown = words(shop.ada.get(f"/runs/{action}/new?queue={shop.queue}&{chosen}"))
        assert "3 dead letters?" in shown
        assert "3 Client error '410 Gone' Lanes: globex 3" in shown
        assert "hooli" not in shown


def test_retry_now_takes_only_the_cause_that_was_shown(shop: Shop) -> None:
    cause = shop.ada.get(link(shop.ada.get("/causes"), "<strong>ConnectError"))
    preview = shop.ada.get(link(cause, "Preview retry of 4 failing"))
    assert "Slow start Yes" in words(send(shop.ada, preview, "Start the redrive of 4"))
    assert shop.lanes("next_attempt_at <= now()") == ["initech"] * 4


def test_a_task_shows_the_limit_that_applies_and_can_be_retried_now(shop: Shop) -> None:
    task = shop.value("select task_id from rdq.tasks where queue = %s and lane = 'acme'")
    shown = shop.ada.get(f"/tasks/{task}")
    assert "1 of 5 The limit for ambiguous attempts; otherwise 8" in words(shown)
    assert "Retry now…" not in words(send(shop.ada, shown, "Retry this task now"))
    assert shop.lanes("next_attempt_at <= now()") == ["acme"]


def test_an_archived_cause_leaves_the_lists_and_comes_back_whole(shop: Shop) -> None:
    purge = shop.ada.get(f"/runs/purge/new?queue={shop.queue}&lane=globex")
    archive = send(shop.ada, shop.ada.get(link(purge, "archive them instead")), "Archive 3")
    assert "Every task is archived." in words(archive)
    assert "410 Gone" not in words(shop.ada.get("/causes")) + words(shop.ada.get("/"))
    archive = shop.ada.get(link(archive, "See the archive"))
    run = send(shop.ada, shop.ada.get(link(archive, "Restore 3")), "Restore 3")
    restored = words(shop.ada.get(link(run, "See what is left")))
    assert f"Client error '410 Gone' Queue {shop.queue} Lanes: globex 3" in restored


def test_the_page_of_a_cause_shows_nothing_of_the_one_that_was_opened_before(shop):
    causes = """select array_agg(fingerprint order by count)
        from rdq.dlq_groups(jsonb_build_object('queue', %s::text))"""
    hooli, globex = [
        words(shop.ada.get(f"/causes/{cause}", params={"queue": shop.queue}))
        for cause in shop.value(causes)
    ]
    assert ("Preview redrive of 2" in hooli, "globex" in hooli) == (True, False)
    assert ("Preview redrive of 3" in globex, "hooli" in globex) == (True, False)


def test_a_preview_counts_the_tasks_without_a_lane(shop: Shop) -> None:
    error = Jsonb({"type": "E", "class": "PERMANENT"})
    shop.value(
        "select rdq.submit(%s, 'h', 'x', lane => l, error => %s)"
        " from unnest('{a,NULL,NULL}'::text[]) l",
        error,
    )
    assert "Lanes: a 1 and 2 without a lane" in words(
        shop.ada.get(f"/runs/purge/new?queue={shop.queue}")
    )


def test_a_message_that_finds_nothing_gets_a_hint(shop: Shop) -> None:
    assert "<*> is no wildcard" in words(shop.ada.get(f"/causes?queue={shop.queue}&message=<*>"))
