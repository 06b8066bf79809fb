"""With a connection string, rdq keeps a connection of its own."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

import psycopg
import pytest
from psycopg.conninfo import make_conninfo

from rdq_runner import guard, submit, submit_async, submit_many
from rdq_runner.producers import own_connection
from tests.support.waiting import LONGEST_SECONDS, wait_until

pytestmark = pytest.mark.usefixtures("queue")

OWN = (
    "select pid from pg_stat_activity"
    " where datname = current_database() and application_name = 'rdq-producer'"
)


@pytest.fixture(autouse=True)
def patient_check(monkeypatch):
    monkeypatch.setattr(own_connection, "CHECK_SECONDS", LONGEST_SECONDS)


def stored(db):
    return db.execute("select count(*) from rdq.tasks").fetchone()[0]


def test_all_threads_and_loops_take_turns_on_one_connection(database, db, monkeypatch):
    async def many():
        await asyncio.gather(*(submit_async(database, "q", "h", n) for n in range(20)))

    monkeypatch.setattr(own_connection, "STUCK_SECONDS", LONGEST_SECONDS)
    submit_many(database, "q", [{"handler": "h", "payload": 1}])
    [first] = db.execute(OWN)
    with ThreadPoolExecutor(20) as threads:
        calls = [threads.submit(submit, database, "q", "h", n) for n in range(20)]
        calls += [threads.submit(asyncio.run, many()) for _ in range(2)]
    assert not any(call.exception() for call in calls)
    with pytest.raises(psycopg.Error, match="nowhere"):
        submit(database, "nowhere", "h", 1)
    assert (stored(db), db.execute(OWN).fetchall()) == (61, [first])


def test_no_submit_fails_because_the_server_has_ended_the_last_connection(database, queue):
    for number in range(3):
        submit(database, "q", "h", number)
        queue.end_other_sessions()
    assert stored(queue.db) == 3


def test_a_connection_that_can_no_longer_write_is_replaced(database, db):
    own = own_connection.OwnConnection.to(database)
    own.commit(lambda connection: connection.execute("set default_transaction_read_only = on"))
    submit(database, "q", "h", 1)
    assert stored(db) == 1


def test_an_idle_connection_is_closed(database, db, monkeypatch):
    monkeypatch.setattr(own_connection, "IDLE_SECONDS", 0.01)
    submit(database, "q", "h", 1)
    wait_until(lambda: not db.execute(OWN).rowcount)
    submit(database, "q", "h", 2)
    assert stored(db) == 2


def test_a_new_password_is_no_reason_for_another_connection(database, db):
    submit(database, "q", "h", 1)
    submit(lambda: make_conninfo(database, password="a fresh token"), "q", "h", 2)
    assert (stored(db), db.execute(OWN).rowcount) == (2, 1)


def test_a_submit_waits_for_its_turn_if_the_server_admits_no_more(database, db, monkeypatch):
    def hold(_):
        first = own._opened_at
        second = threads.submit(own.commit, lambda connection: "committed")
        tried = wait_until(lambda: own._opened_at > first and own._opened_at)
        wait_until(lambda: own._opened_at > tried)
        return second

    role = f"rdq_test_{uuid4().hex}"
    db.execute(f"create role {role} login password 'x' connection limit 1")
    monkeypatch.setattr(own_connection, "STUCK_SECONDS", 0.05)
    own = own_connection.OwnConnection.to(make_conninfo(database, user=role, password="x"))
    with ThreadPoolExecutor() as threads:
        assert own.commit(hold).result() == "committed"
    own.close()
    db.execute(f"drop role {role}")


def test_a_caller_that_is_cancelled_while_it_waits_still_stores_its_task(database, db):
    async def cancelled():
        calls = [asyncio.create_task(submit_async(database, "q", "h", n)) for n in range(30)]
        with db.transaction():
            db.execute("lock table rdq.task")  # or a call might end before it is cancelled
            await asyncio.sleep(0)
            assert all(call.cancel() for call in calls)

    asyncio.run(cancelled())
    wait_until(lambda: stored(db) == 30)


LATE = """
import asyncio, sys, threading
from rdq_runner import submit_async

def consume():
    threading.main_thread().join()
    asyncio.run(submit_async(sys.argv[1], "q", "h", 1))

threading.Thread(target=consume).start()
"""


def test_a_thread_can_submit_after_the_main_thread_has_ended(database, db):
    subprocess.run([sys.executable, "-c", LATE, database], check=True, timeout=LONGEST_SECONDS)
    assert stored(db) == 1


FORKS = """
import asyncio, os, sys
from rdq_runner import submit, submit_async
from rdq_runner.producers.own_connection import OwnConnection

sys.modules[OwnConnection.__module__].CHECK_SECONDS = 30

def session():
    submit(sys.argv[1], "q", "h", 1)
    asyncio.run(submit_async(sys.argv[1], "q", "h", 1))
    return OwnConnection.to(sys.argv[1]).commit(lambda connection: connection.info.backend_pid)

parents = session()
for _ in range(3):
    if not os.fork():
        sys.exit(session() == parents)
assert [os.wait()[1] for _ in range(3)] == [0] * 3
assert session() == parents
"""


def test_a_fork_neither_uses_nor_closes_the_connection_of_its_parent(database, db):
    subprocess.run([sys.executable, "-c", FORKS, database], check=True, timeout=LONGEST_SECONDS)
    assert stored(db) == 10


def test_a_submit_that_waits_for_a_key_does_not_hold_up_the_holder(database, db, connect):
    db.execute("""select rdq.alter_queue('q', '{"dedupe_while": "live"}')""")
    with ThreadPoolExecutor() as threads, connect(autocommit=False) as request:
        holder = submit(request, "q", "h", 1, dedupe_key="k")
        waiting = threads.submit(submit, database, "q", "h", 1, dedupe_key="k")
        wait_until(lambda: db.execute(f"{OWN} and wait_event_type = 'Lock'").rowcount)
        submit(database, "q", "h", 2)
        assert not waiting.done()
    assert (waiting.result(), stored(db)) == (holder, 2)
    wait_until(lambda: db.execute(OWN).rowcount == 1)


def test_the_wait_for_a_turn_ends_with_an_error_that_says_so(database, db, monkeypatch):
    def hold(_):
        monkeypatch.setattr(own_connection, "PATIENCE_SECONDS", 0.1)
        monkeypatch.setattr(own_connection, "MOST_CONNECTIONS", 1)
        submit(database, "q", "h", 1)

    with pytest.raises(psycopg.OperationalError, match="busy with other submits"):
        own_connection.OwnConnection.to(database).commit(hold)
    assert stored(db) == 0


@pytest.mark.parametrize("text", ["default", "postgresql+asyncpg://app:secret@127.0.0.1/shop"])
def test_a_text_that_is_no_connection_string_is_refused_before_the_work(text):
    refused = pytest.raises(TypeError, match="not a connection string")
    with refused as raised, guard(text, "q", "h", 1):
        pytest.fail("the block ran")
    assert "secret" not in str(raised.value)
