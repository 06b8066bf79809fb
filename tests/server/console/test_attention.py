"""What needs a person is seen first, and each figure says what it counts."""

import re
from zoneinfo import ZoneInfo

from psycopg.types.json import Jsonb

from rdq_server.console.pages.overview import CAUSES, MOST_ADVISED
from rdq_server.console.text import in_zone
from tests.support.browsers import visitor, words
from tests.support.incidents import Incident, Outage
from tests.support.servers import Api, Site


def _fail(incident: Incident, prefix: str, causes: int, each: int) -> None:
    incident.value(
        "select rdq.submit(%s, %s::text || n, 'x')"
        " from generate_series(1, %s::int) n, generate_series(1, %s::int)",
        *(prefix, causes, each),
    )
    incident.value(
        "select rdq.report(array_agg(task_id), array_agg(claim_token), array_agg(failure))"
        " from rdq.claim(array[%s], 'test', 100), cast(%s as jsonb) failure",
        Jsonb({"type": "http.503", "class": "TRANSIENT", "message": "unavailable " * 30}),
    )
    incident.value("select rdq.tick(queues => array[%s])")


def test_the_overview_begins_with_what_needs_a_person_and_counts_it(
    console: Api, site: Site
) -> None:
    retried, dead = Incident(site, 0, ladder=["1 day"]), Incident(site, 0, max_attempts=1)
    _fail(retried, "notify", CAUSES, 2)
    _fail(dead, "charge", 1, 1)
    shown = words(visitor(console, "inspector").get("/"))
    assert "Overview 1 cause needs a person." in shown
    assert re.findall(r"http.503 in ([a-z]+)", shown) == ["charge"] + ["notify"] * (CAUSES - 1)
    assert "unavaila…" in shown

    _fail(dead, "refund", MOST_ADVISED, 1)
    shown = words(visitor(console, "viewer").get("/"))
    assert f"At least {MOST_ADVISED - CAUSES} causes need a person." in shown
    assert f"at least {MOST_ADVISED - 2 * CAUSES} of them need a person" in shown
    assert "http.503 in notify" in shown


def test_a_cause_begins_with_its_verdict(console: Api) -> None:
    outage = Outage(console.site, {None: 2}, recover=None)
    page = visitor(console, "viewer").get(outage.cause)
    assert page.text.index("Needs a person") < page.text.index('id="contents"')
    assert re.search("First death .* Last death", words(page))


def test_a_task_says_that_probes_are_not_in_its_count_of_attempts(console: Api) -> None:
    outage, viewer = Outage(console.site, {None: 1}), visitor(console, "viewer")
    task = outage.value("select task_id from rdq.dead_letters where queue = %s")
    assert "extra attempts" not in viewer.get(f"/tasks/{task}").text
    outage.until(lambda: console.site.value("select count(*) > 1 from rdq.history(%s)", task))
    assert "extra attempts do not count" in viewer.get(f"/tasks/{task}").text


def test_a_time_in_a_sentence_is_in_the_zone_and_the_rest_stays_text() -> None:
    shown = in_zone("<b> 2027-13-05 08:01 UTC or 2027-01-05 23:01 UTC.", ZoneInfo("Europe/Berlin"))
    local = '<span class="nowrap">2027-01-06 00:01 +01:00</span>'
    assert shown == f"&lt;b&gt; 2027-13-05 08:01 UTC or {local}."


def test_charts_and_the_end_of_a_recovery_are_in_the_visitors_zone(console: Api) -> None:
    outage, viewer = Outage(console.site, {None: 3}), visitor(console, "viewer")
    viewer.cookies.set("rdq-zone", "Asia/Kolkata")
    assert re.search(r"keeps trying until \S+ \S+ \+05:30", words(viewer.get(outage.cause)))
    chart = viewer.get(Incident(console.site, 2).cause).text
    assert {*re.findall(r"<title>\d+ from \S+ \S+ (\S+)</title>", chart)} == {"+05:30"}
