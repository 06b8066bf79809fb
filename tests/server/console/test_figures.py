"""Figures are fresh or show their age, and a page claims no change or health that is not so."""

import re

import pytest
from playwright.sync_api import expect

from tests.support.browsers import Tabs, visitor, words
from tests.support.incidents import Incident
from tests.support.servers import Api


def _seen(console: Api) -> dict[str, str]:
    return {"seen_at": console.site.value("select clock_timestamp()").isoformat()}


def _store_count(console: Api) -> None:
    with console.site.db.transaction():
        console.site.db.execute("delete from rdq.queue_count")
        console.site.db.execute(
            "insert into rdq.queue_count select now() - interval '30 seconds', '1 minute',"
            " jsonb_agg(to_jsonb(c) || to_jsonb(rdq._count_dead(c.queue))"
            "   || jsonb_build_object('counted_at', now() - interval '30 s'))"
            " from rdq._queue_counts c"
        )


def test_a_first_queue_and_task_appear_in_an_empty_console(console: Api, tabs: Tabs) -> None:
    site = console.site
    page = tabs.open(console, site.role("admin", "operator", queues=["first"]))
    page.goto("/")
    expect(page.locator(".empty")).to_contain_text("There is no queue yet")
    site.value("select rdq.create_queue('first'), rdq.submit('first', 'ship', 'x')")
    page.dispatch_event("body", "visibilitychange")
    expect(page.locator("#queue-first")).to_contain_text("No runner")
    expect(page.locator(".empty, [data-outdated]")).to_have_count(0)

    page.goto("/queues/first")
    site.value("select rdq.submit('first', 'ship', 'x')")
    page.dispatch_event("body", "visibilitychange")
    expect(page.locator("tr[id^=task]")).to_have_count(2)
    expect(page.locator(".figures .value").first).to_have_text("2")


def test_the_figures_of_a_queue_agree_with_its_tasks_or_show_their_age(console: Api) -> None:
    incident, ada = Incident(console.site, 0), visitor(console, "viewer")
    address = f"/queues/{incident.queue}"
    console.site.db.execute("delete from rdq.queue_count")
    assert "Due 0" in words(ada.get(address))
    incident.value("select rdq.submit(%s, 'ship', 'x')")
    assert "Due 1" in words(ada.get(address))

    _store_count(console)
    for path in address, "/queues", "/":
        assert re.search(r"Counted [3-5]\d s ago", words(ada.get(path)))
    console.site.db.execute("delete from rdq.queue_count")


@pytest.mark.parametrize("tasks", [3, 60])
def test_a_small_queue_is_counted_again_if_its_tasks_refute_the_stored_count(
    console: Api, tasks: int
) -> None:
    incident, ada = Incident(console.site, 0), visitor(console, "viewer")
    _store_count(console)
    incident.value(f"select rdq.submit(%s, 'ship', 'x') from generate_series(1, {tasks + 3})")
    incident.value(
        "select rdq.fail(task_id, claim_token, 'Bad', error_class => 'PERMANENT')"
        " from rdq.claim(array[%s], 'test', 2)"
    )
    incident.value("select rdq.cancel(task_id) from rdq.claim(array[%s], 'test', 1)")
    for status, total in ("PENDING", tasks), ("DEAD", 3):
        shown = words(ada.get(f"/queues/{incident.queue}?status={status}"))
        assert re.search(rf"Due {tasks} .* Dead 2 and 1 cancelled .* {total} tasks", shown)
        assert not re.search(r"Counted [3-5]\d s ago", shown)
    console.site.db.execute("delete from rdq.queue_count")


def test_the_queue_in_trouble_is_named_and_says_what_is_wrong(console: Api) -> None:
    incident = Incident(console.site, 0, breaker={"sample": 5}, ladder=["1 day"])
    ada, address = visitor(console, "viewer", queues=[incident.queue]), f"/queues/{incident.queue}"
    incident.value("select rdq.submit(%s, 'h', 'x', lane => 'acme') from generate_series(1, 30)")
    incident.value(
        "select rdq.fail(task_id, claim_token, 'Down', error_class => 'TRANSIENT')"
        " from rdq.claim(array[%s], 'test', 10)"
    )
    shown = words(ada.get(address))
    assert "Lane acme Breaker open" in shown
    assert "No runner of this queue is alive" in shown
    assert f"Queue {incident.queue}" in words(ada.get("/"))
    incident.value("select rdq.runner_seen('r', 'host', '1', queues => array[%s])")
    assert "No runner" not in words(ada.get(address))


def test_an_action_that_changes_nothing_says_so(console: Api) -> None:
    incident = Incident(console.site, 0)
    ada, bob = visitor(console, "operator"), visitor(console, "operator", actor="bob")
    incident.value("select rdq.submit(%s, 'h', 'x', lane => 'acme')")
    queue, lane = f"/queues/{incident.queue}/{{}}", f"/lanes/{{}}?queue={incident.queue}&lane=acme"
    for address in queue, lane:
        paused = words(bob.post(address.format("pause"), data={"reason": "the bank is down"}))
        assert re.search(r"aused by bob just now ?\. [Tt]he bank is down", paused)
        again = words(ada.post(address.format("pause"), data=_seen(console)))
        assert "is paused already; nothing was changed" in again
        assert "he bank is down" in again
        assert "was resumed" in words(bob.post(address.format("resume"), data=_seen(console)))
        again = words(ada.post(address.format("resume"), data=_seen(console)))
        assert "nothing was changed" in again
        assert "was resumed" not in again
    assert (
        incident.value("select count(*) from rdq.audit_log where queue = %s and actor = 'ada'") == 0
    )


def test_the_api_marks_an_action_that_changes_nothing(api: Api) -> None:
    queue, client = api.site.queue(), api.client("operator")
    answers = [client.post(f"/v1/queues/{queue}/pause", json={}) for _ in range(2)]
    marks = [(answer.status_code, answer.headers.get("rdq-unchanged")) for answer in answers]
    assert marks == [(204, None), (204, "true")]
    assert client.get("/v1/lanes?queue=misspelt").status_code == 404


def test_a_misspelt_name_is_not_found(console: Api) -> None:
    incident, ada = Incident(console.site), visitor(console, "operator")
    lane = f"queue={incident.queue}&lane=acme"
    assert ada.get(f"/lanes?{lane}").status_code == 404
    assert ada.post(f"/lanes/pause?{lane}").status_code == 404
    assert ada.get(f"/causes/0123456789abcdef?queue={incident.queue}").status_code == 404
    for path in "/causes", "/dead-letters", "/archive", "/lanes", "/audit":
        assert '"misspelt" does not exist' in words(ada.get(f"{path}?queue=misspelt")), path

    incident.value("select rdq.pause_lane(%s, 'acme')")
    assert ada.get(f"/lanes?{lane}").status_code == 200
    resumed = ada.post(f"/lanes/resume?{lane}", data=_seen(console))
    assert (resumed.status_code, "The lane was resumed" in resumed.text) == (200, True)
