"""What an operator sees of a real broker's letters, at the console, in a shell and over HTTP."""

import re
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner

from rdq_admin.cli.program import main
from rdq_admin.operations.wording import brokers
from tests.brokers.contract import consumed, numbered
from tests.brokers.intakes import PATIENCE, Intake, Letters
from tests.brokers.test_redis import driver, redis_server  # noqa: F401
from tests.support.browsers import visitor, words
from tests.support.waiting import wait_until


class Operator:
    def __init__(self, console):
        self.site, self.browser = console.site, visitor(console, "operator")
        self._client = console.client("viewer")

    def shell(self, line, exits=0):
        result = CliRunner().invoke(main, line.split(), env={"RDQ_DSN": self.site.dsn})
        assert result.exit_code == exits, result.output
        return " ".join(result.output.split())

    def page(self, path):
        return words(self.browser.get(path).raise_for_status())

    def api(self, path):
        return self._client.get(f"/v1{path}").raise_for_status().json()

    def wait(self, query):
        wait_until(lambda: self.site.value(query), PATIENCE)


def test_a_letter_is_followed_from_its_broker_and_back(console, driver, tmp_path):  # noqa: F811
    me, letters, to = Operator(console), Letters(console.site.db), driver.destination
    entries = driver.dead_letter(numbered(driver, range(3)))
    driver.call("XDEL", driver.stream, entries[0])
    with Intake(me.site.dsn, tmp_path, {"q": {**driver.settings, "window": "1s"}}) as intake:
        lost, *_ = sorted(letters.wait_for_dead(3), key=lambda d: d.error_class != "PERMANENT")
        wait_until(lambda: not driver.pending(), PATIENCE)
        driver.call("XGROUP", "DELCONSUMER", driver.stream, "billing", "one")
        me.wait("select unheard <> '{}' from rdq.sources")

        preview = me.shell("dlq redrive --queue q --dry-run", exits=3)
        for shown in (preview, me.page("/runs/redrive/new?queue=q&until=0s")):
            assert f"2 will be sent back to {to} (redis)" in shown
            assert "1 cannot be sent back" in shown
            assert "No consumer listens there now" in shown
        assert "it cannot be sent back" in me.shell(f"dlq show {lost.task_id}")
        assert "because its consumer gave up on it" in me.page(f"/tasks/{lost.task_id}")
        assert len(me.api("/dead-letters?dead_reason=DEAD_LETTERED")["items"]) == 3
        me.shell(f"dlq purge {lost.task_id} --reason lost --yes")

        me.shell("dlq redrive --queue q --yes")
        me.wait("select sent = 2 from rdq.sources")
        run = me.site.value("select run_id from rdq.runs where verb = 'redrive'")
        first = me.site.value("select task_id from rdq.trip order by locator::text limit 1")
        silence = f"waiting for its window; no consumer listens on {to}"

        for shown in (
            *(me.shell(f"{verb} {first}") for verb in ("task show", "task why", "dlq show")),
            me.shell(f"runs show {run}"),
            me.page(f"/tasks/{first}"),
            me.page(f"/runs/{run}"),
        ):
            assert silence in shown
            assert f"ent back to {to}" in shown
            assert "lease ends" not in shown
        for shown in (me.shell(f"task why {first}"), me.page(f"/tasks/{first}")):
            assert "It waits for its group to acknowledge the entry" in shown
            assert "task settle" in shown
        for shown in (me.shell(f"dlq show {first}"), me.page(f"/tasks/{first}")):
            assert "a name longer than the body" in shown
        assert "header" in me.shell("task search tenant=a")
        for shown in (me.shell("task list q IN_FLIGHT"), me.page("/queues/q?status=IN_FLIGHT")):
            assert to in shown
            assert "lease" not in shown.partition("Settings")[0].lower()
        assert "lease_expires_at -" in me.shell(f"task show {first}")
        listed = me.api("/queues/q/tasks?status=IN_FLIGHT")["items"]
        assert [(each["destination"], bool(each["sent_at"])) for each in listed] == [(to, True)] * 2
        assert me.api("/queues/q")["source"]["unheard"] == [to]
        wait_until(lambda: intake.metric("rdq_queue_sent_back") == 2, PATIENCE)

        returned = consumed(driver, 2)
        me.wait("select state = 'DONE' and undecided = 0 from rdq.runs where verb = 'redrive'")
        assert "2 succeeded (presumed)" in me.shell(f"runs watch {run}")
        assert "Every task has succeeded (presumed)" in me.page(f"/runs/{run}")
        assert me.api(f"/runs/{run}")["presumed"] == "ALL"
        assert me.api(f"/tasks/{first}")["presumed"] is True
        for line in ("queue list", "top --once", "runs list", f"dlq history {first}"):
            assert "presumed" in me.shell(line)
        for path in ("/", "/queues", "/queues/q", f"/tasks/{first}"):
            assert "presumed" in me.page(path)

        driver.dead_letter(returned[:1])
        [late] = letters.wait_for_dead(1)
    assert f"failed later, as {late.task_id}" in me.shell(f"dlq history {first}")
    assert f'href="/tasks/{late.task_id}"' in me.browser.get(f"/tasks/{first}").text
    assert f'href="/tasks/{first}"' in me.browser.get(f"/tasks/{late.task_id}").text
    assert f"a redrive sends it back to {to} (redis)" in me.shell(f"dlq show {late.task_id}")
    assert "sends dead letters back to redis" in me.page(f"/causes/{late.fingerprint}")
    assert "Send again" in me.page(f"/tasks/{first}")
    me.shell(f"dlq purge {late.task_id} --reason copy --yes")
    assert "is DEAD" in me.shell(f"task settle {first} failed")


def test_nothing_calls_a_presumed_success_delivered(console, driver, tmp_path):  # noqa: F811
    me, letters = Operator(console), Letters(console.site.db)
    letters.alter(recover={"every": "1 second"})
    letters.db.execute("update rdq.recovery_queue set since = since - interval '1 day'")
    driver.dead_letter(numbered(driver, range(3)))
    with Intake(me.site.dsn, tmp_path, {"q": {**driver.settings, "window": "300ms"}}):
        consumed(driver, 1)
        me.wait("select count(*) from rdq.recoveries() where delivered = 1 and summary ~ 'waits'")
        cause = f"/causes/{me.site.value('select fingerprint from rdq.recoveries()')}?queue=q"
        shown = [me.shell("recovery list"), me.shell("top --once"), me.page(cause)]
        shown.append(me.api("/recoveries")["items"][0]["summary"])
        for text in shown:
            assert "1 of 3 sent back, and none returned" in text
        consumed(driver, 2)
        me.wait("select count(*) = 0 from rdq.recoveries()")
    assert "3 sent back and not returned" in me.page("/audit")
    for text in (*shown, me.shell("task search tenant=a"), me.page(cause)):
        assert not re.search("delivered(?!, given_up| bigint)", text, re.I)  # a page shows its SQL


@pytest.mark.parametrize(
    ("alive", "unheard", "minutes", "end"),
    [
        (True, [], 1, ", which ends in about 4 min at the earliest"),
        (True, [], 6, ", which ends when consumer and intake have caught up"),
        (True, ["orders"], 1, "; no consumer listens on orders, so no window begins"),
        (False, ["orders"], 1, "no intake is running, so nothing is sent back or presumed"),
    ],
)
def test_a_run_says_how_long_its_letters_wait_or_for_whom(alive, unheard, minutes, end):
    at = datetime(2026, 1, 1, 12, tzinfo=UTC)
    run = {"intake_missing": not alive, "unheard": unheard, "undecided": 1, "sent_to": ["orders"]}
    run["window_ends_at"] = at + timedelta(minutes=5)
    start = "letters were sent back to orders, waiting for its window" if alive else ""
    assert brokers.waits(run, at + timedelta(minutes=minutes)) == start + end
