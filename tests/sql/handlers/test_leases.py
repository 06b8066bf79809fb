"""A handler in SQL has no heartbeat, but a lock on its lease. Others meet that lock."""

import psycopg
import pytest

from tests.sql.handlers.workers import SqlWorkers, at_gate, closed_gate, column, is_drained, value
from tests.support.invariants import assert_conserved
from tests.support.waiting import wait_until

HANDLER, CLAIM = 1, 2
JOBS = f"""
create schema jobs;
create table ledger (place serial, id int);
create function jobs.book(id int, waits boolean default false) returns void language plpgsql as $$
begin
  raise notice '%', id;
  insert into ledger (id) values (id);
  perform pg_advisory_xact_lock_shared({HANDLER}) where waits;
end $$;
"""
# Stops a worker after it has committed its claim, and before it has locked the lease.
PAUSE_AFTER_CLAIM = f"""
create function pause() returns trigger language plpgsql as $$
begin
  perform pg_advisory_xact_lock_shared({CLAIM});
  return null;
end $$;
create trigger pause before update on rdq.lease for each statement execute function pause();
"""
SUBMIT = "select rdq.submit('q', 'book', %s::json, lane => %s, dedupe_key => %s)"


@pytest.fixture(autouse=True)
def jobs(db, queue):
    db.execute(JOBS)
    yield
    assert_conserved(db)


def ledger(db):
    return column(db, "select id from ledger order by place")


def wait_for_expiry(db):
    wait_until(lambda: at_gate(db, HANDLER))
    wait_until(lambda: value(db, "select bool_and(expires_at < now()) from rdq.lease"))


def test_a_handler_that_outlives_its_lease_beside_busy_workers_runs_once(
    database, db, connect, queue
):
    queue.alter(lease="1 second")
    with SqlWorkers(database, 3) as workers:
        with closed_gate(connect, HANDLER):
            long = queue.submit("book", id=0, waits=True)
            wait_for_expiry(db)
            queue.wait_for("SUCCEEDED", *(queue.submit("book", id=n) for n in range(1, 50)))
            assert value(db, "select reclaimed from rdq.tick()") == 0
        queue.wait_for("SUCCEEDED", long)

    assert queue.outcomes(long) == ["SUCCEEDED"]
    assert workers.notices.count("0") == 1
    assert sorted(ledger(db)) == [*range(50)]


@pytest.mark.parametrize(
    ("settings", "lane", "key"),
    [
        ({"lane_order": "strict"}, "a", None),
        ({"lane_max_running": 1}, "a", None),
        ({"max_running": 1}, None, None),
        ({"dedupe_while": "waiting"}, None, "k"),
    ],
    ids=["strict order", "limit of a lane", "limit of a queue", "key"],
)
def test_a_handler_that_outlives_its_lease_keeps_its_place(
    database, db, connect, queue, settings, lane, key
):
    queue.alter(lease="1 second", **settings)
    with SqlWorkers(database):
        with closed_gate(connect, HANDLER):
            db.execute(SUBMIT, ['{"id": 1, "waits": true}', lane, key])
            wait_for_expiry(db)
            db.execute(SUBMIT, ['{"id": 2}', lane, key])
            db.execute("select rdq.tick()")
            assert column(db, "select task_id from rdq.claim('{q}', 'other')") == []
        wait_until(lambda: is_drained(db))
    assert ledger(db) == [1, 2]


def test_a_worker_is_idle_beside_a_handler_that_has_outlived_its_lease(
    database, db, connect, queue
):
    queue.alter(lease="1 second")
    with SqlWorkers(database), closed_gate(connect, HANDLER):
        queue.submit("book", id=1, waits=True)
        wait_for_expiry(db)
        assert value(db, "select rdq.is_idle('{q}')")


@pytest.mark.parametrize(
    ("ends", "status", "work"),
    [(psycopg.Connection.commit, "DEAD", []), (psycopg.Connection.rollback, "SUCCEEDED", [1])],
    ids=["committed", "rolled back"],
)
@pytest.mark.parametrize("when", ["before the handler", "during the handler", "during the report"])
def test_a_cancel_at_the_start_of_a_handler_leaves_work_only_if_it_is_undone(
    database, db, connect, queue, when, ends, status, work
):
    db.execute(PAUSE_AFTER_CLAIM)
    queue.alter(lane_max_running=1, lease="1 hour")
    operator = connect(autocommit=False)
    is_waited_for = "select exists (select from pg_locks where %s = any (pg_blocking_pids(pid)))"

    with SqlWorkers(database) as workers:
        with closed_gate(connect, HANDLER):
            with closed_gate(connect, CLAIM):
                task = value(db, SUBMIT, '{"id": 1, "waits": true}', "a", None)
                wait_until(lambda: at_gate(db, CLAIM))
                operator.execute("select rdq.cancel(%s)", [task])
                if when == "before the handler":
                    ends(operator)
            if when != "before the handler":
                wait_until(lambda: at_gate(db, HANDLER))
            if when == "during the handler":
                ends(operator)
        if when == "during the report":
            wait_until(lambda: value(db, is_waited_for, operator.info.backend_pid))
            ends(operator)
        # Its lane has room at once, and not when the lease ends.
        queue.wait_for("SUCCEEDED", value(db, SUBMIT, '{"id": 2}', "a", None))

    assert queue.status(task) == status
    assert ledger(db) == [*work, 2]
    assert workers.notices.count("1") == (when != "before the handler" or status != "DEAD")


def test_a_task_that_is_taken_over_while_its_lease_is_not_locked_is_done_once(
    database, db, connect, queue
):
    db.execute(PAUSE_AFTER_CLAIM)
    operator = connect(autocommit=False)
    with SqlWorkers(database) as workers:
        with closed_gate(connect, HANDLER):
            with closed_gate(connect, CLAIM):
                task = queue.submit("book", id=1, waits=True)
                wait_until(lambda: at_gate(db, CLAIM))
                operator.execute("select rdq.cancel(%s)", [task])
            wait_until(lambda: at_gate(db, HANDLER))
            operator.rollback()
            queue.take_back(task)
        queue.wait_for("SUCCEEDED", task)

    assert queue.outcomes(task) == ["LEASE_EXPIRED", "SUCCEEDED"]
    assert workers.notices == ["1", "1"]
    assert ledger(db) == [1]
