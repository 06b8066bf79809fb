"""A report that fails is repeated, and the work is not."""

import threading
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any
from uuid import UUID

import psycopg
import pytest

from rdq_runner import Handlers, Permanent, Task, submit
from rdq_runner.database.functions import Functions
from rdq_runner.tuning import Tuning
from rdq_runner.worker import claims, reports
from tests.conftest import Connect
from tests.runner.ordeals import registered
from tests.support.logs import events
from tests.support.queues import Queue
from tests.support.runners import Hold, Start
from tests.support.waiting import wait_until

BLOCKED = """
    from pg_stat_activity
    where application_name ~ '^rdq-runner' and datname = current_database()
      and query ~ 'from rdq.exchange' and wait_event_type = 'Lock'
    """


def by_statement_timeout(queue: Queue) -> None:
    """Set a short statement timeout for new sessions."""
    name = queue.db.info.dbname
    queue.db.execute(f"alter database \"{name}\" set statement_timeout = '500 ms'")


def by_reset(queue: Queue) -> None:
    """End the sessions that are reporting."""
    queue.db.execute(f"select pg_terminate_backend(pid) {BLOCKED}")


@pytest.mark.parametrize("fail", [by_statement_timeout, by_reset])
def test_a_report_that_fails_is_repeated_while_the_lease_is_kept(
    queue: Queue,
    start: Start,
    connect: Connect,
    fail: Callable[[Queue], None],
) -> None:
    queue.alter(lease="6 seconds")
    done: list[UUID] = []
    handlers = Handlers()

    @handlers.handler("note")
    def note(task: Task) -> None:
        done.append(task.id)

    fail(queue)
    # The first claim must find all: the runner claims nothing once a report has failed.
    tasks = [queue.submit("note") for _ in range(5)]
    blocker = connect(autocommit=False)
    blocker.execute("lock table rdq.attempt in share mode")
    # A report that is under way locks its leases. With short pauses that is nearly all the time.
    start(handlers=handlers, tuning=Tuning(longest_pause_seconds=0.05))
    tries: set[datetime] = set()
    end = time.monotonic() + 9

    def has_failed_for_longer_than_the_lease() -> bool:
        kept = "select bool_and(expires_at > clock_timestamp()) from rdq.lease"
        assert queue.db.execute(kept).fetchone() != (False,)
        blocked = queue.db.execute(f"select query_start {BLOCKED}").fetchall()
        tries.update(query_start for (query_start,) in blocked)
        if blocked:
            fail(queue)
        return len(tries) >= 4 and time.monotonic() > end

    wait_until(has_failed_for_longer_than_the_lease)
    assert queue.in_flight() == 5
    blocker.rollback()
    queue.wait_for("SUCCEEDED", *tasks)
    assert sorted(done) == sorted(tasks)
    for task in tasks:
        assert queue.outcomes(task) == ["SUCCEEDED"]


def test_a_lease_that_another_session_has_locked_delays_no_other_report(
    queue: Queue, start: Start, connect: Connect, caplog: pytest.LogCaptureFixture
) -> None:
    # rdq limits its waits for locks to some seconds. This shorter limit makes the test faster.
    queue.db.execute(f"alter database \"{queue.db.info.dbname}\" set lock_timeout = '500 ms'")
    own, end = Handlers(), threading.Event()

    @own.handler("hold")
    def wait(task: Task) -> None:
        assert end.wait(30)

    @own.handler("ok")
    def ok(task: Task) -> None:
        """Succeed."""

    start(handlers=own, concurrency=8)
    held, *others = [queue.submit("hold") for _ in range(8)]
    queue.wait_for("IN_FLIGHT", held, *others)
    lunch = connect(autocommit=False)
    lunch.execute("select rdq.cancel(%s)", [held])
    end.set()
    queue.wait_for("SUCCEEDED", *others)
    # Later tasks are reported as well.
    for _ in range(3):
        queue.wait_for("SUCCEEDED", queue.submit("ok"))
    assert queue.status(held) == "IN_FLIGHT"
    wait_until(lambda: "another session holds the task" in events(caplog))
    lunch.rollback()
    queue.wait_for("SUCCEEDED", held)
    for task in (held, *others):
        assert queue.outcomes(task) == ["SUCCEEDED"]
    assert {m for m in events(caplog) if m.startswith(("database", "conflict"))} == set()


def test_while_a_lease_is_known_to_be_locked_no_claim_waits_for_a_report(
    queue: Queue,
    start: Start,
    connect: Connect,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(claims, "EXCHANGE_SECONDS", 60.0)
    first, second = [submit(queue.db, "q", "act", "", lane=lane) for lane in "ab"]
    ends = {first: threading.Event(), second: threading.Event()}
    start(handlers=registered(lambda task: ends[task.id].wait(60)), concurrency=4)
    queue.wait_for("IN_FLIGHT", first, second)
    with connect(autocommit=False) as lunch:
        lunch.execute("select rdq.cancel(%s), rdq.cancel(%s)", [first, second])
        ends[first].set()
        wait_until(lambda: "another session holds the task" in events(caplog))
        ends[second].set()
        only_reports = f"select query ~ 'max_tasks => 0' {BLOCKED}"
        assert wait_until(lambda: queue.db.execute(only_reports).fetchall()) == [(True,)]


def test_neither_claims_nor_other_reports_wait_for_an_open_cancel_in_a_lane(
    queue: Queue,
    start: Start,
    connect: Connect,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(claims, "EXCHANGE_SECONDS", 60.0)
    monkeypatch.setattr(reports, "LOCKED_SECONDS", 0.01)
    # Whoever waits for the lock now waits for longer than the test.
    queue.db.execute("alter function rdq.exchange set lock_timeout = 0")
    held, end = submit(queue.db, "q", "act", "", lane="a"), threading.Event()
    runner = start(
        handlers=registered(lambda task: task.id != held or end.wait(60)),
        tuning=Tuning(answer_seconds=3600),
    )
    queue.wait_for("IN_FLIGHT", held)
    wait_until(lambda: not runner.health.readiness_problems())
    lunch = connect(autocommit=False)
    lunch.execute("select rdq.cancel(%s)", [held])
    end.set()
    wait_until(lambda: "another session holds the task" in events(caplog))
    for _ in range(2):
        queue.wait_for("SUCCEEDED", submit(queue.db, "q", "act", ""))
    lunch.rollback()
    queue.wait_for("SUCCEEDED", held)
    assert queue.outcomes(held) == ["SUCCEEDED"]


def test_a_transaction_whose_task_is_locked_is_rolled_back_and_costs_no_attempt(
    queue: Queue, start: Start, connect: Connect
) -> None:
    queue.db.execute(f"alter database \"{queue.db.info.dbname}\" set lock_timeout = '500 ms'")
    queue.db.execute("create table public.trace (task_id uuid)")
    own, end = Handlers(), threading.Event()

    @own.handler("note", transactional=True)
    def note(task: Task, connection: psycopg.Connection[Any]) -> None:
        connection.execute("insert into public.trace values (%s)", [task.id])
        assert end.wait(30)

    start(handlers=own)
    task = queue.submit("note")
    queue.wait_for("IN_FLIGHT", task)
    lunch = connect(autocommit=False)
    lunch.execute("select rdq.cancel(%s)", [task])
    end.set()
    waiting = (
        "select 1 from pg_stat_activity where query ~ 'rdq.hand_back' and wait_event_type = 'Lock'"
    )
    wait_until(lambda: queue.db.execute(waiting).fetchone())
    lunch.rollback()
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["RELEASED", "SUCCEEDED"]
    assert len(queue.db.execute("select from public.trace").fetchall()) == 1


def test_a_late_report_is_recorded_with_the_attempt_whose_lease_expired(
    queue: Queue, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    queue.alter(lease="9 seconds", ladder=["1 hour"])
    queue.db.execute("alter function rdq._record_successes rename to _record_successes_away")
    start()
    task = queue.submit("ok")
    wait_until(lambda: "database unavailable" in events(caplog))
    queue.take_back(task)
    queue.db.execute("alter function rdq._record_successes_away rename to _record_successes")
    queue.wait_for_late_report(task)
    [attempt] = queue.history(task)
    assert (attempt.outcome, attempt.late_outcome) == ("LEASE_EXPIRED", "SUCCEEDED")
    assert queue.status(task) == "PENDING"


def test_a_report_that_waits_does_not_prevent_the_renewal_of_other_leases(
    queue: Queue, start: Start, connect: Connect, hold: Hold
) -> None:
    queue.alter(lease="6 seconds")
    start()
    running = queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    blocker = connect(autocommit=False)
    blocker.execute("lock table rdq.attempt in share mode")
    # Its report has locked the lease and waits.
    reported = queue.submit("ok")
    wait_until(lambda: queue.db.execute(f"select {BLOCKED}").fetchall())
    kept = "select expires_at > clock_timestamp() from rdq.lease where task_id = %s"
    end = time.monotonic() + 9
    while time.monotonic() < end:
        assert queue.db.execute(kept, [running]).fetchone() == (True,)
        time.sleep(0.05)
    blocker.rollback()
    hold.end()
    queue.wait_for("SUCCEEDED", running, reported)
    assert queue.outcomes(running) == queue.outcomes(reported) == ["SUCCEEDED"]


def test_failures_with_one_stack_keep_their_own_details(queue: Queue, start: Start) -> None:
    handlers = Handlers()

    @handlers.handler("refuse")
    async def refuse(task: Task) -> None:
        raise Permanent("no", detail=task.json())

    details = ["null", "null", "1", "true", "null", "1"]
    tasks = [queue.submit_text("refuse", detail) for detail in details]
    start(handlers=handlers)
    wait_until(lambda: queue.db.execute("select count(*) from rdq.dead").fetchone() == (6,))
    history = "select coalesce(detail::text, 'null'), stack ~ 'in refuse' from rdq.history(%s)"
    for task, detail in zip(tasks, details, strict=True):
        assert queue.db.execute(history, [task]).fetchall() == [(detail, True)]


def test_a_batch_sends_a_stack_once_and_each_attempt_has_its_own(
    queue: Queue, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent, report = [], Functions.report
    monkeypatch.setattr(Functions, "report", lambda *call: sent.extend(call[3]) or report(*call))
    handlers = Handlers()

    @handlers.handler("decline")
    def decline(task: Task) -> None:
        raise Permanent(f"declined {task.id}")

    tasks = [queue.submit("decline") for _ in range(200)]
    start(handlers=handlers, concurrency=50)
    queue.wait_for("DEAD", *tasks)

    assert any(isinstance(failure, list) for failure in sent)
    frames, _ = sent[0]["stack"].split(sent[0]["message"])
    for task in tasks:
        [(stack,)] = queue.db.execute("select stack from rdq.history(%s)", [task])
        assert stack.rstrip() == f"{frames}declined {task}"
