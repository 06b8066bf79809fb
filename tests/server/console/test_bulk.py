"""Redrives and purges never take more than what somebody has looked at, and never twice."""

import re
from concurrent.futures import ThreadPoolExecutor

from tests.support.browsers import ENVIRONMENT, visitor, words
from tests.support.incidents import Incident, link, send
from tests.support.servers import Api


def test_a_cached_count_limits_the_redrive_and_is_gone_after_it(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    client.get(incident.cause)
    incident.happen(2)
    preview = client.get(link(client.get(incident.cause), "Preview redrive of 3"))
    incident.happen(2)
    assert "3 failed as PERMANENT" in words(preview)
    send(client, preview, "Start the redrive of 3")
    assert incident.redrives("matched, halt_min, actor") == [(3, 10, "ada")]
    assert "Preview redrive of 4" in words(client.get(incident.cause))


def test_without_the_tick_for_slow_start_all_are_sent(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    send(client, client.get(incident.dry_run), "Start", slow_start="")
    assert incident.redrives("sent") == [(30,)]


def test_a_form_that_is_sent_four_times_at_once_starts_one_redrive(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    preview = client.get(incident.dry_run)
    with ThreadPoolExecutor() as pool:
        answers = list(pool.map(lambda _: send(client, preview, "Start"), range(4)))
    [(redrive_id,)] = incident.redrives("redrive_id")
    assert {answer.url.path for answer in answers} == {f"/redrives/{redrive_id}"}


def test_the_second_of_two_people_learns_what_the_first_did(console: Api) -> None:
    incident = Incident(console.site, 30)
    ada, bob = visitor(console, "operator"), visitor(console, "operator", actor="bob")
    preview = bob.get(incident.dry_run)
    send(ada, ada.get(incident.dry_run), "Start", reason="the bank is back")
    assert "ada has started a redrive" in words(send(bob, preview, "Start"))
    assert incident.redrives() == [(30,)]
    for path in (incident.cause, incident.dry_run):
        assert "the bank is back" in words(bob.get(path))


def test_nothing_starts_without_until_ticks_rights_or_the_own_origin(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    whole = f"{incident.dry_run}&until=2999-01-01"
    assert client.post(incident.dry_run).status_code == 400
    assert client.post(f"{whole}&ticked=yes").status_code == 400
    assert client.post(f"{whole}&preview=sql").status_code == 202
    assert client.post(whole, headers={"sec-fetch-site": "cross-site"}).status_code == 403
    assert visitor(console, "viewer").post(whole).status_code == 403
    assert incident.dead() == 3


def test_a_redrive_is_steered_and_says_what_holds_it_up(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    send(client, client.get(incident.cause), f"Pause {incident.queue}", reason="it grows")
    preview = client.get(incident.dry_run)
    assert "sends nothing to a paused queue" in words(preview)
    page = send(client, preview, "Start")
    assert f"The queue {incident.queue} is paused" in words(page)
    assert "You have started" in words(page)
    assert "You have started" not in words(client.get(page.url))
    page = send(client, page, "Change the pace", per_second="7")
    for button, state in (("Pause", "PAUSED"), ("Resume", "RUNNING"), ("Cancel", "CANCELLED")):
        page = send(client, page, f"{button} the redrive")
        assert incident.redrives("state, per_second") == [(state, 7)]
    assert "Cancelled by ada" in words(page)


def test_a_halted_redrive_is_resumed_only_by_somebody_who_saw_it_halt(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    preview = client.get(incident.dry_run)
    path = send(client, preview, "Start").url.path
    incident.halt()
    assert client.post(f"{path}/resume").status_code == 409
    assert "You have resumed" in words(send(client, client.get(path), "Resume the redrive"))


def test_breaking_a_strict_order_takes_a_step_of_its_own(console: Api) -> None:
    incident = Incident(console.site, 1, lane_by="handler", lane_order="strict")
    incident.value("select rdq.skip(task_id) from rdq.dead_letters(%s)")
    client = visitor(console, "operator")
    preview = client.get(link(client.get(incident.dry_run), "Preview a redrive out of order"))
    send(client, preview, "Start")
    assert incident.dead() == 0


def test_a_purge_needs_its_number_and_a_reason_and_can_be_cancelled(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    incident.happen(1000)
    preview = client.get(link(client.get(incident.cause), "Purge"))
    incident.happen(1)
    assert send(client, preview, "Delete", expected="1003").status_code == 400
    assert send(client, preview, "Delete", expected="1004", reason="spam").status_code == 409
    assert incident.dead() == 1004
    page = send(client, preview, "Delete", expected="1,003", reason="spam")
    assert send(client, preview, "Delete", expected="1,003", reason="spam").url == page.url
    assert "Deleted 1,000 Not deleted 3" in words(send(client, page, "Cancel the purge"))
    assert "spam" in words(client.get("/redrives"))
    assert incident.dead() == 4


def test_a_read_only_console_under_a_prefix_has_its_links_there_and_no_buttons(
    console: Api,
) -> None:
    incident = Incident(console.site)
    with console.site.serve("--read-only", "--prefix", "/ops", env=ENVIRONMENT) as api:
        client = visitor(api, "operator")
        shown = "".join(client.get(path).text for path in ("/", incident.causes, incident.cause))
        assert "no page at this address" in words(client.get("/opsx"))
        assert "This console is read-only" in words(client.get(incident.dry_run))
    assert "Deaths by code version" in shown
    assert not re.search(r'(href|src|action)="(?!#|/ops/)|/ops/ops|/new|/note', shown)
