"""What the console says of recovery, and how a person stops it."""

import re

import pytest
from psycopg.types.json import Jsonb

from tests.support.browsers import visitor, words
from tests.support.incidents import Incident, Outage, link, send
from tests.support.servers import Api


def shown(console: Api, path: str) -> str:
    """Return the words of a page for a new visitor, for whom no counts are cached."""
    return words(visitor(console, "viewer").get(path))


def test_a_cause_shows_each_lane_while_it_is_down_recovering_and_over(console: Api) -> None:
    # With these rests and steps, the next probe is always minutes away when a page is read.
    outage = Outage(console.site, {"globex": 30, "acme": 12}, recover={"every": "1 hour"})
    down = shown(console, outage.cause)
    assert "Tasks still fail in 2 lanes." in down
    assert re.search(r"Recovering in 2 lanes; next probe in \d+ min \. 0 delivered, 42 to go", down)
    assert re.search(r"42 to go, counted at \d\d:\d\d:\d\d", down)
    assert re.search(r"acme: recovering; next probe in \d+ min", shown(console, outage.causes))

    outage.down.remove("acme")
    outage.until(lambda: outage.states() == ["RESTING"], "12 minutes")
    half = shown(console, outage.cause)
    assert "12 delivered, 30 to go" in half
    assert re.search(
        r"globex It goes on: .* Recovering; next probe in .* until [^.]*\. 0 30 0", half
    )
    assert re.search(r"acme Probably over: .* Recovery ended .* 0 0 12", half)

    outage.down.clear()
    outage.until(lambda: not outage.states(), "12 minutes")
    over = visitor(console, "operator").get(outage.cause).raise_for_status()
    assert 'class="notice good" id="verdict"' in over.text
    assert "It is probably over in 2 lanes. No task of it is dead or failing." in words(over)
    assert re.search("Recovery ended [^:]*: 42 delivered", words(over))
    assert "Cancel these" not in words(over)

    audit = visitor(console, "viewer").get(f"/audit?queue={outage.queue}")
    assert f"Recovery ended: 30 delivered {outage.queue} globex recovery" in words(audit)
    assert f"Recovery started {outage.queue} acme recovery" in words(audit)
    assert link(audit, outage.fingerprint) == outage.cause


@pytest.mark.parametrize(
    ("failure", "recover", "tone", "action", "names_recover"),
    [
        ({"type": "http.502", "class": "TRANSIENT"}, True, "accent", "Check on the service", False),
        ({"type": "ApiError", "hints": [{"status": 401}]}, True, "warn", "Check the add", False),
        ({"type": "http.502", "class": "TRANSIENT"}, None, "bad", "Redrive when the outage", True),
        ({"type": "http.401", "class": "PERMANENT"}, True, "warn", "Check the address", False),
        ({"type": "http.401", "class": "PERMANENT"}, None, "bad", "Check the address", True),
        ({"type": "KeyError"}, True, "bad", "Fix the cause.", False),
        ({"type": "KeyError"}, None, "bad", "Fix the cause, and then", False),
    ],
)
def test_a_cause_has_one_verdict_which_says_whether_to_act(
    console: Api,
    failure: dict[str, str],
    recover: bool | None,
    tone: str,
    action: str,
    names_recover: bool,
) -> None:
    incident = Incident(console.site, 0, recover=recover, max_attempts=1)
    incident.value("select rdq.submit(%s, 'deliver', 'x') from generate_series(1, 6)")
    incident.value(
        "select rdq.report(array_agg(task_id), array_agg(claim_token), array_agg(failure))"
        " from rdq.claim(array[%s], 'test', 6), cast(%s as jsonb) failure",
        Jsonb(failure),
    )
    incident.value("select rdq.tick(queues => array[%s])")
    # A lease shows that the queue has a worker.
    incident.value("select rdq.submit(%s, 'other', 'x')")
    incident.value("select task_id from rdq.claim(array[%s], 'test', 1)")
    incident.value(
        "update rdq.lease set expires_at = now() + '1 hour' where queue = %s returning 1"
    )
    cause = incident.value("select cause from rdq.causes where queue = %s")
    page = visitor(console, "viewer").get(f"/causes/{cause}?queue={incident.queue}")
    assert re.findall(r'class="notice ?(\w*)', page.text) == [tone]
    assert f"What you do {action}" in words(page)
    assert ("With the queue setting recover" in words(page)) == names_recover


def test_each_page_shows_the_latest_error_and_the_advice_follows_it(console: Api) -> None:
    outage, viewer = Outage(console.site, {"globex": 6}), visitor(console, "viewer")
    outage.failure = {"type": "ApiError", "message": "no credit", "hints": [{"status": 400}]}
    has_changed = "select summary like '%%no credit' from rdq.recoveries() where queue = %s"
    outage.until(lambda: outage.value(has_changed))
    listed = words(viewer.get(outage.causes))
    assert "Latest error: ApiError: no credit" in listed
    assert "Needs a person Look at the latest error." in listed
    page = words(viewer.get(outage.cause))
    assert "Latest error ApiError: no credit" in page
    assert "What you do Look at the latest error." in page
    assert "can be left behind. A redrive sends it now." in page
    assert "looks like an outage" not in page
    client = console.client("viewer")
    [row] = client.get(f"/v1{outage.causes}").json()["items"]
    assert (row["latest_error"], row["advice"][0]["code"]) == ("ApiError: no credit", "changed")


def test_letters_from_before_recovery_was_on_are_left_to_a_person(console: Api) -> None:
    outage = Outage(console.site, {"globex": 4}, recover=None)
    outage.value("""select rdq.alter_queue(%s, '{"recover": true}')""")
    outage.value("select rdq.submit(%s, 'deliver', 'x', lane => 'globex')")
    outage.until(outage.states)
    assert "Recovery has not taken 4 dead letters" in shown(console, outage.cause)


def test_a_cause_that_has_recovered_names_its_only_lane(console: Api) -> None:
    outage = Outage(console.site, {"globex": 3})
    outage.down.clear()
    outage.until(lambda: not outage.states())
    assert "3 delivered in lane globex." in shown(console, outage.cause)


def test_a_cause_of_which_no_task_has_died_says_that_it_is_over_too(console: Api) -> None:
    outage = Outage(console.site, {})
    slow = '{"max_attempts": 5, "backoff_base": "1 day", "backoff_cap": "1 day", "jitter": 0}'
    outage.value("select rdq.alter_queue(%s, %s)", slow)
    outage.value("select rdq.submit(%s, 'deliver', 'x') from generate_series(1, 3)")
    outage.down.add(None)
    outage.until(outage.states)
    cause = link(visitor(console, "viewer").get(outage.causes), "<strong>HTTPError")
    outage.down.clear()
    outage.until(lambda: not outage.states())
    assert "Probably over: a task that had failed of it" in (over := shown(console, cause))
    assert re.search("Recovery ended [^:]*: 3 delivered", over)


def test_an_operator_stops_a_recovery_and_resumes_it(console: Api) -> None:
    outage, ada = Outage(console.site, {None: 3}), visitor(console, "operator")
    recovering = ada.get(outage.cause)
    stop = {"cause": outage.fingerprint, "reason": "sent by hand"}
    client = console.client(token=console.site.token(console.site.role("operator"), "ada"))
    client.post(f"/v1/queues/{outage.queue}/recoveries/stop", json=stop).raise_for_status()
    stopped = visitor(console, "operator").get(outage.cause)
    pages = recovering, stopped
    assert ['<a class="button primary"' in page.text for page in pages] == [False, True]
    assert outage.states() == ["STOPPED"]
    assert "Recovery was stopped by ada. That was just now : sent by hand." in words(stopped)
    assert "recovery was stopped by ada" in words(ada.get(outage.causes))
    assert "Recovering; " in words(send(ada, stopped, "Resume this recovery"))
    assert outage.states() == ["RESTING"]
    audit = shown(console, f"/audit?queue={outage.queue}")
    assert re.search("Recovery resumed .* Recovery stopped .* sent by hand ada", audit)


def test_an_operator_cancels_a_letter_and_a_lane_that_rdq_keeps_trying(console: Api) -> None:
    outage, ada = Outage(console.site, {"globex": 3, "acme": 2}), visitor(console, "operator")
    task = outage.value(
        "select task_id from rdq.dead_letters where queue = %s and lane = 'globex' limit 1"
    )
    assert "rdq keeps trying it by itself until 2" in words(page := ada.get(f"/tasks/{task}"))
    assert "keeps trying" not in words(send(ada, page, "Cancel this task"))

    assert "Cancel these tasks" not in shown(console, outage.cause)
    lane = ada.get(f"/lanes?queue={outage.queue}&lane=globex")
    assert "Cancel 2 tasks" in words(ada.get(link(lane, "Cancel what waits")))
    preview = ada.get(link(ada.get(f"{outage.cause}&lane=globex"), "Cancel these tasks"))
    send(ada, preview, "Cancel 2 tasks", reason="it has left")
    outage.down.clear()
    outage.until(lambda: not outage.states())
    assert (
        outage.value("select array_agg(lane) from rdq.dead_letters where queue = %s")
        == ["globex"] * 3
    )


def test_a_queue_shows_the_setting_and_a_task_its_probes(console: Api) -> None:
    outage = Outage(console.site, {None: 1})
    assert "recover every 5 min, within 3 d" in shown(console, f"/queues/{outage.queue}")
    assert re.search("Not set: [^.]*recover", shown(console, f"/queues/{console.site.queue()}"))
    task = outage.value("select task_id from rdq.dead_letters where queue = %s")
    outage.until(lambda: console.site.value("select count(*) > 1 from rdq.history(%s)", task))
    history = shown(console, f"/tasks/{task}")
    assert re.search("2 Failed Probe HTTPError .* It was a probe of .* 1 Failed HTTPError", history)
    assert "rdq_recovery" not in history


def sending(console: Api) -> tuple[Outage, str]:
    """Return an outage whose probe has succeeded, and the address of its run."""
    outage = Outage(console.site, {"globex": 40})
    outage.down.clear()
    outage.until(lambda: outage.states() == ["SENDING"])
    return outage, link(visitor(console, "viewer").get(outage.cause), "Watch the run")


def test_a_run_that_has_ended_to_rest_is_not_worded_as_a_cancel(console: Api) -> None:
    outage, run = sending(console)
    outage.down.add("globex")
    outage.until(lambda: outage.runs("state") == [("CANCELLED",)], "1 second")
    page = shown(console, run)
    assert "Started by recovery, after a probe had succeeded" in page
    assert "Recovery rests, and starts another run when a probe succeeds." in page
    listed = words(visitor(console, "viewer", queues=[outage.queue]).get("/runs"))
    assert not re.search("[Dd]ied again|[Cc]ancelled", page.partition("SQL and commands")[0])
    assert "recovery Ended" in listed


@pytest.mark.parametrize("button", ["Cancel the redrive", "Revert the redrive"])
def test_a_button_of_its_run_says_that_it_stops_the_recovery(console: Api, button: str) -> None:
    (outage, run), ada = sending(console), visitor(console, "operator")
    warning = "This also stops the recovery of its cause in every lane, until somebody resumes it."
    assert f"{warning} Reason {button}" in words(page := ada.get(run))
    assert "This has stopped the recovery of its cause." in words(send(ada, page, button))
    assert outage.states() == ["STOPPED"]
    assert warning not in words(ada.get(f"/runs/{Incident(console.site, 20).start()}"))
