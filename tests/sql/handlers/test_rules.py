"""The rules of a queue hold for rdq.work as for a runner: each story is told with both."""

import json
import random

import pytest

from tests.sql.handlers.workers import (
    SqlWorkers,
    at_gate,
    closed_gate,
    column,
    is_drained,
    python_workers,
    value,
)
from tests.support.invariants import assert_conserved
from tests.support.waiting import wait_until

JOBS = """
create schema jobs;
create table ledger (place serial, id int, lane text, during tstzrange);
create table outage (lane text);
create table bug (id int);
create table told (kind text, subject text);
create sequence calls;

create function jobs.book(id int, lane text default null) returns void language plpgsql as $$
declare
  began_at constant timestamptz := clock_timestamp();
begin
  perform nextval('calls'), pg_advisory_xact_lock_shared(1);
  if exists (select from outage o where o.lane is not distinct from book.lane) then
    raise too_many_connections using message = 'the bank is full';
  elsif exists (select from bug b where b.id = book.id) then
    raise 'a bug';
  end if;
  insert into ledger (id, lane, during) values (id, lane, tstzrange(began_at, clock_timestamp()));
end $$;

create function jobs.bury(task_id uuid, dead_reason text) returns void language sql
as $$ insert into told values (dead_reason, task_id) $$;

create function jobs.tell(kind text, queue text) returns void language sql
as $$ insert into told values (kind, queue) $$;
"""
MOST_AT_ONCE = """
select max((select count(*) from ledger o where o.lane = l.lane and o.during @> lower(l.during)))
from ledger l
"""
WINDOW = 10


@pytest.fixture(params=[SqlWorkers, python_workers], ids=["rdq.work", "runner"])
def workers(request, database, db, queue):
    db.execute(JOBS)
    yield lambda count=1: request.param(database, count)
    assert_conserved(db)


def submit(db, number, lane=None, key=None):
    query = "select rdq.submit('q', 'book', %s::json, lane => %s, dedupe_key => %s)"
    return value(db, query, json.dumps({"id": number, "lane": lane}), lane, key)


def booked(db):
    return column(db, "select id from ledger order by place")


def calls(db):
    return value(db, "select case when is_called then last_value else 0 end from calls")


def listen(db, queue, setting, handler):
    db.execute("select rdq.create_queue('events')")
    queue.alter(**{setting: {"queue": "events", "handler": handler}})


def start_redrive(db):
    return value(db, """select run_id from rdq.start_run('redrive', '{"queue": "q"}')""")


def run_status(db, run_id):
    query = "select state, state_code, done from rdq.run_status(%s)"
    return db.execute(query, [run_id]).fetchone()


def kill_with_a_bug(db, queue, workers, count):
    queue.alter(max_attempts=1)
    db.execute("insert into bug select generate_series(0, %s)", [count])
    tasks = [submit(db, number) for number in range(count)]
    with workers():
        queue.wait_for("DEAD", *tasks)


def test_a_lane_runs_no_more_tasks_at_once_than_its_limit(db, connect, queue, workers):
    queue.alter(lane_max_running=2)
    with workers(4):
        with closed_gate(connect):
            for number in range(60):
                submit(db, number, "a")
            wait_until(lambda: len(at_gate(db)) == 2)
            submit(db, 60, "b")
            wait_until(lambda: len(at_gate(db)) == 3)
            assert column(db, "select lane from rdq.running_tasks order by 1") == ["a", "a", "b"]
        wait_until(lambda: is_drained(db))
    assert sorted(booked(db)) == [*range(61)]
    assert value(db, MOST_AT_ONCE) == 2


def test_strict_lanes_keep_their_order_through_retries(db, queue, workers):
    queue.alter(lane_order="strict", max_attempts=10_000, ambiguous_attempts=10_000)
    lanes = random.Random(79).choices("abcd", k=120)
    db.execute("insert into bug values (40)")
    tasks = [submit(db, number, lane) for number, lane in enumerate(lanes)]
    with workers(3):
        wait_until(lambda: len(queue.history(tasks[40])) > 2)
        db.execute("delete from bug")
        wait_until(lambda: is_drained(db))
    for lane in "abcd":
        order = column(db, "select id from ledger where lane = %s order by place", lane)
        assert order == [number for number, its in enumerate(lanes) if its == lane]
    assert value(db, MOST_AT_ONCE) == 1


def test_a_breaker_stops_its_lane_and_closes_after_a_probe(db, queue, workers):
    queue.alter(breaker={"sample": 4, "cooldown": "1 second", "cap": "1 second"}, max_attempts=100)
    listen(db, queue, "on_event", "tell")
    db.execute("insert into outage values ('down')")
    tasks = [submit(db, number, "down") for number in range(30)]
    opened = "select count(*) from told where kind = 'breaker_opened'"
    with workers():
        wait_until(lambda: value(db, opened))
        queue.wait_for("SUCCEEDED", submit(db, 30, "up"))
        assert sum(not queue.history(task) for task in tasks) > len(tasks) / 2
        db.execute("delete from outage")
        queue.wait_for("SUCCEEDED", *tasks)
    assert sorted(booked(db)) == [*range(31)]
    assert value(db, opened) == 1
    assert column(db, "select breaker from rdq.lanes where lane = 'down'") in ([], ["CLOSED"])


@pytest.mark.parametrize(("dedupe_while", "expected"), [("live", [1, 4]), ("waiting", [1, 2, 4])])
def test_a_submit_joins_a_running_task_only_while_keys_are_held_by_live_tasks(
    db, connect, queue, workers, dedupe_while, expected
):
    queue.alter(dedupe_while=dedupe_while)
    with workers(2):
        with closed_gate(connect):
            first = submit(db, 1, key="k")
            wait_until(lambda: at_gate(db))
            second, third = submit(db, 2, key="k"), submit(db, 3, key="k")
            assert (second == first, third == second) == (dedupe_while == "live", True)
            # The other worker passes the task of the key, and takes a later one.
            other = submit(db, 0)
            wait_until(lambda: len(at_gate(db)) == 2)
            assert {*column(db, "select task_id from rdq.running_tasks")} == {first, other}
        wait_until(lambda: is_drained(db))
        queue.wait_for("SUCCEEDED", submit(db, 4, key="k"))
    assert [number for number in booked(db) if number] == expected


def test_a_task_whose_deadline_passes_while_it_waits_never_runs(db, connect, queue, workers):
    hurried = "select rdq.submit('q', 'book', %s::json, give_up_at => now() + '1 hour')"
    with workers():
        with closed_gate(connect):
            running = value(db, hurried, '{"id": 1}')
            wait_until(lambda: at_gate(db))
            waiting = value(db, hurried, '{"id": 2}')
            db.execute("update rdq.due set give_up_at = now()")
        queue.wait_for("DEAD", waiting)
    assert (queue.outcomes(running), queue.outcomes(waiting)) == (["SUCCEEDED"], [])
    assert queue.task(waiting).dead_reason == "DEADLINE"
    assert booked(db) == [1]


def test_slow_start_halts_a_redrive_whose_bug_is_not_fixed(db, queue, workers):
    kill_with_a_bug(db, queue, workers, 50)
    listen(db, queue, "on_event", "tell")
    run_id = start_redrive(db)
    with workers():
        wait_until(lambda: "redrive_halted" in column(db, "select kind from told"))
    assert run_status(db, run_id) == ("HALTED", "too_many_failing", WINDOW)
    assert (calls(db), booked(db)) == (50 + WINDOW, [])


def test_slow_start_lets_all_letters_out_after_the_fix(db, queue, workers):
    kill_with_a_bug(db, queue, workers, 50)
    db.execute("delete from bug")
    run_id = start_redrive(db)
    assert run_status(db, run_id)[2] == WINDOW
    with workers():
        wait_until(lambda: run_status(db, run_id)[0] == "DONE" and is_drained(db))
    assert sorted(booked(db)) == [*range(50)]


def test_one_call_until_idle_carries_a_redrive_to_its_end(database, db, queue):
    db.execute(JOBS)
    kill_with_a_bug(db, queue, lambda: SqlWorkers(database), 200)
    db.execute("delete from bug")
    run_id = start_redrive(db)
    db.execute("call rdq.work('{q}', 'jobs')")
    assert run_status(db, run_id)[::2] == ("DONE", 200)
    assert sorted(booked(db)) == [*range(200)]


def test_recovery_probes_during_an_outage_and_sends_the_letters_after_it(db, queue, workers):
    queue.alter(max_attempts=1, recover={"every": "1 second"})
    db.execute("insert into outage values (null)")
    tasks = [submit(db, number) for number in range(30)]
    probes = "select count(*) from rdq.task t, rdq.history(t.id) h where h.detail ? 'rdq_recovery'"
    with workers():
        wait_until(lambda: value(db, probes))
        db.execute("delete from outage")
        queue.wait_for("SUCCEEDED", *tasks, seconds=90)
    assert sorted(booked(db)) == [*range(30)]
    assert calls(db) == 2 * len(tasks) + value(db, probes)


def test_a_handler_of_deaths_takes_only_the_keys_that_it_names(db, queue, workers):
    listen(db, queue, "on_dead", "bury")
    queue.alter(ambiguous_attempts=2)
    db.execute("insert into bug values (1)")
    task = submit(db, 1)
    with workers():
        told = wait_until(lambda: db.execute("table told").fetchall())
    assert told == [(queue.task(task).dead_reason, str(task))]
    assert queue.outcomes(task) == ["FAILED"] * 2
