"""The integration for Sentry, with the real SDK and a transport that keeps its events.

Sentry patches the standard library for good, so one runner in a process of its own meets all cases.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner.sentry.scrubbing import scrubbed, without_own_queries

KINDS = ("thread", "coroutine", "child", "transaction", "async-transaction")
APPLICATION = """
import json, os, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
import sentry_sdk
from rdq_runner import Handlers
from rdq_runner.sentry import RdqIntegration
from rdq_runner.testing import Sandbox
from sentry_handlers import introduce, own_scope, tell, work, work_async

printing = threading.Lock()

class Local(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with printing:
                print(json.dumps(event | {"envelope": envelope.headers}), flush=True)

sentry_sdk.init(
    "http://key@localhost/1", transport=Local, auto_enabling_integrations=False,
    attach_stacktrace=True,
    integrations=[RdqIntegration()],
)
sentry_sdk.set_tag("region", "eu")
sentry_sdk.set_context("order", {"of": "nobody"})
sentry_sdk.set_extra("card", "none")
handlers = Handlers()
handlers.around(own_scope)
handlers.handler("thread")(work)
handlers.handler("coroutine")(work_async)
handlers.handler("child", isolation="process", concurrency=1)(work)
handlers.handler("transaction", transactional=True, concurrency=1)(work)
handlers.handler("async-transaction", transactional=True, concurrency=1)(work_async)
handlers.handler("slow", timeout=0.01)(lambda task: task.cancellation.wait())
handlers.handler("telling")(tell)
handlers.handler("good")(introduce)
handlers.after(lambda task, report: task.handler == "good" and 1 / 0)

server = ThreadingHTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler)  # it answers 501
threading.Thread(target=server.serve_forever, daemon=True).start()
secret = os.environ["SECRET"]
payload = {"card": secret, "url": f"http://127.0.0.1:{server.server_port}/{secret}?a={secret}"}
with Sandbox(os.environ["RDQ_DSN"]) as rdq:
    for has_own_scope in (False, True):
        for name in handlers:
            rdq.submit("q", name, payload | {"has_own_scope": has_own_scope})
"""


def test_each_death_is_one_event_with_its_own_context_and_no_secret(rdq, tmp_path):
    rdq.create_queue("q", max_attempts=2, ladder=["0 seconds"])
    (tmp_path / "application.py").write_text(APPLICATION)
    helpers = Path(__file__).with_name("sentry_handlers.py")
    (tmp_path / helpers.name).write_text(helpers.read_text())
    secret = uuid4().hex
    run = "-m rdq_runner run --queue q --handlers application --until-idle --dsn"
    done = subprocess.run(
        [sys.executable, *run.split(), make_conninfo(rdq.dsn, sslpassword=secret)],
        cwd=tmp_path,
        env=os.environ | {"RDQ_DSN": rdq.dsn, "SECRET": secret},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    assert done.stdout.count(secret) == 0, done.stdout.partition(secret)[0][-200:]
    events = [json.loads(line) for line in done.stdout.splitlines()]
    logged = [event["fingerprint"] for event in events if "logger" in event]
    assert logged == [["rdq", "hook failed after the report"]] * 2

    messages = [event["threads"]["values"][0] for event in events if "message" in event]
    assert [each["stacktrace"]["frames"][-1]["function"] for each in messages] == ["say"] * 4

    deaths = [event for event in events if "rdq.dead_reason" in event.get("tags", {})]
    captured = [event for event in events if event.get("tags", {}).get("by") == "handler"]
    assert len(events) == len(logged + messages + deaths + captured)
    assert sorted(event["transaction"] for event in deaths) == sorted([*KINDS, "slow"] * 2)
    assert all(event["exception"]["values"][-1]["mechanism"]["handled"] for event in captured)
    handlers = {str(task.id): task.handler for task in rdq.submitted()}
    for event in deaths:
        tags, error = event["tags"], event["exception"]["values"][-1]
        task_id = tags["rdq.task_id"]
        assert [each for each in handlers if each in str(event)] == [task_id]
        assert (tags["rdq.handler"], tags["region"]) == (handlers[task_id], "eu")
        assert tags["rdq.dead_reason"]
        assert (error["mechanism"]["type"], error["mechanism"]["handled"]) == ("rdq", False)
        if handlers[task_id] == "slow":
            assert event["fingerprint"] == ["rdq", "slow", "rdq_runner.TimedOut"]
            continue
        assert (event["user"], tags[task_id]) == ({"id": task_id}, "mine")
        assert (event["contexts"]["order"], event["extra"]["card"]) == ({"of": task_id}, "a card")
        assert error["value"].startswith("no answer from http://127.0.0.1:")
        assert error["stacktrace"]["frames"][-1]["function"] == "fail"
        *calls, request = event["breadcrumbs"]["values"]
        assert [each["message"] for each in calls] == [f"{task_id} 2", "true", "select %s, ?"]
        assert request["data"]["http.response.status_code"] == 501


@pytest.mark.parametrize(
    "statement",
    [
        "create temp table t (c text unique); insert into t values ('4111'), ('4111')",
        "create temp table t (c text, d text not null); insert into t values ('4111')",
        "select '4111' from nowhere",
        """select '{"card": "4111", }'::text::json""",
    ],
)
def test_an_error_of_postgresql_loses_the_rows_and_queries_that_it_quotes(db, statement):
    with pytest.raises(psycopg.Error, match="4111") as caught:
        db.execute(statement)
    event = scrubbed({"exception": {"values": [{"value": str(caught.value)}]}})
    words = re.sub(r'"\w+"', "<value>", caught.value.diag.message_primary)
    assert event["exception"]["values"] == [{"value": words}]


@pytest.mark.parametrize(
    ("message", "sent"),
    [
        ("int() with base 10: 'Kim O\\'Lee'", "int() with base 10: <value>"),
        ("kim@shop.example can't pay with 4111-1111 (402)", "<value> can't pay with <value> (402)"),
        ("503 for url: https://a:b@h1.example:8/key?a=b", "503 for url: https://h1.example:8/"),
        ("422 {'input':\n Kim}", "422 <value>"),
        ("Key (name)=(Kim Lee) exists", "Key (name)=(<value>"),
        (
            "[type=missing, input_value=Kim]\nsee there",
            "[type=missing, input_value=<value>\nsee there",
        ),
        ('cut in "Kim L', "cut in <value>"),
    ],
)
def test_a_message_keeps_only_its_plain_words_codes_and_hosts(message, sent):
    event = scrubbed({"exception": {"values": [{"value": message}]}})
    assert event["exception"]["values"] == [{"value": sent}]


def test_an_event_that_cannot_be_scrubbed_loses_all_that_sentry_has_collected():
    event = {"tags": {"a": "b"}, "extra": {"card": "4111"}, "breadcrumbs": "of an unknown form"}
    assert scrubbed(event) == {
        "tags": {"a": "b"},
        "message": "rdq could not scrub this event: AttributeError",
        "threads": {"values": []},
    }


def test_a_process_that_only_submits_loses_only_the_parameters_of_that_query():
    own, other = (
        {"category": "query", "message": f"select {name}(%s)", "data": {"db.params": ["4111"]}}
        for name in ("rdq.submit", "length")
    )
    event = without_own_queries({"breadcrumbs": {"values": [own, other]}})
    assert [each["data"] for each in event["breadcrumbs"]["values"]] == [
        {},
        {"db.params": ["4111"]},
    ]
