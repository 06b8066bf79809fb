"""Typed times, totals, hits, edits and short ids: what a list says can be believed."""

import re
from datetime import UTC, datetime
from html import unescape
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import expect

from rdq_admin.operations.parsing import times
from rdq_server.console import zones
from tests.support.browsers import Tabs, visitor, words
from tests.support.crowds import submit_crowd
from tests.support.letters import ERROR, fail_next, letter
from tests.support.servers import Api, Site


def died_at(site: Site, queue: str, *moments: str) -> None:
    for moment in moments:
        task = letter(site, queue)
        site.db.execute("update rdq.dead set dead_at = %s where task_id = %s", [moment, task])


def test_a_time_is_typed_in_the_browsers_zone_and_its_link_means_the_same_elsewhere(
    console: Api, site: Site, tabs: Tabs
) -> None:
    queue, role = site.queue(), site.role("operator")
    died_at(site, queue, "2026-07-01 10:59Z", "2026-07-01 11:01Z", "2026-07-01 13:01Z")
    page = tabs.open(console, role, timezone_id="Europe/Berlin")
    page.goto(f"/dead-letters?queue={queue}")
    page.get_by_text("Filter", exact=True).click()
    page.get_by_label(re.compile("Died since.*Europe/Berlin")).fill("2026-07-01 13:00")
    page.get_by_role("button", name="Apply").click()
    expect(page.locator("#total")).to_have_text("2 dead letters")
    expect(page.locator(".chip").last).to_contain_text("2026-07-01 13:00:00 +02:00")
    elsewhere = tabs.open(console, role, timezone_id="Asia/Calcutta")
    for _ in ("without the zone's cookie", "with it"):
        elsewhere.goto(page.url)
        expect(elsewhere.locator("#total")).to_have_text("2 dead letters")
    expect(elsewhere.locator(".chip").last).to_contain_text("2026-07-01 16:30:00 +05:30")
    elsewhere.goto(f"/causes?queue={queue}")
    expect(elsewhere.get_by_text(re.compile(r"counted at [\d:]+ \+05:30"))).to_be_visible()
    elsewhere.locator("td a[href*='/causes/']").first.click()
    expect(elsewhere.locator(".figures")).to_contain_text("2026-07-01 16:29:00 +05:30")
    page.get_by_role("link", name="Purge…").click()
    expect(page.get_by_role("heading", name="Purge 2 dead letters?")).to_be_visible()
    expect(page.locator("dd", has_text="2026-07-01 13:00:00 +02:00")).to_be_visible()
    page.keyboard.press("?")
    page.get_by_label("Show all times in UTC").check()
    expect(page.locator("[data-zone]").first).to_have_text("UTC")
    expect(page.locator("[name=zone]")).to_have_value("UTC")


@pytest.mark.parametrize("path", ["/dead-letters", "/audit", "/runs/purge/new"])
def test_a_time_of_day_becomes_the_last_such_moment(console: Api, path: str) -> None:
    client = visitor(console, "operator")
    for typed, zone in (("13:00", "Asia/Tokyo"), ("5:00 +01:00", "America/Lima"), ("4:00", None)):
        shown = client.get(path, params={"since": typed, **({"zone": zone} if zone else {})})
        query = parse_qs(urlsplit(str(shown.url)).query)
        since = datetime.fromisoformat(query.pop("since")[0])
        assert (shown.status_code, query, f"{since:%H:%M %z}") == (200, {}, "04:00 +0000")
        assert (datetime.now(UTC) - since).days == 0
    assert "without JavaScript, your zone is unknown" in words(shown)
    assert client.get(path, params={"since": "3h", "zone": "UTC"}).url.query == b"since=3h"
    refusal = client.get(path, params={"since": "13:00", "zone": "../Mars"})
    assert "does not know your time zone" in words(refusal)


def test_a_time_of_day_within_the_last_minute_is_today(console: Api) -> None:
    now = console.site.value("select date_trunc('second', now())").astimezone(UTC)
    shown = visitor(console, "viewer").get("/audit", params={"since": f"{now:%H:%M:%S}"})
    assert datetime.fromisoformat(shown.url.params["since"]) == now


def test_a_field_gives_back_the_moment_that_it_was_filled_with() -> None:
    repeated_hour = ("2026-10-25T00:30Z", "2026-10-25T01:30:00.000001Z")
    for text in (*repeated_hour, "1800-01-01T00:00Z", "9999-12-31T23:30Z"):
        moment = datetime.fromisoformat(text)
        field = zones.written(moment, zones.named("Europe/Berlin") or UTC, is_exact=True)
        assert times.absolute(field).at == moment


def test_a_list_has_its_total_and_rows_that_differ(console: Api, site: Site) -> None:
    queue = site.queue(redact=["$.card"])
    task = letter(site, queue, b'{"order": 4711, "card": "secret"}', count=51)
    viewer, inspector = visitor(console, "viewer"), visitor(console, "inspector")
    for path in (f"/dead-letters?queue={queue}", f"/queues/{queue}?status=DEAD"):
        hidden, shown = words(viewer.get(path)), words(inspector.get(path))
        assert re.search(r"\b51 (dead letters|tasks)", hidden)
        assert len(set(re.findall("…[0-9a-f]{8}", hidden))) == 50
        assert '"order"' not in hidden
        assert shown.count('{"order": 4711, "card": "[rdq:redacted]"}') == 50
    site.value("select rdq.archive(%s)", task)
    assert f'…{task[-8:]} {{"order": 4711' in words(inspector.get(f"/archive?queue={queue}"))
    submit_crowd(site.db, queue, 960, error=ERROR)
    assert "More than 1,000 dead letters" in words(viewer.get(f"/dead-letters?queue={queue}"))


def test_a_search_shows_the_whole_value_before_those_that_look_alike(
    console: Api, site: Site
) -> None:
    queue = site.queue()
    letter(site, queue, b'{"order": 47112}')
    letter(site, queue, b'{"customer": "C-947112"}', count=70)
    ada, address = visitor(console, "inspector"), f"/search?term=47112&queue={queue}"
    shown = [page := ada.get(address)]
    assert "1 with the whole value" in words(page)
    assert "read 71 tasks, and there are no more. Any further results only look" in words(page)
    while further := re.search(r'rel="next" href="([^"]+)"', shown[-1].text):
        shown.append(ada.get(unescape(further[1])))
    fields = [field for page in shown for field in re.findall(r"payload, (\w+):", words(page))]
    assert fields == ["order"] + 70 * ["customer"]
    assert "only look like the term. There are no more." in words(shown[-1])


@pytest.mark.parametrize(
    "address", ["/audit?actor=typed", "/search?term=typed", "/archive?handler=typed"]
)
def test_a_misspelt_queue_is_marked_in_its_form(console: Api, address: str) -> None:
    answer = visitor(console, "viewer").get(f"{address}&queue=misspelt")
    assert 'Queue "misspelt" does not exist' in words(answer)
    assert 'value="typed"' in answer.text


def test_an_edit_is_shown_to_those_who_may_read_it(console: Api, site: Site) -> None:
    queue = site.queue(redact=["$.card"])
    task = letter(site, queue, b'{"currency": "NOR", "card": "secret"}')
    for currency in ("NOK", "EUR"):
        patch = f'{{"currency": "{currency}"}}'
        site.value("select rdq.redrive(%s, patch => %s::jsonb)", task, patch)
        fail_next(site, queue)
    inspector = visitor(console, "inspector")
    last = inspector.get(f"/tasks/{task}")
    assert re.findall("<mark>(.*?)</mark>", last.text) == ["NOK", "EUR"]
    edits = re.findall(r'href="([^"]*edit=\d+)#edit', inspector.get(f"/audit?task_id={task}").text)
    first = inspector.get(edits[1])
    assert re.findall("<mark>(.*?)</mark>", first.text) == ["NOR", "NOK"]
    assert "secret" not in first.text + last.text
    hidden = words(visitor(console, "viewer").get(f"/tasks/{task}"))
    assert "The payload was edited. Your role may not see it." in hidden
    assert "NOK" not in hidden


def test_the_end_of_an_id_is_enough(console: Api, site: Site) -> None:
    queue, client = site.queue(), visitor(console, "operator")
    task, purged = letter(site, queue), letter(site, queue)
    site.value("select rdq.purge(%s, 'junk')", purged)
    assert client.get(f"/tasks/{task[-8:]}").url.path == f"/tasks/{task}"
    assert "junk" in words(client.get("/audit", params={"task_id": f"…{purged[-8:]}"}))
    assert "Purge 1 dead letter?" in words(client.get(f"/runs/purge/new?task_ids={task[-8:]}"))
    start = (
        "select run_id::text from rdq.start_run('redrive', jsonb_build_object('queue', %s::text))"
    )
    run = site.value(start, queue)
    assert client.get(f"/runs/{run[-8:]}").url.path == f"/runs/{run}"
    assert client.get(f"/audit?redrive_id={run[-8:]}").url.params["redrive_id"] == run
    stranger = visitor(console, "viewer", queues=[site.queue()])
    assert purged not in stranger.get(f"/audit?task_id={purged[-8:]}").text
