"""The overview and the causes, over plain HTTP."""

import asyncio
import re
from datetime import UTC, datetime

import pytest
from psycopg.types.json import Jsonb

from rdq_server.console.counts import Counted, Counts
from tests.support.browsers import ENVIRONMENT, visitor, words
from tests.support.incidents import Incident, link, send
from tests.support.letters import letter
from tests.support.servers import Api, Site


def test_foreign_queues_are_absent_even_when_their_counts_are_cached(console: Api) -> None:
    own, foreign = Incident(console.site), Incident(console.site)
    foreign.happen(9, "SecretError")
    everything, narrow = visitor(console, "viewer"), visitor(console, "viewer", queues=[own.queue])
    for path in ("/", "/causes", f"/causes/{own.fingerprint}"):
        everything.get(path)
        shown = narrow.get(path).text
        assert own.queue in shown
        assert not re.search(f"{foreign.queue}|SecretError|/new|task_ids", shown)
    secret = foreign.value("select fingerprint from rdq.dead_letters where queue = %s")
    assert everything.get(f"/causes/{secret[:8]}").url.path == f"/causes/{secret}"
    assert narrow.get(f"/causes/{secret}").status_code == 404


def test_a_cause_claims_a_fix_only_as_far_as_the_counts_show_it(console: Api) -> None:
    incident = Incident(console.site)

    def shown() -> str:
        return words(visitor(console, "viewer").get(incident.cause))

    assert "v12 is still the version that ran last" in shown()
    incident.happen(4, None, "v13")
    assert "Died under v12, none since v13, which ran 4 times" in shown()
    incident.happen(1000, None, "v13")
    assert "which ran at least 1,00" in shown()
    incident.happen(1, version="v13")
    assert "Died under v12, v13. v13 is still" in shown()


def test_a_verdict_is_green_only_with_a_success_in_each_lane_that_failed(console: Api) -> None:
    incident = Incident(console.site, 0)

    def end(lane: str, error: str | None, version: str) -> None:
        incident.value("select rdq.submit(%s, 'charge', 'x', lane => %s)", lane)
        incident.work(error, version)

    def verdict() -> tuple[bool, str]:
        page = visitor(console, "viewer").get(f"/causes/{cause}?queue={incident.queue}")
        return 'class="notice good" id="verdict"' in page.text, words(page)

    for lane in ("acme", "zeta"):
        end(lane, "LaneError", "v12")
    cause = incident.value("select fingerprint from rdq.dead_letters where queue = %s")
    for lane in ("healthy", "acme"):
        end(lane, None, "v13")
    is_green, shown = verdict()
    assert not is_green
    assert "Nothing is known in 1 lane; it is probably over in 1 lane." in shown
    assert "zeta Not known: v13 runs, but has no recent success in the lane" in shown
    end("zeta", None, "v13")
    assert verdict()[0]
    incident.start("purge")
    assert not verdict()[0]


def test_a_fix_under_which_redriven_tasks_have_failed_is_not_shown_as_one(console: Api) -> None:
    incident = Incident(console.site, 20)
    incident.happen(4, None, "v13")
    incident.start()
    incident.work("ValueError", "v13")
    page = visitor(console, "viewer").get(incident.cause)
    assert 'class="notice bad" id="verdict"' in page.text
    assert "The fix has failed: 10 of 10 tasks that ran again under v13 failed." in words(page)
    assert "Died under v12. What rdq does" in words(page)
    assert "and then redrive. A redrive now would probably fail again." in words(page)


def test_a_lane_whose_tasks_all_die_is_listed_and_its_cause_offers_to_pause_it(
    console: Api,
) -> None:
    incident = Incident(console.site, 20, lane_by="handler")
    ada = visitor(console, "operator", queues=[incident.queue])
    assert f"charge in {incident.queue} Failing" in words(ada.get("/"))
    assert "charge Failing 20 of 20 recent attempts failed" in words(ada.get("/lanes"))
    assert "Pause the lane" not in words(visitor(console, "viewer").get(incident.cause))
    send(ada, ada.get(incident.cause), "Pause charge", reason="it refuses everything")
    assert incident.value("select blocked_by from rdq.lane_status(%s, 'charge')") == "paused"
    assert "Lane charge Paused" in (shown := words(ada.get(incident.cause)))
    assert "Pause the lane" not in shown


def test_a_cause_has_a_stack_and_the_lanes_and_payloads_that_one_may_see(console: Api) -> None:
    site = console.site
    queue, other = site.queue(lane_by="handler", redact=["$.card"]), site.queue()
    stack = 'Traceback (most recent call last):\n  File "/srv/shop.py", line 3, in pay\nKeyError'
    letter(site, queue, b'{"order": 42,\n "card": "4111"}', stack=stack)
    letter(site, other, b'{"order": 43}', stack=stack)
    cause = "/causes/" + site.value(
        "select fingerprint from rdq.dead_letters where queue = %s", queue
    )
    assert re.search('class="own".*/srv/shop.py', visitor(console, "inspector").get(cause).text)
    shown = words(visitor(console, "viewer").get(cause))
    assert '"order"' not in shown
    assert "/srv/shop.py" not in shown
    assert '"card": "4111"} charge' in words(visitor(console, "admin").get(cause))
    client = visitor(console, "inspector", queues=[queue])
    site.grant(site.roles[-1], "viewer", [other])
    text = words(client.get(cause))
    assert '{"order": 42, "card": "[rdq:redacted]"} charge' in text
    assert other in text
    assert '"order": 43' not in text


@pytest.mark.parametrize(("since", "bucket", "bars"), [("1h", "2 min", 31), ("24h", "1 h", 25)])
def test_the_chart_of_a_cause_spans_the_chosen_time(
    console: Api, since: str, bucket: str, bars: int
) -> None:
    incident = Incident(console.site, 1)
    shown = visitor(console, "viewer").get(f"{incident.cause}&since={since}")
    assert f"Up to 1 in {bucket}" in words(shown)
    width = int(re.findall(r'viewBox="0 0 (\d+) 40"', shown.text)[0])
    assert width // 4 in (bars, bars + 1)  # a new bucket may begin during the request


def test_the_pages_of_causes_show_each_once(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "viewer")
    for length in range(30):
        incident.happen(1, "E" + "r" * length)
    first = client.get(incident.causes)
    second = client.get(link(first, "Next page"))
    found = re.findall(r'id="cause-(\w+)-', first.text + second.text)
    assert len(found) == len(set(found)) == 31


def test_an_outage_across_tenants_is_one_row_with_one_button(console: Api) -> None:
    incident, ada = Incident(console.site), visitor(console, "operator")
    incident.hit_tenants(150, "PERMANENT")
    incident.hit_tenants(20, "TRANSIENT")
    listed = ada.get(incident.causes)
    assert len(re.findall('id="cause-', listed.text)) == 2
    page = ada.get(link(listed, "<strong>Refused"))
    assert "Dead letters 150" in words(page)
    assert "Failing 20" in words(page)
    assert "Acknowledged" in words(send(ada, page, "Save the note", state="ACKNOWLEDGED"))
    assert "Acknowledged" in words(ada.get(incident.causes))

    preview = ada.get(link(page, "Preview redrive of 150 dead and 20 failing"))
    assert "Redrive 20 tasks?" in words(ada.get(link(preview, "Only the retrying ones")))
    run = send(ada, preview, "Start the redrive of 170")
    assert "Slow start Yes" in words(run)
    assert "Refused in sync" in words(ada.get("/runs"))


def test_the_link_of_a_folded_cause_shows_its_last_tenants(console: Api) -> None:
    incident = Incident(console.site, 0)
    incident.hit_tenants(5, "PERMANENT")
    name = incident.value("select cause from rdq.causes where queue = %s")
    repair = "select rdq.purge(task_id) from rdq.dead_letters where queue = %s limit 1"
    for left in (4, 3, 2, 1):
        incident.value(repair)
        page = visitor(console, "viewer").get(f"/causes/{name}?queue={incident.queue}")
        assert f"Dead letters {left}" in words(page)


def test_a_folded_cause_is_resolved_only_as_far_as_its_fingerprints_are(console: Api) -> None:
    incident = Incident(console.site, 0)
    incident.hit_tenants(5, "PERMANENT")
    name = incident.value("select cause from rdq.causes where queue = %s")
    resolve = (
        "select count(rdq.note_cause(queue, fingerprint, 'RESOLVED'))"
        " from (select * from rdq.dead_letters where queue = %s order by fingerprint limit {}) d"
    )
    for resolved in (1, 5):
        incident.value(resolve.format(resolved))
        for path in ("/causes", f"/causes/{name}"):
            shown = words(visitor(console, "viewer").get(f"{path}?queue={incident.queue}"))
            assert "Resolved" in shown
            parts = re.findall(r"Resolved for (.*?) fingerprints", shown)
            assert parts == ([] if resolved == 5 else ["1 of 5"])


def test_a_cause_without_dead_letters_has_a_page_under_each_of_its_names(console: Api) -> None:
    incident, viewer = Incident(console.site, 0), visitor(console, "viewer")
    incident.hit_tenants(6, "TRANSIENT")
    names = "select array[cause, fingerprint] from rdq.failures where queue = %s and lane = 'shopb'"
    addresses = [f"/causes/{name}?queue={incident.queue}" for name in incident.value(names)]
    for address in addresses:
        assert "Dead letters 0" in (shown := words(viewer.get(address)))
        assert "Failing 6" in shown
        assert "Failing 1" in words(viewer.get(f"{address}&lane=shopc"))
    incident.value("select rdq.retry_now(task_id) from rdq.failures where queue = %s")
    incident.work(None)
    assert "No task has this cause now" in words(visitor(console, "viewer").get(addresses[0]))


def test_a_cause_shows_the_status_and_the_answer_of_a_service(console: Api) -> None:
    incident, ines = Incident(console.site, 0), visitor(console, "inspector")
    error = {"type": "httpx.HTTPStatusError", "message": "Client error '422 Unprocessable Entity'"}
    failure = Jsonb({**error, "detail": {"status": 422, "body": "<b>no currency"}})
    incident.value("select rdq.submit(%s, 'h', 'x', error => %s)", failure)
    page = ines.get(link(ines.get(incident.causes), "<strong>httpx.HTTPStatusError 422"))
    assert "<h1>httpx.HTTPStatusError 422 in h</h1>" in page.text
    assert "Answer 422: <b>no currency" in words(page)


def test_text_of_strangers_is_harmless_and_visible(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    incident.happen(5, '<img>"\u202e\x1b<!-- content -->', "<img>\u202e")
    cause = "/causes/" + incident.value("select fingerprint from rdq.dead_letters where queue = %s")
    for path in (incident.causes, cause, incident.preview):
        shown = client.get(path).text
        assert r"&lt;img&gt;&#34;\u202e\x1b" in shown
        assert not re.search("<img>|[\u202e\x1b]", shown)


def test_a_note_does_not_overwrite_one_that_its_writer_has_not_seen(console: Api) -> None:
    incident = Incident(console.site)
    ada, bob = visitor(console, "operator"), visitor(console, "operator", actor="bob")
    before = bob.get(incident.cause)
    assert "I am on it" in words(send(ada, before, "Save the note", note="I am on it"))
    assert "ada has changed this note" in words(send(bob, before, "Save the note", note="mine"))
    after = send(bob, bob.get(incident.cause), "Save the note", resolved_in="v13")
    assert "Resolved in v13" in words(after)


@pytest.mark.parametrize(
    "query",
    ["since=99999999999d", "queue=%00", "after=x", "until=0001-01-01T00:00%2B14"],
)
def test_a_wrong_filter_is_explained(console: Api, query: str) -> None:
    said = words(visitor(console, "viewer").get(f"/causes?{query}"))
    assert (
        "Correct the marked" if query.startswith(("since", "until")) else "did not work"
    ) in said


def test_the_frame_comes_first_and_a_timeout_says_to_narrow_the_time(site: Site) -> None:
    incident = Incident(site)
    with site.serve("--statement-timeout", "3", env=ENVIRONMENT) as api:
        client = visitor(api, "viewer")
        with site.db.transaction():
            site.db.execute("lock table rdq.dead")
            with client.stream("GET", incident.causes) as answer:
                first, *rest = answer.iter_text()
    assert "Asking the database" in first
    assert "Narrow the time" in "".join(rest)


def test_people_who_ask_at_once_share_a_count_unless_somebody_acts_meanwhile() -> None:
    counts, started = Counts(), []

    async def count() -> Counted:
        started.append(1)
        await asyncio.sleep(0)
        return Counted([], datetime.now(UTC))

    async def act() -> None:
        counts.clear()

    async def crowd() -> None:
        await asyncio.gather(*(counts.get("key", count) for _ in range(9)), act())
        assert len(started) == 1
        await counts.get("key", count)
        assert len(started) == 2

    asyncio.run(crowd())
