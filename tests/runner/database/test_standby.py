"""Under synchronous replication, nobody is promised what the standby may lack."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import Handlers, Runner
from rdq_runner.database import conninfo
from rdq_runner.database.sessions import Database, is_outage
from rdq_runner.schema.migrate import migrate
from tests.support.servers import Site, problem
from tests.support.standbys import WAITING, absent_standby, cancel_commit, first_claim_waits
from tests.support.waiting import wait_until

SUBMIT = "select rdq.submit('q', 'h', 'x'::text)"


@pytest.fixture(scope="module")
def dsn():
    with absent_standby() as found:
        with psycopg.connect(found) as db:
            db.execute("select rdq.create_queue('q')")
        yield found


@pytest.fixture
def db(dsn):
    with psycopg.connect(dsn, autocommit=True) as connection:
        yield connection
        wait_until(
            lambda: not connection.execute(f"select pg_terminate_backend(pid) {WAITING}").rowcount
        )


def waiting(dsn):
    return make_conninfo(dsn, options="-c synchronous_commit=on")


def cancelled(db, call):
    """Cancel the commit of a call, and return what the call gives."""
    with ThreadPoolExecutor(1) as thread:
        result = thread.submit(call)
        cancel_commit(db)
        return result.result()


@pytest.mark.parametrize(
    "call",
    [
        "rdq.submit('q', 'h', 'x'::text, task_id => '{id}')",
        "rdq.submit('q', 'h', 'x'::text, dedupe_key => '{id}')",
        """rdq.submit_many('q', '{{h}}', '{{x}}'::text[],
           options => array['{{"task_id": "{id}"}}'::jsonb])""",
        """(rdq.start_run('redrive', '{{"queue": "q"}}', '{{"request_id": "{id}"}}')).run_id""",
    ],
    ids=["id", "key", "many", "redrive"],
)
def test_a_repeated_call_that_finds_its_own_row_waits_for_the_standby(dsn, db, call):
    query = f"select {call.format(id=uuid4())}"
    with psycopg.connect(waiting(dsn), autocommit=True) as client:
        first, again = (cancelled(db, lambda: client.execute(query).fetchall()) for _ in range(2))
    assert first == again


def test_a_repeated_report_waits_for_the_standby(dsn, db):
    db.execute("select rdq.create_queue('reported'), rdq.submit('reported', 'h', 'x'::text)")
    [claim] = db.execute("select task_id, claim_token from rdq.claim('{reported}', 'w')")
    query = "select status, stale from rdq.report(array[%s], array[%s], '{null}')"
    with psycopg.connect(waiting(dsn), autocommit=True) as client:
        answers = [cancelled(db, lambda: client.execute(query, claim).fetchone()) for _ in range(2)]
    assert answers == [("SUCCEEDED", False), ("SUCCEEDED", True)]


def test_an_import_that_finds_its_task_waits_for_the_standby(dsn, db):
    [(task,)] = db.execute(SUBMIT)
    query = "select rdq._import_task(rdq.envelope(%s))"
    with psycopg.connect(waiting(dsn), autocommit=True) as client:
        assert cancelled(db, lambda: client.execute(query, [task]).fetchone()) == (False,)


def test_a_repeated_submit_waits_although_logical_messages_are_withheld(dsn, db):
    db.execute("create role tenant login")
    db.execute("create database managed owner tenant")
    managed = make_conninfo(dsn, dbname="managed")
    with psycopg.connect(managed) as provider:
        functions = "select oid::regprocedure from pg_proc where proname ~ '^pg_logical_emit_m'"
        for (function,) in provider.execute(functions).fetchall():
            provider.execute(f"revoke execute on function {function} from public")
    migrate(tenant := make_conninfo(managed, user="tenant"))
    query = f"select rdq.submit('q', 'h', 'x'::text, task_id => '{uuid4()}')"
    with psycopg.connect(tenant, autocommit=True) as client:
        client.execute("select rdq.create_queue('q')")
        first = client.execute(query).fetchall()
        client.execute("set synchronous_commit = on")
        assert cancelled(db, lambda: client.execute(query).fetchall()) == first
        client.execute("reset synchronous_commit; select rdq.tick()")
        assert client.execute("select from rdq.loose_stack").rowcount == 0


def by_a_command(dsn):
    with conninfo.connect(dsn) as connection, connection.transaction():
        connection.execute(SUBMIT)


def by_a_thread(dsn, patience=None):
    with closing(Database(dsn, "test")) as database, database.connect(patience) as connection:
        connection.execute(SUBMIT)


def by_a_coroutine(dsn):
    async def submit(database):
        async with await database.connect_async() as connection:
            await connection.execute(SUBMIT)

    with closing(Database(dsn, "test")) as database:
        asyncio.run(submit(database))


@pytest.mark.parametrize("submit", [by_a_command, by_a_thread, by_a_coroutine])
def test_a_cancelled_commit_is_an_outage(dsn, db, submit):
    with pytest.raises(psycopg.OperationalError, match="a failover can undo it") as raised:
        cancelled(db, lambda: submit(waiting(dsn)))
    assert is_outage(raised.value)


def test_the_watchdog_does_not_turn_a_waiting_commit_into_a_success(dsn, db):
    with pytest.raises(psycopg.OperationalError):
        by_a_thread(waiting(dsn), patience=1)


def test_a_runner_starts_no_handler_on_a_cancelled_claim(dsn, db):
    handlers, ran, done = Handlers(), [], threading.Event()

    @handlers.handler("h")
    def note(task):
        ran.append(task.attempt_no)
        done.set()

    db.execute("select rdq.create_queue('claims'); select rdq.submit('claims', 'h', 'x'::text)")
    first_claim_waits(db)
    runner = Runner(dsn=dsn, queues=["claims"], handlers=handlers, poll_interval=0.1)
    runner.start()
    try:
        cancel_commit(db)
        release = "select rdq.release(array[task_id], array[claim_token]) from rdq.lease"
        wait_until(lambda: db.execute(release).rowcount or done.is_set())
        wait_until(done.is_set)
    finally:
        runner.stop(grace=0)
    assert ran[0] == 2


def test_the_server_does_not_confirm_a_cancelled_submit(dsn, db, tmp_path):
    site = Site(dsn, tmp_path)
    with site.db, site.serve(dsn=waiting(site.login_dsn)) as api:
        client = api.client("producer")

        def submit():
            headers = {"Idempotency-Key": "order-42"}
            return client.post("/v1/queues/q/handlers/h/tasks", content="x", headers=headers)

        for _ in range(2):
            assert "may have taken effect" in problem(cancelled(db, submit), 503)["hint"]


def test_the_server_leaves_a_database_that_has_become_read_only(dsn, db, tmp_path):
    site = Site(dsn, tmp_path)
    db.execute(f"alter role {site.login} set default_transaction_read_only = on")
    with site.db, site.serve() as api:
        client, path = api.client("producer"), "/v1/queues/q/handlers/h/tasks"
        assert problem(client.post(path, content="x"), 503)["code"] == "read_only"
        # As after a change in DNS, only new connections can write.
        db.execute(f"alter role {site.login} reset all")
        wait_until(lambda: client.post(path, content="x").status_code == 201)


def test_the_doctor_finds_that_the_warning_is_hidden(db):
    found = "select from rdq.doctor() d where d::text like '%client_min_messages%'"
    assert db.execute(found).rowcount == 0
    db.execute("set client_min_messages = error")
    assert db.execute(found).rowcount == 1
