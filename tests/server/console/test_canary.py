"""The pages and routes of a redrive say at once that its canary fails; verdicts need evidence."""

from tests.support.browsers import visitor, words
from tests.support.incidents import Incident, link, send
from tests.support.servers import Api
from tests.support.waiting import wait_until

CANARY = {"slow_start": "", "canary": "2", "fail_fast": "yes"}
"""What the form of 0.2.1 sends."""


def fail_again(incident: Incident) -> list[str]:
    """Let the due tasks fail as they did before, so that they are retried."""
    query = """
        select array_agg(c.task_id::text)
        from rdq.claim(array[%s], 'test', 100) c,
          rdq.fail(c.task_id, c.claim_token, 'KeyError', 'KeyError', retry_after => '90 minutes')"""
    return list(incident.value(query))


def tick_until(incident: Incident, columns: str, *values: object) -> None:
    tick = "select rdq.tick()"
    wait_until(lambda: incident.site.value(tick) and incident.redrives(columns) == [values])


def test_the_console_halts_at_the_first_failure_and_links_to_the_tasks(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    preview = client.get(link(client.get(incident.cause), "Preview redrive of 30"))
    path = send(client, preview, "Start", **CANARY).url.path
    failed = fail_again(incident)
    tick_until(incident, "state", "HALTED")
    page = client.get(path)
    assert "2 of 2 failed again: KeyError, the same cause; next attempt in " in words(page)
    assert all(f'href="/tasks/{task_id}"' in page.text for task_id in failed)
    assert "KeyError in charge: KeyError" in words(page)
    send(client, page, "Resume with a canary")
    tick_until(incident, "state, sent, canary_out", "RUNNING", 4, True)


def test_a_halt_leads_to_a_redrive_of_those_that_died_again(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    path = send(client, client.get(incident.dry_run), "Start", **CANARY).url.path
    incident.work()
    tick_until(incident, "state", "HALTED")
    died = client.get(link(client.get(path), "redrive the 2 that died again"))
    assert "Preview redrive of all 2" in words(died)


def test_the_api_takes_fail_fast_and_says_what_has_failed(console: Api) -> None:
    incident, client = Incident(console.site), console.client("operator")
    start = {"queue": incident.queue, "until": "2999-01-01T00:00:00Z", "fail_fast": True}
    assert client.post("/v1/redrives", json=start).status_code == 400
    place = client.post("/v1/redrives", json=start | {"canary": 1}).headers["location"]
    failed = fail_again(incident)
    run = client.get(place).json()
    assert (run["fail_fast"], run["retrying"]) == (True, 1)
    assert run["summary"] == "1 of 1 failed again: KeyError, the same cause"
    assert [(each["task_ids"], each["same_cause"]) for each in run["failures"]] == [(failed, True)]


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
    cause = incident.value("select fingerprint from rdq.dead_letters(%s)")
    for lane in ("healthy", "acme"):
        end(lane, None, "v13")
    is_green, shown = verdict()
    assert not is_green
    assert "no recent success in 1 of the 2 lanes that failed: zeta." in shown
    end("zeta", None, "v13")
    assert verdict()[0]
    incident.value("select purged from rdq.purge_where(%s)")
    assert not verdict()[0]
