"""A name that is copied from a chat message works, or is refused with the reason."""

import json
import re

import psycopg
import pytest

from tests.admin.cli.conftest import Rdq
from tests.conftest import Connection

TYPE = "bank.pay.<locals>.Declined"


def announced(db: Connection, lane: str, message: str = "no") -> tuple[str, str, str]:
    """Let a task die, and return its lane, error type and message as the chat shows them."""
    hook = json.dumps({"on_dead": {"queue": "alerts", "handler": "chat"}})
    db.execute("select rdq.create_queue('alerts'), rdq.create_queue('q', %s)", [hook])
    for kind in ("PERMANENT", "TRANSIENT"):
        error = json.dumps({"type": TYPE, "message": message, "class": kind})
        payload = json.dumps({"to": message})
        submit = "select rdq.submit('q', 'shop.send', %s::json, lane => %s, error => %s)"
        db.execute(submit, [payload, lane, error])
    [(text,)] = db.execute("select payload ->> 'text' from rdq.payloads where payload ? 'kind'")
    handler, queue, lane, error = re.findall("`(.*?)`", text)
    assert (handler, queue) == ("shop.send", "q")
    error_type, _, message = error.partition(": ")
    return lane, error_type, message


@pytest.mark.parametrize(
    "lane", ["shop.example", "ops@shop", "https://shop.example/hook", "O'Neil & <Co>", "o`neil"]
)
def test_a_copied_lane_is_refused_with_the_reason(rdq: Rdq, db: Connection, lane: str) -> None:
    copied, _, _ = announced(db, lane)
    for words in (
        *(["lane", verb, "q", copied] for verb in ("pause", "resume", "show")),
        *(["lane", verb, "q", copied, "--yes"] for verb in ("redrive", "cancel")),
        ["lane", "set", "q", copied, "weight=2"],
        ["dlq", "list", "--lane", copied],
        ["causes", "--queue", "q", "--lane", copied],
    ):
        assert "copied from a chat" in rdq(*words, exits=1).stderr
    for call in (
        *(f"{name}('q', %s)" for name in ("lane_tasks", "lane_health")),
        "start_run('redrive', jsonb_build_object('queue', 'q', 'lane', %s::text))",
        "pause_lane('q', %s, null, null, now())",
        "resume_lane('q', %s, null, now())",
    ):
        with pytest.raises(psycopg.Error, match="copied from a chat"):
            db.execute(f"select rdq.{call}", [copied])
    assert db.execute("select from rdq.lane").rowcount == 0


def test_the_refusal_has_the_name_to_use(rdq: Rdq, db: Connection) -> None:
    copied, _, _ = announced(db, "shop.example")
    assert '"shop.example"' in rdq("lane", "pause", "q", copied, exits=1).stderr
    assert "copied from a chat" in rdq("submit", "q", "h", "1", "--lane", copied, exits=2).stderr


@pytest.mark.parametrize("lane", ["shop.example", "A&B"])
def test_a_lane_that_really_has_such_a_name_is_paused(rdq: Rdq, db: Connection, lane: str) -> None:
    copied, _, _ = announced(db, lane)
    db.execute("select rdq.submit('q', 'h', 'x', lane => %s)", [copied])
    assert rdq("lane", "pause", "q", copied).stderr == ""
    assert db.execute("select lane from rdq.lane").fetchall() == [(copied,)]


def test_a_pause_warns_if_the_lane_has_no_tasks(rdq: Rdq, db: Connection) -> None:
    copied, _, _ = announced(db, "two  spaces")
    for lane in (copied, "not yet \uff06 here"):
        assert "has no tasks" in rdq("lane", "pause", "q", lane).stderr


def test_a_resume_warns_only_of_a_lane_that_has_no_tasks_and_was_not_stopped(
    rdq: Rdq, db: Connection
) -> None:
    announced(db, "globex")
    rdq("lane", "pause", "q", "empty")
    for lane, is_warned in {"globx": True, "globex": False, "empty": False}.items():
        assert ("has no tasks" in rdq("lane", "resume", "q", lane).stderr) == is_warned


@pytest.mark.parametrize("message", ["kim@shop.example", "'<' is not supported", "a \u203a b"])
def test_a_copied_error_selects_its_tasks(rdq: Rdq, db: Connection, message: str) -> None:
    _, error_type, message = announced(db, "l", message)
    for function in ("dlq_list", "retry_list"):
        for key, value in {"error_type": error_type, "message": message}.items():
            chosen = json.dumps({"queue": "q", key: value})
            assert db.execute(f"select from rdq.{function}(%s)", [chosen]).rowcount == 1
    rules = json.dumps([{"match": error_type, "class": "TRANSIENT"}])
    queue = json.loads(rdq("queue", "alter", "q", f"error_rules={rules}", "--json").stdout)
    assert queue["error_rules"][0]["match"] == TYPE


def test_a_copied_address_is_found_and_erased(rdq: Rdq, db: Connection) -> None:
    address, _, _ = announced(db, "kim@shop.example", "kim@shop.example")
    listed = rdq("dlq", "list", "--queue", "q", "--where", f'to="{address}"')
    assert "copied from a chat" in listed.stderr
    db.execute("select rdq.pause_queue('q', 'for kim@shop.example')")
    rdq("erase", address, "--yes")
    assert db.execute("select from rdq.tasks").rowcount == 0
    assert db.execute("select from rdq.queues where pause_reason ~ 'kim'").rowcount == 0


def test_an_address_that_really_has_an_invisible_space_is_erased(rdq: Rdq, db: Connection) -> None:
    address = "kim@\u200bshop.example"
    db.execute("select rdq.create_queue('q')")
    for is_escaped in (True, False):
        rdq("submit", "q", "h", json.dumps({"to": address}, ensure_ascii=is_escaped))
    rdq("erase", address, "--yes")
    assert db.execute("select from rdq.tasks").rowcount == 0
