"""A run never takes more than somebody has seen, and never twice. Its page says how it goes."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from html import unescape

from rdq_admin.operations import runs
from rdq_runner.database.enumerations import AUDIT_ACTIONS
from tests.support.browsers import ENVIRONMENT, visitor, words
from tests.support.incidents import Incident, link, send
from tests.support.letters import letter
from tests.support.servers import Api, Site
from tests.support.waiting import wait_until

ID = "01890000-0000-7000-8000-000000000001"
# By kind: what is typed, and what SQL must get.
SAMPLES = {
    "text": ("ABC", "ABC"),
    "list of texts": ("a, b", ["a", "b"]),
    "uuid": (ID, ID),
    "list of uuids": (ID, [ID]),
    "date or time": ("2020-01-31 18:00", "2020-01-31T18:00:00+00:00"),
    "duration": ("2m", "120.000000s"),
    "number": ("0.5", 0.5),
    "whole number": ("7", 7),
    "boolean": ("yes", True),
    "patch": ('{"a": 1.0}', '{"a": 1.0}'),
}


def test_every_filter_and_option_has_a_field_and_reaches_sql(console: Api) -> None:
    ada, incident = visitor(console, "operator"), Incident(console.site)
    offered = set(
        re.findall(r'<(?:input|select)[^>]* name="(\w+)"', ada.get(incident.preview).text)
    )
    assert offered >= {each.name for each in (*runs.FILTERS, *runs.OPTIONS)}

    def samples(parameters: tuple[runs.Parameter, ...], side: int) -> dict[str, object]:
        return {each.name: SAMPLES[each.kind][side] for each in parameters}

    typed = samples(runs.FILTERS, 0) | {"preview": "sql"}
    shown = ada.post("/runs/redrive/new", params=typed, data=samples(runs.OPTIONS, 0))
    chosen, options = map(
        json.loads, re.findall(r"=> E?'(\{.*?\})'[,)]", unescape(shown.text).replace("\\\\", "\\"))
    )
    assert chosen == samples(runs.FILTERS, 1) | {"fingerprint": "abc"}
    assert options == samples(runs.OPTIONS, 1)


def test_every_verb_ends_with_only_the_server_and_lists_its_tasks(site: Site) -> None:
    incident = Incident(site, 0)
    incident.value("select rdq.submit(%s, 'charge', 'x') from generate_series(1, 1100)")
    with site.serve("--upkeep", env=ENVIRONMENT) as api:
        ada = visitor(api, "operator", queues=[incident.queue])
        for verb, button, fate in (
            ("cancel", "Cancel 1,100", "Cancelled Dead"),
            ("archive", "Archive 1,100", "Archived Archived"),
            ("restore", "Restore 1,100", "Restored Dead"),
            ("purge", "Delete 1,100", "Purged Gone"),
        ):
            preview = ada.get(f"/runs/{verb}/new?queue={incident.queue}")
            url = send(ada, preview, button, number="1100", reason="a test").url
            wait_until(lambda: set(incident.runs("state, done")) == {("DONE", 1100)})
            first = ada.get(url)
            assert "It is done." in words(first)
            assert words(first).count(fate) == 25
            assert (
                f"<dt>Verb</dt><dd>{verb}</dd>" in ada.get(link(first, "Audit</a></header>")).text
            )
        both = first.text + ada.get(link(first, "Next page")).text
        assert len(set(re.findall('id="task-([^"]+)', both))) == 50


def test_a_page_offers_the_controls_that_sql_names(console: Api) -> None:
    incident, ada = Incident(console.site, 30), visitor(console, "operator")
    path = f"/runs/{incident.start()}"

    def check(*some: str) -> None:
        page, [(controls,)] = ada.get(path), incident.runs("controls")
        offered = re.findall(rf'action="{path}/(\w+)"', page.text)
        offered += ["send_again"] * ("that died again…" in page.text)
        assert set(some) <= set(offered) == set(controls)

    check("pause", "revert")
    assert 'action="/runs' not in visitor(console, "viewer").get(path).text
    incident.halt()
    check("resume")
    [(reason,)] = incident.runs("state_reason")
    assert f"It has halted: {reason}" in words(ada.get(path))
    assert words(ada.get(path)).count(reason) == 1
    page = send(ada, ada.get(path), "Cancel the redrive")
    check("send_again")
    assert "Redrive 10 dead letters?" in words(ada.get(link(page, "Redrive the 10")))


def test_a_redrive_without_a_patch_is_reverted_and_says_what_came_of_it(console: Api) -> None:
    incident, ada = Incident(console.site, 30), visitor(console, "operator")
    page = send(ada, ada.get(incident.preview), "Start")
    succeed = "select task_id, rdq.complete(task_id, claim_token) from rdq.claim(array[%s], 't', 1)"
    succeeded = incident.value(succeed)
    reverted = send(ada, page, "Revert the redrive")
    assert "9 tasks were taken back; 1 has succeeded" in words(reverted)
    assert incident.dead() == 29
    figures = "Succeeded 1 Died again 0 Taken back 9 Sent, not finished 0 Not sent 20"
    assert figures in words(reverted)
    assert "It was reverted" in words(reverted)
    assert "Reverted 9 of 30 taken back" in words(ada.get("/runs"))
    listed = ada.get(link(reverted, "Succeeded")).text
    assert re.findall('id="task-([^"]+)', listed) == [str(succeeded)]
    assert 'warn" id="message"' in send(ada, page, "Revert the redrive").text


def test_a_revert_that_has_left_a_running_task_can_be_repeated(console: Api) -> None:
    incident, ada = Incident(console.site), visitor(console, "operator")
    page = send(ada, ada.get(incident.preview), "Start")
    claim = "select array[task_id, claim_token] from rdq.claim(array[%s], 't', 1)"
    running = incident.value(claim)
    page = send(ada, page, "Revert the redrive")
    assert "Revert again" in words(page)
    console.site.value("select rdq.fail(%s, %s, 'E', error_class => 'TRANSIENT')", *running)
    page = send(ada, page, "Revert the redrive")
    assert "1 task was taken back; 2 were taken back before" in words(page)
    assert "Revert again" not in words(page)
    assert re.search(r"last by \S+ Reverted", words(ada.get(f"/tasks/{running[0]}")))


def test_many_causes_are_archived_and_restored_in_one_step_each(console: Api) -> None:
    incident, ada = Incident(console.site, 0), visitor(console, "operator")
    incident.value(
        "select rdq.submit(%s, 'h' || n, 'x', error => %s::jsonb) from generate_series(1, 30) n",
        '{"type": "KeyError", "class": "PERMANENT"}',
    )
    preview = ada.get(link(ada.get(incident.causes), "Archive all"))
    archived = send(ada, preview, "Archive 30")
    assert incident.dead() == 0
    whole = ada.get(link(ada.get(f"/archive?queue={incident.queue}"), "Restore all"))
    assert "Restore 30 dead letters?" in words(whole)
    send(ada, ada.get(link(archived, "Restore…")), "Restore 30")
    assert incident.dead() == 30


def test_a_move_starts_only_after_its_own_preview(console: Api) -> None:
    incident, ada = Incident(console.site), visitor(console, "operator")
    other = console.site.queue()
    refused = send(ada, ada.get(incident.preview), "Start", to_queue="nowhere", slow_start="")
    assert 'id="mistake"' in refused.text
    assert 'value="yes" checked' not in refused.text
    shown = send(ada, refused, "Start", to_queue=other)
    assert (incident.runs(), f"To queue {other}" in words(shown)) == ([], True)
    send(ada, shown, "Start")
    assert console.site.value("select count(*) from rdq.tasks where queue = %s", other) == 3


def test_a_lane_is_redriven_slowly(console: Api) -> None:
    incident, ada = Incident(console.site, 30, lane_by="handler"), visitor(console, "operator")
    lane = ada.get(f"/lanes?queue={incident.queue}&lane=charge")
    send(ada, ada.get(link(lane, "Preview redrive")), "Start the redrive of 30")
    assert incident.runs("done") == [(10,)]


def test_the_count_that_was_seen_limits_the_redrive_and_is_gone_after_it(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    seen = client.get(incident.cause)
    incident.happen(2)
    preview = client.get(link(seen, "Preview redrive of 3"))
    incident.happen(2)
    assert "3 failed as PERMANENT" in words(preview)
    send(client, preview, "Start the redrive of 3")
    assert incident.runs("matched, actor") == [(3, "ada")]
    assert "Preview redrive of 4" in words(client.get(incident.cause))


def test_without_the_tick_for_slow_start_all_are_sent(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    send(client, client.get(incident.preview), "Start", slow_start="")
    assert incident.runs("done") == [(30,)]


def test_a_form_that_is_sent_four_times_at_once_starts_one_redrive(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    preview = client.get(incident.preview)
    with ThreadPoolExecutor() as pool:
        answers = list(pool.map(lambda _: send(client, preview, "Start"), range(4)))
    [(run_id,)] = incident.runs("run_id")
    assert {answer.url.path for answer in answers} == {f"/runs/{run_id}"}


def test_the_second_of_two_people_learns_what_the_first_did(console: Api) -> None:
    incident = Incident(console.site, 30)
    ada, bob = visitor(console, "operator"), visitor(console, "operator", actor="bob")
    preview = bob.get(incident.preview)
    send(ada, ada.get(incident.preview), "Start", reason="the bank is back")
    assert "ada has started a redrive" in words(send(bob, preview, "Start"))
    assert incident.runs() == [(30,)]
    for path in (incident.cause, incident.preview):
        assert "the bank is back" in words(bob.get(path))


def test_nothing_starts_without_a_preview_ticks_rights_or_the_own_origin(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    whole = f"{incident.preview}&until=2999-01-01"
    assert client.post(incident.preview).status_code == 400
    assert client.post(f"{whole}&ticked=yes").status_code == 400
    assert client.post(f"{whole}&preview=sql").status_code == 202
    assert client.post(whole, headers={"sec-fetch-site": "cross-site"}).status_code == 403
    assert visitor(console, "viewer").post(whole).status_code == 403
    assert incident.dead() == 3


def test_a_redrive_is_steered_and_says_what_holds_it_up(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    send(client, client.get(incident.cause), f"Pause {incident.queue}", reason="it grows")
    preview = client.get(incident.preview)
    assert "sends nothing to a paused queue" in words(preview)
    page = send(client, preview, "Start")
    assert incident.runs("state_reason")[0][0].lower() in words(page).lower()
    assert "You have started" in words(page)
    assert "You have started" not in words(client.get(page.url))
    page = send(client, page, "Change the pace", per_second="7")
    for button, state in (("Pause", "PAUSED"), ("Resume", "RUNNING"), ("Cancel", "CANCELLED")):
        page = send(client, page, f"{button} the redrive")
        assert incident.runs("state, options -> 'per_second'") == [(state, 7)]
    assert "Cancelled by ada" in words(page)


def test_a_halted_redrive_is_resumed_only_by_somebody_who_saw_it_halt(console: Api) -> None:
    incident, client = Incident(console.site, 30), visitor(console, "operator")
    preview = client.get(incident.preview)
    path = send(client, preview, "Start").url.path
    incident.halt()
    assert client.post(f"{path}/resume").status_code == 409
    assert "You have resumed" in words(send(client, client.get(path), "Resume the redrive"))


def test_breaking_a_strict_order_takes_a_step_of_its_own(console: Api) -> None:
    incident = Incident(console.site, 1, lane_by="handler", lane_order="strict")
    incident.value("select rdq.skip(task_id) from rdq.dead_letters where queue = %s")
    client = visitor(console, "operator")
    preview = client.get(link(client.get(incident.preview), "Preview a redrive out of order"))
    send(client, preview, "Start")
    assert incident.dead() == 0


def test_a_purge_needs_its_number_and_a_reason_and_can_be_cancelled(console: Api) -> None:
    incident, client = Incident(console.site), visitor(console, "operator")
    incident.happen(1000)
    preview = client.get(link(client.get(incident.cause), "Purge"))
    incident.happen(1)
    assert send(client, preview, "Delete", number="1003").status_code == 400
    assert send(client, preview, "Delete", number="1004", reason="spam").status_code == 400
    assert incident.dead() == 1004
    page = send(client, preview, "Delete", number="1,003", reason="spam")
    assert send(client, preview, "Delete", number="1,003", reason="spam").url == page.url
    assert "Purged 1,000 Not purged 3" in words(send(client, page, "Cancel the purge"))
    assert "spam" in words(client.get("/runs?verb=purge"))
    assert "spam" not in words(client.get("/runs?verb=redrive"))
    assert incident.dead() == 4


def test_a_read_only_console_under_a_prefix_has_its_links_there_and_no_buttons(
    console: Api,
) -> None:
    incident = Incident(console.site)
    with console.site.serve("--read-only", "--prefix", "/ops", env=ENVIRONMENT) as api:
        client = visitor(api, "operator")
        shown = "".join(client.get(path).text for path in ("/", incident.causes, incident.cause))
        assert "no page at this address" in words(client.get("/opsx"))
        assert "This console is read-only" in words(client.get(incident.preview))
    assert "Deaths by code version" in shown
    assert not re.search(r'(href|src|action)="(?!#|/ops/)|/ops/ops|/new|/note', shown)


def test_a_halted_redrive_names_the_tasks_that_wait_for_a_retry(console: Api) -> None:
    incident, ada = Incident(console.site, 30), visitor(console, "operator")
    path = send(ada, ada.get(incident.preview), "Start").url.path
    failed = incident.value("""
        select array_agg(c.task_id::text)
        from rdq.claim(array[%s], 'test', 100) c,
          rdq.fail(c.task_id, c.claim_token, 'KeyError', 'KeyError', retry_after => '1 hour')""")
    tick = "select rdq.tick()"
    wait_until(lambda: console.site.value(tick) and incident.runs("state") == [("HALTED",)])
    page, setback = ada.get(path), "10 of 10 failed again: KeyError, the same cause"
    assert f"{setback}; next attempt in " in words(page)
    assert all(f'href="/tasks/{task_id}"' in page.text for task_id in failed)
    run = console.client("viewer").get(f"/v1{path}").json()
    assert (run["setback"], run["retrying"]) == (setback, 10)
    [failure] = run["failures"]
    assert (sorted(failure["task_ids"]), failure["same_cause"]) == (sorted(failed), True)


def test_a_stored_run_with_a_canary_and_every_action_of_the_audit_are_shown(console: Api) -> None:
    incident, ada = Incident(console.site), visitor(console, "operator")
    run_id = incident.start()
    incident.work(None)
    console.site.db.execute(
        "update rdq.run set window_name = 'canary', window_first = 2, window_growth = null,"
        " halts_early = true, state = 'CANCELLED', state_code = 'trial_failed',"
        " finished_at = now() where run_id = %s",
        [run_id],
    )
    incident.value(
        "select rdq._audit(action, %s, redrive_id => %s) from unnest(%s::text[]) action",
        *(run_id, [*AUDIT_ACTIONS]),
    )
    assert "Redrive of 3 tasks" in words(ada.get(f"/runs/{run_id}").raise_for_status())
    assert str(run_id) in ada.get("/runs").text
    assert console.client("viewer").get(f"/v1/runs/{run_id}").json()["done"] == 3
    first = ada.get(f"/audit?queue={incident.queue}")
    audit = words(first) + words(ada.get(link(first, "Next page")))
    for action in (*AUDIT_ACTIONS, "redrive_where", "retry_now_batch"):
        assert f"Action {action} " in audit


def test_expired_letters_are_sent_only_after_a_preview_with_them(console: Api, site: Site) -> None:
    ada, task = visitor(console, "operator"), letter(site, queue := site.queue())
    late = "update rdq.task set created_at = '2020-01-01', give_up_at = '2020-01-02' where id = %s"
    site.db.execute(late, [task])
    page = ada.get("/runs/redrive/new", params={"queue": queue})
    assert "1 whose deadline has passed" in words(page)
    assert "expired=yes" in page.text
    page = ada.get("/runs/redrive/new", params={"queue": queue, "expired": "yes"})
    assert "Start the redrive of 1" in words(page)


def test_a_scheduled_task_runs_now_only_if_its_box_is_ticked(console: Api, site: Site) -> None:
    ada = visitor(console, "operator")
    task = site.value("select rdq.submit(%s, 'h', 'x', run_at => now() + '9 days')", site.queue())
    for life, (ticked, waits) in enumerate((({}, True), ({"run_now": "yes"}, False))):
        site.db.execute("select rdq.cancel(%s)", [task])
        assert "Run it now instead" in words(ada.get(f"/tasks/{task}"))
        ada.post(f"/tasks/{task}/redrive", data={"if_life": life, **ticked})
        assert site.value("select due_at > now() from rdq.due where task_id = %s", task) is waits
