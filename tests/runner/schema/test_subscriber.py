"""A database receives rdq's tables by logical replication, and its workers wait for the cut-over.

One server has all databases, so that each subscription also meets databases that it does not feed.
Their owner is no superuser.
"""

from collections import Counter
from dataclasses import dataclass
from itertools import count

import psycopg
import pytest

from rdq_runner import Handlers, Runner
from rdq_runner.schema.migrate import migrate
from tests.runner.schema.moves import IS_COPIED
from tests.support.logs import events
from tests.support.runners import RunnerProcess
from tests.support.waiting import wait_until
from tools.data_folders import CopiedServer
from tools.postgres import system_binaries

SETTINGS = {"wal_level": "logical", "wal_retrieve_retry_interval": "20ms", "autovacuum": "off"}
# A task is due, one is past its deadline, and one has lost its lease.
WORK = """
select rdq.grant_access('runner', 'worker'), rdq.grant_access('runner', 'viewer');
select rdq.create_queue('q'), rdq.create_queue('stale');
select rdq.submit('stale', 'lost', 'x');
select from rdq.claim('{stale}', 'gone', request_id => 'first');
select rdq.submit('stale', 'late', 'x', give_up_at => now() + '1 hour');
update rdq.due set give_up_at = now() - interval '1 hour', due_at = now() - interval '2 hours';
select rdq.submit('stale', 'due', 'x');
create table orders (id integer primary key)
"""
JOB = """
create schema jobs;
create function jobs.job() returns void language sql return null;
grant usage on schema jobs to runner
"""
LOSE_THE_LEASE = "update rdq.lease set expires_at = now() - interval '1 hour'"
CLAIM = "select handler from rdq.claim('{stale}', 'tester', 10) where handler = 'due'"
WAS_TRIED = "select from rdq.attempt a join rdq.task t on t.id = a.task_id where t.handler = 'due'"
FINDINGS = "select severity, finding from rdq.doctor() where subject = 'subscriber'"
TABLES = "select format('%I.%I', schemaname, tablename) from pg_tables where schemaname = 'rdq'"
NUMBERS = count()


def prepare(dsn):
    with psycopg.connect(dsn, autocommit=True) as db:
        db.execute("create role owner login; create role runner login")
        db.execute("create database installed owner owner")
    migrate(psycopg.conninfo.make_conninfo(dsn, dbname="installed", user="owner"))


@dataclass
class Database:
    server: CopiedServer
    name: str

    def dsn(self, user="owner", **more):
        return psycopg.conninfo.make_conninfo(self.server.dsn(self.name), user=user, **more)

    def rows(self, statement, user="owner", **more):
        with psycopg.connect(self.dsn(user, **more), autocommit=True) as db:
            cursor = db.execute(statement.encode())
            return cursor.fetchall() if cursor.description is not None else []

    def as_superuser(self, statement):
        return self.rows(statement, "postgres")

    def contents(self):
        parts = [f"select '{name}', t::text from {name} t" for (name,) in self.rows(TABLES)]
        return sorted(self.rows(" union all ".join(parts)))

    def copy(self):
        copy = Database(self.server, f"database_{next(NUMBERS)}")
        statement = f"create database {copy.name} template {self.name} owner owner"
        Database(self.server, "postgres").as_superuser(statement)
        return copy

    def subscribe(self, old, what="tables in schema rdq"):
        old.as_superuser(f"create publication move for {what}")
        # Within one server, "create subscription" would wait for its own transaction to do this.
        old.as_superuser(f"select pg_create_logical_replication_slot('{self.name}', 'pgoutput')")
        self.as_superuser(
            f"create subscription move connection '{old.server.dsn(old.name)}' publication move"
            f" with (create_slot = false, slot_name = {self.name})"
        )

    def await_copy(self):
        wait_until(lambda: self.rows(IS_COPIED) == [(True,)])


@pytest.fixture(scope="module")
def server():
    with CopiedServer(system_binaries(), SETTINGS, prepare) as server:
        yield server


@pytest.fixture
def pair(server):
    """A database with work, and an empty one."""
    old, new = (Database(server, "installed").copy() for _ in range(2))
    old.rows(WORK)
    yield old, new
    new.as_superuser("drop subscription if exists move")


def test_a_subscriber_starts_and_writes_nothing_and_says_why(pair):
    old, new = pair
    # Rows are replicated, and privileges are not.
    new.rows("select rdq._grant('runner', 'worker'), rdq._grant('runner', 'viewer')")
    new.rows(JOB)
    old.rows("select rdq.runner_seen('twin', 'host', '1', queues => '{q}')", "runner")
    new.subscribe(old)
    new.await_copy()
    assert new.rows("table rdq.claim_request")
    assert not new.rows("select from rdq.claim('{stale}', 'gone', request_id => 'first')")
    old.rows(LOSE_THE_LEASE)
    wait_until(lambda: new.contents() == old.contents())

    for statement, answer in {
        CLAIM: [],
        "select from rdq.claim(null, 'tester', request_id => 'second')": [],
        "select from rdq.claim_ahead('{q}', 'tester', 10)": [],
        "select from rdq.exchange('{}', '{}', null, null, 'tester')": [],
        "select from rdq.reclaim()": [],
        "select rdq.next_due_at(null), rdq.is_idle(null)": [(None, True)],
        "select reclaimed, given_up, left(problems[1], 11) from rdq.tick()": [
            (0, 0, "subscriber:")
        ],
        "select again_in > '1 second' from rdq.upkeep()": [(True,)],
        "select from rdq.runner_seen('new', 'host', '1'), rdq.runner_gone('twin')": [()],
        "select from rdq.declare_policies(null, '{\"job\": {}}')": [],
        "call rdq.work(null, 'jobs')": [],
        "select subject from rdq.doctor() where subject in ('stale', 'subscriber')": [
            ("subscriber",)
        ],
        "select code from rdq.tasks t, rdq.why(t.task_id) where handler = 'due'": [("subscriber",)],
        "select code from rdq.tasks t, rdq.why(t.task_id) where handler = 'lost'": [
            ("lease_expired",),
            ("subscriber",),
        ],
    }.items():
        assert new.rows(statement, "runner") == answer, statement
    for statement in (
        'select rdq.declare_policies(null, \'{"job": {"max_attempts": 3}}\')',
        "select rdq.source_seen('missing', 'kafka', true, '1 minute', '1 day')",
    ):
        with pytest.raises(psycopg.Error, match="the subscription move feeds") as refusal:
            new.rows(statement, "runner")
        assert refusal.value.sqlstate == "RD010"
    with pytest.raises(psycopg.Error, match="missing"):
        new.rows("select from rdq.claim('{missing}', 'tester')", "runner")
    assert new.contents() == old.contents()

    new.rows("select rdq.submit('q', 'job', 'x')")
    assert new.rows("select from rdq.claim_ahead('{q}', 'tester', 10)") == []
    assert old.rows(FINDINGS) == []
    assert old.rows(CLAIM) == [("due",)]


def test_only_an_enabled_subscription_of_this_database_holds_and_a_setting_overrides_it(pair):
    old, new = pair
    # The first copy never ends, because this row is on both sides.
    new.rows("select rdq.create_queue('stale'), rdq.submit('stale', 'due', 'x')")
    new.subscribe(old, "table rdq.due, rdq.queue")
    is_held = "select rdq.next_due_at(null) is null"

    def with_setting(value, statement):
        return new.rows(statement, options=f"-c rdq.work_on_subscriber={value}")

    assert new.rows(is_held) == with_setting("off", is_held) == [(True,)]
    assert with_setting("onn", CLAIM) == []
    findings = dict(with_setting("onn", FINDINGS))
    assert "'onn', which is neither on nor off" in findings["warning"]
    assert "does not copy these tables" in findings["error"]
    assert [severity for severity, _ in with_setting("on", FINDINGS)] == ["error", "info"]
    assert with_setting("True", CLAIM) != []
    new.rows("select rdq.create_queue('own'), rdq.submit('own', 'job', '{}'::jsonb); " + JOB)
    with psycopg.connect(new.dsn(), autocommit=True) as db:
        db.execute("set rdq.work_on_subscriber = on")
        db.execute("call rdq.work('{own}', 'jobs')")  # which resets the settings around a task
    assert new.rows("select status from rdq.tasks where queue = 'own'") == [("SUCCEEDED",)]

    new.as_superuser("alter subscription move disable")
    assert new.rows("select problems from rdq.tick(queues => '{stale}')") == [(None,)]
    assert new.rows(FINDINGS) == []
    # A copy has the subscriber's rows in pg_subscription_rel.
    copy = new.copy()
    new.as_superuser("alter subscription move enable")
    assert new.rows(FINDINGS) != []
    assert copy.rows(FINDINGS) == []


def test_a_subscription_to_the_applications_tables_holds_nobody(pair):
    old, new = pair
    new.rows(WORK)
    new.subscribe(old, "table orders")
    assert new.rows(FINDINGS) == []
    assert new.rows(CLAIM, "runner") == [("due",)]


def test_with_runners_on_both_sides_each_task_runs_once_and_the_new_ones_take_over(
    pair, tmp_path, caplog
):
    old, new = pair
    new.subscribe(old)
    new.await_copy()
    ran = []

    def start(database, side):
        """Both sides have the same name and the same new policy."""
        handlers = Handlers()
        handlers.handler("job", max_attempts=7)(lambda task: ran.append((side, task.json())))
        runner = Runner(
            database.dsn(), queues=["q"], handlers=handlers, name="twin", poll_interval=0.05
        )
        runner.start()
        return runner

    def submit(database, numbers):
        for number in numbers:
            database.rows(f"select rdq.submit('q', 'job', '{number}'::jsonb)")

    submit(old, range(5))
    wait_until(lambda: len(new.rows("select from rdq.tasks where queue = 'q'")) == 5)
    waiting = start(new, "new")
    try:
        with RunnerProcess(new.dsn(), tmp_path, "--poll-interval", "0.05", queue="stale") as other:
            assert "the subscription move" in other.line("upkeep fails")["reason"]
            wait_until(lambda: "database refuses" in events(caplog))
            working = start(old, "old")
            try:
                submit(old, range(5, 10))
                wait_until(lambda: len(ran) >= 10)
            finally:
                working.stop()
            wait_until(lambda: new.contents() == old.contents())
            submit(new, [10])

            new.as_superuser("drop subscription move")

            wait_until(lambda: ("new", 10) in ran)
            wait_until(lambda: new.rows(WAS_TRIED))
            assert Counter(line["event"] for line in other.events)["upkeep fails"] == 1
    finally:
        waiting.stop()
    assert sorted(ran) == [("new", 10), *(("old", number) for number in range(10))]
    assert new.rows("select problems from rdq.tick()") == [(None,)]
    new.rows("select rdq.pause_queue('q')")  # the audit needs no sequence
