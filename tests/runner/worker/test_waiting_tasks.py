"""A task that was claimed ahead comes to no harm, and does not start when it no longer should."""

import json
import signal
import time

import pytest

from rdq_runner.tuning import DEFAULTS
from tests.runner.worker.backlogs import PATIENT, SLOTS
from tests.support.networks import Network
from tests.support.waiting import wait_until

FRAGILE = ["max_attempts => 1", "max_attempts => 2", "give_up_at => now() + '1 hour'"]
SHORT_LEASE = ("--lease", "3")
# After so many quick tasks, a runner holds at least a third as many.
FOR_HUNDREDS = 750


def wait_until_expired(backlog):
    wait_until(lambda: backlog.value("select bool_and(expires_at < now()) from rdq.lease"))


def pause(backlog, runner, queue):
    """Pause a queue, and wait until the runner has heard of it."""
    wait_until(backlog.queue.listener)
    backlog.rows("select rdq.pause_queue(%s)", queue)
    wait_until_heard(backlog, runner, queue)


def wait_until_heard(backlog, runner, name="marker"):
    """Notifications arrive in order, so send one that is logged, and wait for that."""
    marker = {"queue": "q", "lane": "", "state": "OPEN", "open_until": name}
    backlog.rows("select pg_notify('rdq_lane', %s)", json.dumps(marker))
    wait_until(lambda: any(event.get("open_until") == name for event in runner.events))


def first_attempts(backlog):
    """Return the tasks whose handler was called for their first claim."""
    return {task for task, runs in backlog.executions().items() if runs[0].attempt_no == 1}


@pytest.mark.parametrize("first", range(len(FRAGILE)), ids=["1 attempt", "2 attempts", "deadline"])
def test_a_kill_ends_no_task_that_was_only_waiting(backlog, first):
    tasks = backlog.add(FOR_HUNDREDS)
    gates, sturdy = backlog.add_gates(), backlog.add(200)
    for options in FRAGILE[first:] + FRAGILE[:first]:
        tasks |= backlog.add(5, options=options) | backlog.add(5)
    runner = backlog.run()
    backlog.wait_until_waiting(gates, len(sturdy))

    runner.kill()
    backlog.take_back()
    assert backlog.ended_as("LEASE_EXPIRED") == gates | sturdy
    assert not backlog.ids("select task_id from rdq.attempt where detail ? 'suspect'")
    backlog.open()
    backlog.drain(slots=32)
    assert backlog.having("SUCCEEDED") == tasks | gates | sturdy
    assert all(len(runs) == 1 for task, runs in backlog.executions().items() if task not in gates)


def test_the_task_that_crashes_runners_is_blamed_and_none_that_waited_behind_it(backlog):
    backlog.add(FOR_HUNDREDS)
    [poison], waiting = backlog.add_gates(1, "poison"), backlog.add(200)
    for options in FRAGILE:
        backlog.add(5, options=options), backlog.add(5)
    # With one slot, nothing but the poison runs at a crash.
    runner = backlog.run(slots=1)
    backlog.wait_until_waiting({poison}, len(waiting))
    backlog.open()

    for _ in range(10):
        assert runner.ended(120) == -signal.SIGKILL
        backlog.take_back()
        if poison in backlog.having("DEAD"):
            break
        backlog.add(50)
        runner = backlog.run(slots=1)
    backlog.drain()

    blamed = backlog.ids("select task_id from rdq.attempt where detail ? 'culprit'")
    assert blamed == {poison}
    assert backlog.queue.task(poison).dead_reason == "VANISHED"
    assert waiting <= backlog.having("SUCCEEDED")
    # A task with one attempt dies if the crash comes between its end and its report.
    assert backlog.having("DEAD") <= backlog.begun()


def test_a_shutdown_runs_what_waits(backlog):
    runner, gates, waiting = backlog.stall("--grace", "600")
    runner.signal(signal.SIGTERM)
    # The session that claims ends first.
    claims = """select from pg_stat_activity
        where datname = current_database() and application_name ~ '^rdq-runner.*claims'"""
    wait_until(lambda: not backlog.rows(claims))
    later = backlog.add(20)
    backlog.open()
    assert runner.ended() == 0
    assert backlog.having("SUCCEEDED") > gates | waiting
    assert backlog.having("PENDING") == later
    assert not backlog.ended_as("RELEASED")


@pytest.mark.parametrize("grace", ["0", "0.5", "600"], ids=["no grace", "grace", "second signal"])
def test_a_shutdown_gives_back_what_finds_no_slot_at_no_cost(backlog, grace):
    backlog.queue.alter(max_attempts=3, max_releases=2)
    runner, gates, waiting = backlog.stall("--grace", grace)
    runner.signal(signal.SIGTERM)
    if grace == "600":
        runner.signal(signal.SIGINT)
    assert runner.ended() == 0
    assert not waiting & backlog.begun()
    assert backlog.ended_as("RELEASED") == gates | waiting
    again = backlog.rows("select task_id, attempt_count from rdq.claim('{q}', 'next', 1000)")
    assert dict(again) == dict.fromkeys(gates | waiting, 1)


def test_no_task_starts_after_its_cancel_was_heard(backlog):
    runner, _, waiting = backlog.stall("--lease", "12")
    cancelled = {*sorted(waiting)[::3]}
    backlog.rows("select rdq.cancel(id) from unnest(%s::uuid[]) id", [*cancelled])
    wait_until(lambda: sum(e["event"] == "lease lost" for e in runner.events) >= len(cancelled))

    backlog.open()
    backlog.wait_until_empty()
    assert runner.stop() == 0
    assert backlog.having("DEAD") == cancelled
    assert backlog.begun() & waiting == waiting - cancelled
    assert not backlog.ids("select task_id from rdq.stopping"), "they keep no place"


def test_a_cancel_is_heard_without_a_heartbeat_and_drops_no_other_task(backlog):
    runner, _, waiting = backlog.stall(tuning=PATIENT | {"confirm_after_seconds": 600})
    for junk in ("", "q", "[1]", '{"queue": "q", "task_ids": [1, "x"]}'):
        backlog.rows("select pg_notify('rdq_cancel', %s)", junk)
    backlog.rows("select rdq.cancel(%s)", cancelled := min(waiting))
    wait_until_heard(backlog, runner)
    backlog.open()
    backlog.wait_until_empty()
    assert waiting - backlog.begun() == backlog.ended_as("RELEASED") == {cancelled}


def test_no_task_starts_after_a_long_wait_if_its_cancel_was_not_announced(backlog):
    _, _, waiting = backlog.stall()
    backlog.queue.alter(notify=False)
    backlog.rows("select rdq.cancel(%s)", cancelled := min(waiting))
    with backlog.queue.db.transaction():
        backlog.queue.db.execute("lock table rdq.lease")  # no heartbeat confirms them meanwhile
        time.sleep(4 * DEFAULTS.confirm_after_seconds)
        backlog.open()
    backlog.wait_until_empty()
    assert waiting - backlog.begun() == backlog.ended_as("RELEASED") == {cancelled}


def test_a_runner_that_loses_its_listener_gives_back_what_waits_and_claims_ahead_later(backlog):
    _, gates, waiting = backlog.stall()
    backlog.rows("select pg_terminate_backend(%s)", lost := wait_until(backlog.queue.listener))
    wait_until(lambda: backlog.leased() == gates)
    assert backlog.ended_as("RELEASED") == waiting

    wait_until(lambda: backlog.queue.listener() not in (None, lost))
    backlog.open()
    backlog.wait_until_empty()
    backlog.rows("delete from rdq.attempt returning 1")

    def claims_ahead():
        backlog.add(100)
        backlog.wait_until_empty()
        return backlog.largest_claim() > SLOTS

    wait_until(claims_ahead)


def test_a_pause_takes_back_what_waits_in_that_queue_only(backlog):
    backlog.rows("select rdq.create_queue('other')")
    runner, gates, waiting = backlog.stall("--queue", "other")
    pause(backlog, runner, "other")
    assert not runner.has_said("waiting tasks given back")
    pause(backlog, runner, "q")
    wait_until(lambda: backlog.leased() == gates)
    assert backlog.ended_as("RELEASED") == waiting

    backlog.open()
    wait_until(lambda: not backlog.leased())
    assert not waiting & backlog.begun()

    backlog.rows("select rdq.resume_queue('q')")
    later = backlog.add(100)
    wait_until(lambda: backlog.having("SUCCEEDED") > waiting | later)
    assert runner.stop() == 0
    assert backlog.ended_as("RELEASED") == waiting, "an old pause holds up nothing"


def test_a_pause_takes_back_the_tasks_of_a_claim_that_was_on_its_way(backlog, connect):
    other = connect()
    other.execute("select pg_advisory_lock(80)")
    other.execute(f"""
        create function public.hold_up() returns trigger language plpgsql as $$
        begin
          if (select count(*) from written) > {SLOTS} then
            while not pg_try_advisory_xact_lock_shared(80) loop perform pg_sleep(0.01); end loop;
          end if;
          return null;
        end $$;
        create trigger hold_up after insert on rdq.lease referencing new table as written
        for each statement execute function public.hold_up()
        """)
    runner = backlog.run()
    backlog.add(100)
    held_up = """select from pg_stat_activity
        where datname = current_database() and wait_event = 'PgSleep'"""
    wait_until(lambda: backlog.rows(held_up) and not backlog.leased())
    begun = backlog.begun()

    pause(backlog, runner, "q")
    other.execute("select pg_advisory_unlock(80)")
    wait_until(lambda: len(backlog.ended_as("RELEASED")) > SLOTS and not backlog.leased())
    assert backlog.begun() == begun


def test_no_task_starts_whose_lease_has_ended_while_the_runner_was_suspended(backlog):
    runner, gates, waiting = backlog.stall(*SHORT_LEASE)
    runner.signal(signal.SIGSTOP)
    wait_until_expired(backlog)
    backlog.rows("select rdq.reclaim(1000)")
    assert backlog.ended_as("LEASE_EXPIRED") == gates | waiting
    # The heartbeat must not be the one that finds it out.
    with backlog.queue.db.transaction():
        backlog.queue.db.execute("lock table rdq.lease")
        backlog.open()
        runner.signal(signal.SIGCONT)
        runner.wait_for("waiting tasks given back")

    backlog.wait_until_empty()
    assert waiting <= backlog.having("SUCCEEDED")
    assert not waiting & first_attempts(backlog)


def test_no_task_starts_whose_lease_has_ended_in_an_outage(backlog):
    with Network(backlog.dsn).running() as network:
        runner, _, waiting = backlog.stall(*SHORT_LEASE, dsn=network.dsn)
        network.cut()
        wait_until_expired(backlog)
        backlog.open()
        runner.wait_for("waiting tasks given back")
        assert not waiting & backlog.begun()

        network.restore()
        backlog.wait_until_empty()
    assert waiting <= backlog.having("SUCCEEDED")
    assert all(len(runs) == 1 for runs in backlog.executions().values())
