"""The guide to events works as it is written, with a chat on the loopback interface."""

import json
import re
from types import SimpleNamespace

import aiohttp
import pytest

from rdq_admin.cli.configuration import changes, config_file
from rdq_runner import Handlers, Runner
from rdq_runner.callbacks.requests import trouble
from rdq_runner.callbacks.verdicts import Exchange
from tests.runner.callbacks.receivers import Receiver, answer, in_turn
from tests.support.commands import rdq_runner
from tests.support.documents import blocks, paste, statements
from tests.support.runners import RunnerProcess
from tests.support.waiting import wait_until

PAGE = "docs/guides/events.md"
TOKEN = "xk3jd83hdkeu73hd83jdu3"
FINGERPRINT = re.compile("[0-9a-f]{16}")


def die(db, error_type, message, count=1):
    error = json.dumps({"type": error_type, "message": message, "class": "PERMANENT"})
    db.execute(
        "select rdq.submit('payments', 'charge', 'x', lane => 'acme', error => %s)"
        " from generate_series(1, %s)",
        [error, count],
    )


def count(db, query):
    return db.execute(f"select count(*) from {query}".encode()).fetchone()[0]


def test_a_chat_gets_one_message_for_each_cause_and_its_url_stays_secret(
    database, db, tmp_path, monkeypatch
):
    paste(database, blocks(PAGE, "sql")[0])
    db.execute("""select rdq.alter_queue('alerts', '{"backoff_base": 0}')""")
    echo = answer(503, f"Location: /hooks/{TOKEN}", body=f"no hook {TOKEN}".encode())
    with Receiver(in_turn(echo, answer(200))).running() as chat:
        monkeypatch.setenv("CHAT_WEBHOOK_URL", f"{chat.url}s/{TOKEN}")
        options = ("--allow-destination", "127.0.0.1", "--log-level", "info", "--log-errors")
        with RunnerProcess(database, tmp_path, *options, queue="alerts") as runner:
            die(db, "Declined", "card 4242 has expired", 100)
            wait_until(lambda: len(chat.requests) == 2)
            die(db, "OSError", f"cannot post to {chat.url}s/{TOKEN}", 100)
            wait_until(lambda: count(db, "rdq.tasks where status = 'SUCCEEDED'") == 2)
    refused, first, second = chat.requests
    assert refused.body == first.body
    assert first.line.startswith(f"POST /hooks/{TOKEN} ")
    assert first.fields["content-type"] == "application/json"
    [shown] = blocks(PAGE, "text")
    assert FINGERPRINT.sub("", json.loads(first.body)["text"]) == FINGERPRINT.sub("", shown.strip())
    assert json.loads(second.body)["error_type"] == "OSError"
    assert count(db, "rdq.task where queue = 'alerts'") == 2
    stored = db.execute("""
        select a::text from rdq.attempt a where queue = 'alerts'
        union all select a::text from rdq.audit a union all select e::text from rdq.endpoint e
        """).fetchall()
    assert "no hook [hidden]" in str(stored)
    assert TOKEN not in f"{stored} {runner.output} {second.body}"


def test_the_test_message_reaches_the_chat(database, db, tmp_path, monkeypatch):
    send, look = blocks(PAGE, "sql", "Send a test message")
    paste(database, blocks(PAGE, "sql")[0] + send)
    assert db.execute(look).fetchall() == [("PENDING", None)]
    with Receiver(answer(200)).running() as chat:
        monkeypatch.setenv("CHAT_WEBHOOK_URL", chat.url)
        with RunnerProcess(database, tmp_path, "--allow-destination", "127.0.0.1", queue="alerts"):
            wait_until(lambda: db.execute(look).fetchall() == [("SUCCEEDED", None)])
    assert [json.loads(one.body) for one in chat.requests] == [{"text": "A test from rdq"}]


@pytest.mark.parametrize(
    ("url", "outcome", "says"),
    [
        ("", "RELEASED", "the variable CHAT_WEBHOOK_URL does not contain an http or https URL"),
        (f"http://127.0.0.1:99999/{TOKEN}", "FAILED", "the URL is invalid"),
    ],
)
def test_a_wrong_variable_is_not_quoted(database, db, monkeypatch, caplog, url, outcome, says):
    paste(database, blocks(PAGE, "sql")[0])
    monkeypatch.setenv("CHAT_WEBHOOK_URL", url)
    die(db, "E", "m")
    query = "select outcome, message, a::text from rdq.attempt a where queue = 'alerts'"
    runner = Runner(dsn=database, queues=["alerts"], handlers=Handlers())
    runner.start()
    try:
        attempt = wait_until(lambda: db.execute(query).fetchone())
    finally:
        runner.stop(grace=0)
    assert attempt[0] == outcome
    assert says in attempt[1]
    assert TOKEN not in attempt[2] + caplog.text


def test_an_error_of_the_library_does_not_quote_the_path():
    url = f"https://chat.example/hooks/{TOKEN}"
    lost = aiohttp.ClientOSError(32, f"Can not write request body for {url}")
    assert trouble(lost, Exchange(sent=True), 1).message.endswith("for https://chat.example/")
    assert trouble(aiohttp.InvalidURL(url), Exchange(), 1).message.endswith("chat.example/")


def test_the_functions_get_their_events(database, db):
    paste(database, statements(PAGE))
    db.execute("""select rdq.alter_queue('payments', '{"breaker": {"sample": 1}, "max_attempts": 1,
        "on_event": {"queue": "alerts", "handler": "page"}}')""")
    seen = []

    async def send(text):
        seen.append(text)

    helpdesk = SimpleNamespace(open=lambda title, reference: seen.append(f"{title} {reference}"))
    names = {"helpdesk": helpdesk, "pager": SimpleNamespace(send=send)}
    exec(blocks(PAGE, "python")[0], names)
    [(task_id,)] = db.execute("select rdq.submit('payments', 'charge', 'x', lane => 'acme')")
    db.execute("select rdq.fail(task_id, claim_token, 'Down') from rdq.claim('{payments}', 'w')")
    runner = Runner(dsn=database, queues=["alerts"], handlers=names["handlers"])
    runner.start()
    try:
        wait_until(lambda: count(db, "rdq.tasks where status = 'SUCCEEDED'") == 3)
    finally:
        runner.stop(grace=0)
    assert sorted(seen) == ["acme is down", f"charge failed: Down {task_id}"]


def test_the_file_and_the_command_make_the_same_setting(database, db, tmp_path):
    file = tmp_path / "rdq.toml"
    file.write_text("""
        queues.payments.on_event = { queue = "alerts", handler = "chat" }
        queues.alerts = {}
        endpoints.alerts.chat.url = "env:CHAT_WEBHOOK_URL"
        """)
    changes.apply(db, config_file.load(file))
    db.execute("""select rdq.alter_queue('payments', '{"on_event": null}')""")
    setting = 'on_event={"queue": "alerts", "handler": "chat"}'
    done = rdq_runner("queue", "alter", "payments", setting, RDQ_DSN=database)
    assert done.returncode == 0, done.stderr
    assert changes.apply(db, config_file.load(file)).made == []


def test_a_file_may_name_targets_in_any_order_but_no_unknown_one(db, tmp_path):
    file = tmp_path / "rdq.toml"
    text = """
        queues.a.on_dead = { queue = "z", handler = "h" }
        queues.z.on_event = { queue = "a", handler = "h" }
        """
    file.write_text(text.replace('"z"', '"y"'))
    with pytest.raises(config_file.ConfigurationError, match='queue "y" does not exist'):
        changes.apply(db, config_file.load(file))
    file.write_text(text)
    changes.apply(db, config_file.load(file))
    targets = "select on_dead ->> 'queue', on_event ->> 'queue' from rdq.queues order by queue"
    assert db.execute(targets).fetchall() == [("z", None), (None, "a")]
