"""A call of rdq.work is one statement for up to an hour, but must behave like many short ones."""

import pytest

from tests.sql.handlers.workers import SqlWorkers, column, value
from tests.support.waiting import wait_until

JOBS = """
create schema jobs;
create table sizes (id int, bytes bigint);
create function jobs.nothing() returns void language sql as '';
create function jobs.fail() returns void language sql as 'select 1 / 0';
-- The variables of PL/pgSQL are here. Other contexts are caches, whose sizes come and go.
create function jobs.measure(id int) returns void language sql as $$
  insert into sizes
  select id, sum(used_bytes) from pg_backend_memory_contexts where name = 'SPI Proc'
$$;
"""


@pytest.fixture(autouse=True)
def jobs(db, queue):
    db.execute(JOBS)
    queue.alter(max_attempts=1)


@pytest.fixture
def worker(database, db, queue):
    """The process id of a call that began before the test."""
    with SqlWorkers(database) as workers:
        queue.wait_for("SUCCEEDED", queue.submit("nothing"))
        yield workers.pids(db)[0]


def test_a_call_does_not_grow_with_its_tasks(db, queue):
    tasks = 500
    some = (
        "select count(rdq.submit('q', case when n %% 10 = 0 then 'fail' else 'nothing' end, ''))"
        " from generate_series(1, %s) n"
    )
    for number in range(2):
        db.execute(some, [tasks])
        queue.submit("measure", id=number)
    db.execute("call rdq.work('{q}', 'jobs')")
    before, after = column(db, "select bytes from sizes order by id")
    assert after - before < tasks


def test_a_call_holds_back_no_vacuum(db, worker):
    recent = value(db, "select pg_current_xact_id()::xid::text")
    has_moved_on = (
        "select age(backend_xmin) < age(%s::xid) and backend_xid is null"
        " from pg_stat_activity where pid = %s"
    )
    wait_until(lambda: value(db, has_moved_on, recent, worker))


def test_a_fault_of_upkeep_has_its_own_time_from_which_its_backoff_counts(db, queue, worker):
    queue.wait_for("DEAD", queue.submit("fail"))
    db.execute("create table export (id uuid references rdq.task)")
    db.execute("insert into export select task_id from rdq.dead")
    db.execute("update rdq.queue set keep_dead = '0'")
    [failed_at] = wait_until(lambda: column(db, "select at from rdq.upkeep_fault"))
    assert failed_at > value(db, "select query_start from pg_stat_activity where pid = %s", worker)


def test_an_incident_that_expires_during_a_call_is_looked_at_in_it(db, queue, worker):
    queue.alter(recover=True)
    queue.wait_for("DEAD", queue.submit("fail"))
    expire = "update rdq.incident_record set expires_at = now() returning 1"
    wait_until(lambda: db.execute("select rdq.tick()") and column(db, expire))
    wait_until(lambda: not column(db, "select 1 from rdq.incident_record where expires_at < now()"))
