"""The command line says how a cause stands, and shows and steers its recovery."""

import json
import re
from pathlib import Path

import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection
from tests.support.dead_letters import BAD_GATEWAY, Dead
from tests.support.waiting import wait_until


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        ("true", {"every": "00:05:00", "within": "72:00:00"}),
        ('{ every = "1 minute", within = "1 day" }', {"every": "00:01:00", "within": "24:00:00"}),
        ("false", None),
    ],
)
def test_a_file_gives_the_setting_once(
    rdq: Rdq, tmp_path: Path, written: str, stored: object
) -> None:
    def shown() -> object:
        return json.loads(rdq("queue", "show", "q", "--json").stdout)["recover"]

    config = tmp_path / "rdq.toml"
    config.write_text(f"[queues.q]\nrecover = {written}\n")
    assert "recover = " in rdq("apply", "--config", config).stdout
    assert "recover" not in rdq("apply", "--config", config, "--dry-run").stdout
    assert shown() == stored
    config.write_text("[queues.q]\n")
    rdq("apply", "--config", config)
    assert shown() is None


def test_a_cause_says_how_it_stands_until_it_is_delivered(rdq: Rdq, dead: Dead) -> None:
    cause = dead.outage(30, lane="globex")
    which = ("--queue", "payments", "--cause", cause)
    assert re.search(r"lane 'globex': recovering; next probe in \d+ min", rdq("causes").stderr)
    assert re.search(r"globex +failing.*globex +30", rdq("top").stdout, re.DOTALL)
    assert "globex" in rdq("lane", "list").stdout
    [lane] = json.loads(rdq("dlq", "standing", *which, "--json").stdout)
    assert (lane["lane"], lane["dead_letters"]) == ("globex", 30)
    assert "lane 'globex': it goes on" in rdq("causes").stderr

    dead.probe(succeed=True)
    [row] = json.loads(rdq("recovery", "list", *which, "--json").stdout)
    assert (row["state"], row["delivered"], row["tasks"]) == ("SENDING", 1, 29)
    assert re.search(r"globex +OVER", rdq("dlq", "standing", *which).stdout)


def test_causes_marks_every_cause_that_is_recovering(rdq: Rdq, db: Connection) -> None:
    db.execute("""select rdq.create_queue('q', '{"recover": true, "max_attempts": 1}')""")
    db.execute("select rdq.submit('q', 'h' || n, 'x') from generate_series(1, 5) n")
    db.execute("select rdq.fail(task_id, claim_token, 'Timeout') from rdq.claim('{q}', 'test', 5)")
    db.execute("select rdq.tick()")
    assert rdq("causes").stderr.count("recovering; ") == 5


def test_causes_begins_with_what_needs_a_person_and_gives_each_reason_once(
    rdq: Rdq, db: Connection
) -> None:
    db.execute("""select rdq.create_queue('q', '{"recover": true, "max_attempts": 1}')""")
    db.execute("""select rdq.create_queue('pay', '{"max_attempts": 1}')""")
    db.execute("select rdq.submit('q', 'h' || n % 3, 'x') from generate_series(1, 6) n")
    db.execute("select rdq.submit('pay', 'charge' || n, 'x') from generate_series(1, 2) n")
    db.execute(
        "select rdq.report(array_agg(task_id), array_agg(claim_token), array_agg(%s::jsonb))"
        " from rdq.claim('{q,pay}', 'test', 100)",
        ['{"type": "http.503", "class": "TRANSIENT"}'],
    )
    db.execute("select rdq.tick()")
    # A lease shows that the queue has a worker.
    db.execute("select rdq.submit('q', 'other', 'x')")
    db.execute("select rdq.claim('{q}', 'test', 1)")
    db.execute("update rdq.lease set expires_at = now() + '1 hour'")
    said = rdq("causes").stderr
    assert re.match(r"(\ncause \w+: http.503 in charge\d){2}\n  needs a person: Redrive", said)
    assert (said.count("Check on the service"), said.count("tries each task")) == (3, 1)


def test_each_command_shows_the_latest_error_whole(rdq: Rdq, dead: Dead, db: Connection) -> None:
    dead.outage(3)
    dead.probe(succeed=False)
    message = "a long preamble, " * 10 + "no-credit"
    db.execute("update rdq.attempt set error_type = 'E', message = %s where extra > ''", [message])
    for words in (["causes"], ["recovery", "list"], ["top"]):
        result = rdq(*words)
        assert (result.stdout + result.stderr).count("no-credit") == 1, words
    [cause] = json.loads(rdq("causes", "--json").stdout)
    assert cause["latest_error"] == cause["advice"][0]["latest_error"] == f"E: {message}"

    notices: list[str | None] = []
    db.add_notice_handler(lambda notice: notices.append(notice.message_primary))
    db.execute("table rdq.causes")
    assert [str(notice).partition("has failed of ")[2] for notice in notices] == [
        "another error: E"
    ]


def test_a_history_says_which_attempt_was_a_probe(rdq: Rdq, dead: Dead, db: Connection) -> None:
    dead.outage(1)
    dead.probe(succeed=False)
    [(task_id,)] = db.execute("select task_id from rdq.dead")
    _, own, probe = rdq("dlq", "history", task_id).stdout.splitlines()
    assert ("probe" in own, probe.endswith("(a probe of recovery) Bad Gateway")) == (False, True)
    db.execute("update rdq.attempt set error_type = 'Slow', message = 'late' where extra > ''")
    shown = " ".join(rdq("dlq", "show", task_id).stdout.split())
    assert re.search("error_type Slow .*a probe of recovery died_of .*: Bad Gateway", shown)


def test_it_says_until_when_rdq_keeps_trying_unless_the_lane_is_cancelled(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    def said() -> list[bool]:
        preview = rdq("dlq", "redrive", "--dry-run", "--task", task_id, exits=3)
        results = rdq("task", "why", task_id), rdq("dlq", "show", task_id), preview
        texts = (" ".join(result.output.split()) for result in results)
        return [bool(re.search(r"keeps trying .* until \d{4}-", text)) for text in texts]

    dead.outage(3, lane="globex")
    [(task_id,)] = db.execute("select task_id from rdq.dead limit 1")
    assert said() == [True] * 3
    result = rdq("lane", "cancel", "payments", "globex", "--yes", "--json")
    assert json.loads(result.stdout)["done"] == 3
    assert said() == [False] * 3
    assert "Recovery is on, but does not take" in rdq("task", "why", task_id).stdout


def test_a_person_stops_and_resumes_a_recovery(rdq: Rdq, dead: Dead) -> None:
    cause = dead.outage(2)
    said = rdq("recovery", "stop", "payments", cause, "--reason", "why", "--actor", "ada").stdout
    [row] = json.loads(rdq("recovery", "list", "--json").stdout)
    assert (row["state"], row["stopped_by"], row["stop_reason"]) == ("STOPPED", "ada", "why")
    assert "stopped by ada" in rdq("causes").stderr
    rdq(*said.partition("rdq-runner ")[2].split())
    assert "RESTING" in rdq("recovery", "list").stdout
    assert "why" in rdq("audit", "--action", "stop_recovery").stdout

    rdq("recovery", "stop", "payments", "0123456789abcdef", exits=4)
    refusal = rdq("recovery", "stop", "mails", cause, exits=1).stderr
    assert "rdq-runner queue alter mails recover=true" in refusal


@pytest.mark.parametrize("by_person", [False, True])
def test_only_a_run_that_a_person_has_cancelled_reads_so(
    rdq: Rdq, dead: Dead, db: Connection, by_person: bool
) -> None:
    dead.outage(40)
    dead.probe(succeed=True)
    [(run_id,)] = db.execute("select run_id from rdq.runs")
    if by_person:
        rdq("runs", "cancel", run_id)
    else:
        dead.work(succeed=False, failure=BAD_GATEWAY)
        dead.tick()
    for words in (("runs", "list"), ("runs", "show", run_id)):
        assert ("CANCELLED" in rdq(*words).output) is by_person
    shown = rdq("runs", "show", run_id).output
    assert ("recovery rests" in shown, "died again" in shown) == (not by_person, False)


def test_a_run_that_has_waited_for_snoozes_blames_no_outage(
    rdq: Rdq, dead: Dead, db: Connection
) -> None:
    dead.outage(110)
    dead.probe(succeed=True)
    snooze = "select rdq.snooze(task_id, claim_token, '1 day') from rdq.claim(null, 'w', 100)"
    age = "update rdq.run set sent_at = now() - interval '2 hours' where state = 'RUNNING'"

    def has_ended() -> bool:
        db.execute(snooze)
        dead.tick()
        return not db.execute(age).rowcount

    wait_until(has_ended)
    [(run_id,)] = db.execute("select run_id from rdq.run")
    assert "tasks that have snoozed, so this run" in rdq("runs", "show", run_id).output
