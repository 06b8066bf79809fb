"""A sandbox runs attempts as a runner does, and leaves every decision to the database."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import psycopg
import pytest

from rdq_runner import Handlers, Permanent, Task, Transient
from rdq_runner.testing import Sandbox, make_task
from tests.conftest import Connection
from tests.support.passing import let_pass
from tools.template import acting_as_owner

handlers = Handlers()


@handlers.handler("parse")
def parse(task: Task) -> None:
    task.json()["order"]


@handlers.handler("busy")
def busy(task: Task) -> None:
    raise Transient("come back later", retry_after=900, detail={"status": 429})


@handlers.handler("hang")
async def hang(task: Task) -> None:
    await asyncio.Event().wait()


@handlers.handler("again", transactional=True)
def again(task: Task, connection: Connection) -> None:
    connection.execute("select rdq.submit('q', 'again', '')")
    if task.text:
        raise Permanent(task.text)


@pytest.fixture
def rdq_dsn(database: str) -> str:
    """The plugin's sandbox gets the usual database of a test, and no superuser's rights."""
    return acting_as_owner(database)


def test_a_made_task_has_the_payload_of_a_submitted_one(rdq: Sandbox) -> None:
    rdq.create_queue("q")
    payloads = ({"name": "Zoë"}, "text", b"\0")
    for payload in payloads:
        rdq.submit("q", "parse", payload, lane="a")
    made = [make_task(payload, lane="a") for payload in payloads]
    assert [(t.payload, t.content_type, t.headers, t.lane) for t in rdq.submitted()] == [
        (t.payload, t.content_type, t.headers, t.lane) for t in made
    ]


def test_a_withdrawn_task_is_not_among_the_submitted(rdq: Sandbox) -> None:
    rdq.create_queue("q")
    _, kept = (rdq.submit("q", "parse", "", dedupe_key=key) for key in (1, 2))
    assert rdq.withdraw("q", 1).withdrawn == 1
    assert [task.id for task in rdq.submitted()] == [kept]


def test_the_queue_decides_class_delay_and_timeout(rdq: Sandbox) -> None:
    rules = [{"match": "Key*", "class": "TRANSIENT"}]
    rdq.create_queue("q", error_rules=rules, ladder=["7 minutes"], jitter=0)
    rdq.submit("q", "parse", {})
    rdq.submit("q", "busy", {})
    by_rule, by_handler = rdq.drain(handlers)
    assert by_rule.error_class == "TRANSIENT"
    assert by_rule.delay == pytest.approx(420, abs=5)
    assert 'task.json()["order"]' in str(by_rule.stack)
    assert by_handler.detail == {"status": 429}
    assert by_handler.delay == pytest.approx(900, abs=5)
    rdq.create_queue("q", handler_timeout="100 ms")
    rdq.submit("q", "hang", {})
    assert rdq.run_one(handlers).error_type == "rdq_runner.TimedOut"


def test_hooks_surround_an_attempt(rdq: Sandbox) -> None:
    hooked, seen = Handlers(), list[str]()
    hooked.handler("note")(lambda _: seen.append("handler"))

    @hooked.around
    @contextmanager
    def hook(task: Task) -> Iterator[None]:
        seen.append("before")
        yield
        seen.append("after")

    rdq.create_queue("q")
    rdq.submit("q", "note", {})
    attempt = rdq.run_one(hooked)
    assert (attempt.status, attempt.delay) == ("SUCCEEDED", None)
    assert seen == ["before", "handler", "after"]


def crash(task: Task) -> None:
    os._exit(1)


def test_a_crash_of_a_child_process_is_an_attempt(rdq: Sandbox) -> None:
    isolated = Handlers()
    isolated.handler("crash", isolation="process")(crash)
    rdq.create_queue("q")
    rdq.submit("q", "crash", {})
    assert rdq.run_one(isolated).error_type == "rdq_runner.ChildDied"


def test_a_failed_transaction_submits_nothing_and_an_endless_chain_is_cut(rdq: Sandbox) -> None:
    rdq.create_queue("q")
    rdq.submit("q", "again", "fail")
    assert [attempt.status for attempt in rdq.drain(handlers)] == ["DEAD"]
    rdq.submit("q", "again", "")
    with pytest.raises(AssertionError, match="more than 3 attempts"):
        rdq.drain(handlers, limit=3)


def test_the_mistakes_of_a_test_are_named(rdq: Sandbox) -> None:
    rdq.create_queue("q")
    with pytest.raises(psycopg.Error, match='queue "p" does not exist'):
        rdq.submitted("p")
    with pytest.raises(AssertionError, match="no task can start"):
        rdq.run_one(handlers)
    with pytest.raises(ValueError, match="cannot advance"):
        rdq.advance(-1)
    task_id = rdq.submit("q", "prase", {})
    with pytest.raises(AssertionError, match="needs the handler 'prase'"):
        rdq.drain(handlers)
    assert rdq.status(task_id) == "PENDING"


def test_a_database_that_is_not_named_for_tests_is_refused(server_dsn: str) -> None:
    with pytest.raises(ValueError, match="may not be meant for tests"):
        Sandbox(psycopg.conninfo.make_conninfo(server_dsn, dbname="postgres"))


def test_time_passes_for_rates_and_deadlines(rdq: Sandbox) -> None:
    rdq.create_queue("q", lane_per_second=0.01, give_up_after="1 hour")
    *_, last = [rdq.submit("q", "parse", {"order": n}, lane="a") for n in range(3)]
    assert len(rdq.drain(handlers)) == 1
    rdq.advance(100)
    assert len(rdq.drain(handlers)) == 1
    rdq.advance(timedelta(hours=1))
    assert rdq.status(last) == "DEAD"


def test_time_passes_for_the_filter_of_a_redrive(rdq: Sandbox) -> None:
    rdq.create_queue("q")
    for _ in range(12):  # two more than go first
        rdq.submit("q", "parse", {"order": 1}, error=Permanent())
    since = datetime.now(UTC) - timedelta(minutes=10)
    start = "select rdq.start_run('redrive', jsonb_build_object('queue', 'q', 'since', %s))"
    rdq.connection.execute(start, [since])
    rdq.advance(timedelta(hours=1))
    assert len(rdq.drain(handlers)) == 12


def test_time_moves_as_in_the_tests_of_the_schema(rdq: Sandbox, db: Connection) -> None:
    def rows() -> list[object]:
        tables = ("attempt", "audit", "dead", "due", "gate", "queue", "task", "turn")
        return [db.execute(f"select t from rdq.{t} t order by 1").fetchall() for t in tables]

    rdq.create_queue("q", lane_per_second=1, lane_burst=5)
    rdq.submit("q", "parse", "{", lane="a")
    rdq.submit("q", "busy", {}, lane="a")
    rdq.drain(handlers)
    before = rows()
    assert all(before)
    rdq.advance(30)
    let_pass(db, timedelta(seconds=-30))
    assert rows() == before
    with pytest.raises(psycopg.Error, match="audit"):
        db.execute("update rdq.audit set reason = 'forged'")


def test_a_file_gives_its_settings_but_not_its_database_or_roles(rdq, tmp_path):
    (file := tmp_path / "rdq.toml").write_text(
        'dsn = "host=/production"\n[access.nobody]\nworker = ["*"]\n'
        "[queues.live.handlers.busy]\nmax_attempts = 1\n"
    )
    rdq.apply(file)
    rdq.submit("live", "parse", {})
    assert rdq.run_one(handlers, "live").status == "PENDING"
    limits = (
        "select handler, value from rdq.handler_policies('live') where setting = 'max_attempts'"
    )
    assert rdq.connection.execute(limits).fetchall() == [("busy", 1)]
    file.write_text("[queues.live]\nmax_atempts = 1")
    with pytest.raises(ValueError, match="did you mean max_attempts"):
        rdq.apply(file)
