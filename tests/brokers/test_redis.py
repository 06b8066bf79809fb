"""Redis Streams: the contract, and the traps of its pending entries."""

import json
import shlex
import subprocess
import sys
import tomllib
from contextlib import closing
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import psycopg
import pytest
import redis
from psycopg.conninfo import make_conninfo

from rdq_brokers.adapter import BATCH_BYTES, Source, Unread
from rdq_brokers.adapters.redis import Broker
from rdq_brokers.letters import Message, Outgoing
from tests.brokers.contract import Contract, consumed, numbered
from tests.brokers.intakes import PATIENCE, Intake, Letters
from tests.support.documents import blocks
from tests.support.waiting import LONGEST_SECONDS, wait_until
from tools.brokers.redis import Redis

HOUR_MS = 3_600_000


class Driver:
    """A consumer fails by not acknowledging. Its entries are then made two hours idle."""

    def __init__(self, server, closed_port):
        self.closed_port = closed_port
        self.stop, self.start = server.stop, server.start
        self.server, self.secrets = server, [server.password, "wrong-password"]
        # Letters on both sides of the hyphen invite a line break, which no front end may make.
        self.destination = self.stream = f"orders-eu{uuid4().hex}"
        self.client = redis.Redis.from_url(server.url, protocol=2, socket_timeout=LONGEST_SECONDS)
        self.client.response_callbacks.clear()
        self.call = self.client.execute_command
        self.call("XGROUP", "CREATE", self.stream, "billing", "0", "MKSTREAM")
        self.waiting = []
        self.settings = {
            "broker": "redis",
            "url": "env:ORDERS_REDIS",
            "from": self.stream,
            "group": "billing",
            "idle": "1 hour",
            "body_field": "body",
            "return_to": [self.stream],
            "environment": {"ORDERS_REDIS": server.url},
        }

    def message(self, body):
        return Message(None, headers=[("body", body), ("tenant", b"a name longer than the body")])

    def awkward(self):
        fields = [
            [("body", b"")],
            [("a", b"1"), ("body", b"\0\xff"), ("a", b"2"), ("body", b"again")],
            [("no body", b"x"), ("", b""), ("\udcff\0", b"\r\n")],
            [("rdq.lane", b"x"), ("reason_poisoned", b"'; drop table rdq.task; --")],
            [("body", b"{}"), ("huge", b"h" * 100_000)],
            [("body", bytes(range(250)) * 40_000)],
        ]
        return [Message(None, headers=headers) for headers in fields]

    def mistakes(self):
        def url(text):
            return {"environment": {"ORDERS_REDIS": text}}

        nowhere = self.server.url.replace(f":{self.server.port}/", f":{self.closed_port}/")
        return [
            (url(nowhere), f"127.0.0.1:{self.closed_port}"),
            (url(self.server.url.replace(self.server.password, "wrong-password")), "password"),
            ({"group": "biling"}, "has no group biling"),
            ({"return_to": ["elsewhere"]}, "there is no stream elsewhere"),
        ]

    def publish(self, message):
        fields = [(n.encode(errors="surrogateescape"), value) for n, value in message.headers]
        return self.call("XADD", self.stream, "*", *(part for field in fields for part in field))

    def read(self):
        reply = self.call("XREADGROUP", "GROUP", "billing", "one", "STREAMS", self.stream, ">")
        return reply[0][1] if reply else []

    def give_up(self, ids, hours=2):
        self.call(
            "XCLAIM", self.stream, "billing", "one", 0, *ids, "IDLE", hours * HOUR_MS, "JUSTID"
        )

    def dead_letter(self, messages):
        ids = [self.publish(message) for message in messages]
        self.waiting += [entry for entry in self.read() if entry[0] not in ids]  # for `consume`
        self.give_up(ids)
        return ids

    def consume(self, *, fails):
        entries, self.waiting = self.waiting + self.read(), []
        ids = [entry_id for entry_id, _ in entries]
        if ids and fails:
            self.give_up(ids)
        elif ids:
            self.call("XACK", self.stream, "billing", *ids)
        return [
            Message(None, headers=[(n.decode(errors="surrogateescape"), v) for n, v in pairs])
            for pairs in (zip(fields[::2], fields[1::2], strict=True) for _, fields in entries)
        ]

    def serve(self, fails):
        entries, self.waiting = self.waiting + self.read(), []
        for entry_id, fields in entries:
            if fails(next(value for value in fields if value.startswith(b"{"))):
                self.give_up([entry_id])
            else:
                self.call("XACK", self.stream, "billing", entry_id)

    def drop(self):
        self.call("XTRIM", self.stream, "MAXLEN", 0)

    def pending(self):
        return self.call("XPENDING", self.stream, "billing", "-", "+", 1000)


@pytest.fixture(scope="module")
def redis_server():
    with Redis() as server:
        yield server


@pytest.fixture
def driver(redis_server, closed_port):
    driver = Driver(redis_server, closed_port)
    with driver.client:
        yield driver


@pytest.fixture
def adapter(driver):
    options = {"group": "billing", "idle": timedelta(hours=1), "body_field": None}
    names = {driver.stream: driver.stream}
    source = Source(
        "q",
        "redis",
        driver.server.url,
        driver.stream,
        names,
        options=options | {"allow_fan_out": False},
    )
    with closing(Broker(source)) as broker:
        yield broker


class TestContract(Contract):
    pass


def test_work_that_still_runs_is_neither_taken_nor_claimed(driver, adapter):
    running = driver.publish(driver.message(b"running"))
    [stuck] = driver.dead_letter([driver.message(b"stuck")])
    letters = adapter.receive(0)
    assert [letter.receipt for letter in letters] == [stuck]
    assert adapter.receive(0) == []
    assert [(entry[0], entry[1]) for entry in driver.pending()] == [
        (running, b"one"),
        (stuck, b"one"),
    ]
    adapter.acknowledge(letters)
    assert [entry[0] for entry in driver.pending()] == [running]


def test_the_longest_field_is_the_body_unless_one_is_named(driver, adapter):
    driver.dead_letter([Message(None, headers=[("type", b"paid"), ("data", b'{"order": 7}')])])
    [letter] = adapter.receive(0)
    assert letter.message == Message(b'{"order": 7}', headers=[("type", b"paid"), ("data", None)])


def test_a_batch_ends_at_its_size_in_bytes(driver, adapter):
    driver.dead_letter([driver.message(b"x" * (BATCH_BYTES // 2))] * 3)
    assert [len(adapter.receive(0)) for _ in range(3)] == [2, 1, 0]


def test_a_consumer_has_not_passed_an_entry_that_it_still_holds(driver, adapter):
    entry_id = driver.publish(driver.message(b"slow"))
    assert adapter.consumer(driver.stream) is None
    driver.read()
    assert adapter.consumer(driver.stream).lag == 1
    driver.call("XACK", driver.stream, "billing", entry_id)
    assert adapter.consumer(driver.stream).lag == 0


def test_an_entry_that_was_trimmed_says_so_and_is_never_sent(driver, intake, letters):
    letters.alter(error_rules=[{"match": "unacknowledged", "class": "TRANSIENT"}])
    driver.dead_letter(numbered(driver, range(1)))
    driver.call("XTRIM", driver.stream, "MAXLEN", 0)
    intake(retry_within="1 day")
    [letter] = letters.wait_for_dead(1)
    assert "no longer has the message" in letters.history(letter.task_id)[0].message
    letters.send_back()
    letters.wait_for("DEAD", letter.task_id)
    assert [attempt.error_type for attempt in letters.history(letter.task_id)] == [
        "unacknowledged",
        "Unroutable",
    ]
    assert driver.call("XLEN", driver.stream) == 0


def test_a_stream_that_another_group_reads_gets_nothing_unless_that_is_allowed(
    driver, intake, letters
):
    driver.call("XGROUP", "CREATE", driver.stream, "shipping", "$")
    driver.dead_letter(numbered(driver, range(1)))
    process = intake()
    [letter] = letters.wait_for_dead(1)
    letters.send_back()
    letters.wait_for("DEAD", letter.task_id)
    assert "(shipping); set allow_fan_out = true" in letters.history(letter.task_id)[1].message
    assert process.stop() == 0
    intake(allow_fan_out=True)
    letters.send_back()
    assert len(consumed(driver, 1)) == 1


def test_recovery_keeps_its_letter_until_another_group_is_gone(driver, intake, letters):
    letters.alter(recover={"every": "1 second"})
    letters.db.execute("update rdq.recovery_queue set since = since - interval '2 days'")
    driver.call("XGROUP", "CREATE", driver.stream, "shipping", "$")
    driver.dead_letter(numbered(driver, range(1)))
    intake()
    said = "select from rdq.recoveries() where summary ~ 'not sent: .*shipping' and probes > 1"
    wait_until(lambda: letters.db.execute(said).rowcount, PATIENCE)
    [(task_id,)] = letters.db.execute("select id from rdq.task")
    assert letters.outcomes(task_id) == ["FAILED", "RELEASED"]
    driver.call("XGROUP", "DESTROY", driver.stream, "shipping")
    assert len(consumed(driver, 1)) == 1


def test_an_entry_that_its_consumer_deletes_is_told_from_a_trimmed_one(driver, adapter):
    def sent():
        adapter.send([trip := Outgoing(driver.message(b"x"), driver.stream, "task/2")])
        return Unread(trip.locator, 0)

    tidied = sent()
    consumed(driver, 1)
    driver.call("XDEL", driver.stream, tidied.locator["entry"])
    trimmed = sent()
    driver.drop()
    held = sent()
    driver.read()
    assert adapter.locate(driver.stream, [tidied, trimmed, held, sent()]) == [
        (True, True),
        (True, False),
        (False, True),
        (False, True),
    ]


def test_a_retry_stream_is_refused_since_its_failures_would_not_be_seen(driver, adapter):
    driver.call("XGROUP", "CREATE", retry := f"{driver.stream}.retry", "billing", "0", "MKSTREAM")
    [refusal] = adapter.send([Outgoing(driver.message(b"x"), retry, "task/2")])
    assert f"would see no failure in {retry}" in str(refusal)


def test_advice_that_lacks_a_right_is_left_out(driver, adapter):
    driver.call("ACL", "SETUSER", "default", "-info")
    try:
        assert adapter.check() == []
    finally:
        driver.call("ACL", "SETUSER", "default", "+info")


def test_entries_that_were_handed_back_stay_with_their_group_unless_they_are_fatal(driver, adapter):
    *released, fatal = driver.dead_letter(numbered(driver, range(150)))
    # This is how XPENDING shows the result of XNACK, which only Redis 8.8 has.
    for ids, count in ((released, 0), ([fatal], 2**63 - 1)):
        driver.call("XCLAIM", driver.stream, "billing", "", 0, *ids, "TIME", 1, "RETRYCOUNT", count)
    assert [letter.receipt for letter in adapter.receive(0)] == [fatal]
    assert adapter.backlog().lag == 1


# The rest is about the loop, which is the same for every broker. Redis is the quickest to start.


def test_ten_letters_that_come_back_halt_their_redrive_without_a_runner(driver, intake, letters):
    letters.alter(max_attempts=1)
    driver.dead_letter(numbered(driver, range(50)))
    intake()
    letters.wait_for_dead(50)
    letters.db.execute("""select rdq.start_run('redrive', '{"queue": "q"}')""")

    def has_halted():
        driver.consume(fails=True)
        return letters.db.execute("select state from rdq.runs").fetchone() == ("HALTED",)

    wait_until(has_halted, PATIENCE)
    assert (letters.count(), driver.call("XLEN", driver.stream)) == (50, 60)


def test_only_a_recent_transient_failure_is_retried_unasked(driver, intake, letters):
    letters.alter(error_rules=[{"match": "unacknowledged", "class": "TRANSIENT"}])
    old, _ = driver.dead_letter(numbered(driver, range(2)))
    driver.give_up([old], hours=48)
    intake(retry_within="1 day")
    assert [message.headers[0] for message in consumed(driver, 1)] == [("body", b'{"n": 1}')]
    [parked] = letters.dead()
    assert datetime.now(UTC) - parked.dead_at > timedelta(hours=47)


def test_two_intakes_share_a_source_beside_one_that_is_down(driver, database, db, tmp_path):
    [(wrong, _), *_] = driver.mistakes()
    environment = {"NOWHERE": wrong["environment"]["ORDERS_REDIS"]}
    down = {**driver.settings, "url": "env:NOWHERE", "environment": environment}
    sources = {"down": down, "made": driver.settings}
    with Intake(database, tmp_path, sources) as one, Intake(database, tmp_path, sources) as two:
        wait_until(
            lambda: all(p.metric("rdq_source_up", queue="made") for p in (one, two)), PATIENCE
        )
        driver.dead_letter(numbered(driver, range(300)))
        wait_until(lambda: not driver.pending(), PATIENCE)
        assert db.execute("select queue, count(*) from rdq.task group by 1").fetchall() == [
            ("made", 300)
        ]
        assert one.line("source is down")["queue"] == "down"
        assert one.metric("rdq_source_up", queue="down") == 0
        assert (one.problems("healthz"), one.problems("readyz")) == ([], ["sources down: 1 of 2"])
        wait_until(lambda: db.execute("select count(*) from rdq.runners").fetchone() == (2,))
        assert (one.stop(), two.stop()) == (0, 0)


def test_a_denied_call_of_an_intake_names_the_grant_and_goes_on_after_it(
    driver, database, db, letters, tmp_path
):
    role = f"intake_{uuid4().hex}"
    db.execute(f"create role {role} login password 'worker'")
    try:
        db.execute("select rdq.create_queue('q')")
        db.execute("select rdq.grant_access(%s, 'worker', '{q}')", [role])
        db.execute(f"revoke execute on function rdq.take_in from {role}")
        driver.dead_letter(numbered(driver, range(1)))
        dsn = make_conninfo(database, user=role, password="worker")
        with Intake(dsn, tmp_path, {"q": driver.settings}) as process:
            assert "rdq.grant_access" in process.line("database refuses a source")["reason"]
            db.execute("select rdq.grant_access(%s, 'worker', '{q}')", [role])
            letters.wait_for_dead(1)
    finally:
        db.execute(f"drop owned by {role}; drop role {role}")


def test_a_worker_needs_no_other_right_and_is_told_of_a_missing_queue(
    driver, database, db, tmp_path
):
    role = f"intake_{uuid4().hex}"
    db.execute(f"create role {role} login password 'worker'")
    try:
        db.execute("select rdq.grant_access(%s, 'worker', '{q}')", [role])
        dsn = make_conninfo(database, user=role, password="worker")
        driver.dead_letter(numbered(driver, range(1)))
        with Intake(dsn, tmp_path, {"q": {**driver.settings, "window": "200ms"}}) as process:
            assert 'queue "q" does not exist' in process.line("database refuses a source")["reason"]
            assert len(driver.pending()) == 1
            letters = Letters(db)
            [letter] = letters.wait_for_dead(1)
            letters.send_back()
            consumed(driver, 1)
            letters.wait_for("SUCCEEDED", letter.task_id, seconds=PATIENCE)
    finally:
        db.execute(f"drop owned by {role}; drop role {role}")


def test_a_check_takes_no_letter_and_changes_nothing(driver, database, db, tmp_path):
    driver.dead_letter(numbered(driver, range(1)))
    with Intake(database, tmp_path, {"q": driver.settings}, "--check") as process:
        assert (process.ended(PATIENCE), process.output.splitlines()[-1]) == (0, "q: ok")
    assert len(driver.pending()) == 1
    assert db.execute("select queue from rdq.queues").fetchall() == []


def test_a_check_says_that_recover_is_only_in_the_file(driver, database, tmp_path, monkeypatch):
    settings = {**driver.settings}
    monkeypatch.setenv("ORDERS_REDIS", settings.pop("environment")["ORDERS_REDIS"])
    table = "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items())
    (file := tmp_path / "rdq.toml").write_text(f"[sources.q]\n{table}[queues.q]\nrecover = true\n")

    def rdq(*words):
        command = [sys.executable, "-m", "rdq_runner", *words, "--config", file, "--dsn", database]
        return subprocess.getoutput(shlex.join(map(str, command)))

    assert "recover is off until you run 'rdq-runner apply'" in rdq("intake", "--check")
    rdq("apply")
    assert rdq("intake", "--check") == "q: ok"


def test_tasks_that_were_claimed_as_the_broker_went_down_are_handed_back(
    driver, intake, letters, database
):
    letters.alter(lease="1 hour")
    driver.dead_letter(numbered(driver, range(1)))
    process = intake(window="1 day")
    [letter] = letters.wait_for_dead(1)
    with psycopg.connect(database) as holder:
        holder.execute("lock table rdq.trip in exclusive mode")
        letters.send_back()
        letters.wait_for("IN_FLIGHT", letter.task_id, seconds=PATIENCE)
        driver.stop()
        try:
            wait_until(lambda: process.metric("rdq_source_up") == 0, PATIENCE)
            holder.rollback()
            letters.wait_for("PENDING", letter.task_id, seconds=PATIENCE)
        finally:
            driver.start()
    assert len(consumed(driver, 1)) == 1
    assert letters.outcomes(letter.task_id) == ["FAILED", "RELEASED"]


def test_leases_are_renewed_during_a_slow_send(driver, intake, letters):
    letters.alter(lease="1 hour")
    driver.dead_letter(numbered(driver, range(1)))
    process = intake(client={"socket_timeout": 600})
    letters.wait_for_dead(1)
    wait_until(lambda: process.metric("rdq_source_lag") == 0, PATIENCE)
    driver.call("CLIENT", "PAUSE", HOUR_MS, "WRITE")
    try:
        letters.send_back()
        renewed = "select 1 from rdq.lease where expires_at > claimed_at + '3600.5 seconds'"
        wait_until(lambda: letters.db.execute(renewed).fetchall(), PATIENCE)
        assert driver.call("XLEN", driver.stream) == 1
    finally:
        driver.call("CLIENT", "UNPAUSE")
    assert len(consumed(driver, 1)) == 1


def test_a_claim_ends_at_the_bytes_of_a_batch(driver, intake, letters):
    driver.dead_letter([driver.message(b"x" * (BATCH_BYTES // 2 + 1))] * 2)
    intake()
    letters.wait_for_dead(2)
    letters.send_back()
    consumed(driver, 2)
    assert letters.db.execute("select count(distinct claimed_at) from rdq.lease").fetchone() == (2,)


def test_the_source_of_the_manual_takes_an_idle_entry(driver, database, letters, tmp_path):
    [text] = [each for each in blocks("docs/reference/brokers.md", "toml") if "[sources." in each]
    text = text.replace('"mails"', f'"{driver.stream}"').replace("senders", "billing")
    source = tomllib.loads(text)["sources"]["mails"]
    source["environment"] = {"MAILS_REDIS": driver.server.url}
    driver.dead_letter(numbered(driver, range(1)))
    with Intake(database, tmp_path, {"q": source}):
        letters.wait_for_dead(1)
        wait_until(lambda: driver.pending() == [])
