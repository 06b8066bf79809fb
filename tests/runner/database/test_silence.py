"""A connection whose server has stopped answering is given up, and the work goes on."""

import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any, Final

import psycopg
import pytest

from rdq_runner import Handlers, Runner, Task
from rdq_runner.database import sessions
from rdq_runner.database.sessions import Database
from rdq_runner.monitoring import gauges
from rdq_runner.monitoring.gauges import QueueGauges
from rdq_runner.tuning import Tuning
from tests.conftest import Connect
from tests.runner.conftest import only_notices
from tests.support.behaviours import handlers
from tests.support.logs import events
from tests.support.networks import Network
from tests.support.queues import Queue
from tests.support.runners import Hold, Start
from tests.support.waiting import FULL, LONGEST_SECONDS, RECLAIM_SECONDS, wait_until
from tools.postgres import Server

PATIENCE = 1.0 if FULL else 2.0
IMPATIENT: Final[dict[str, Any]] = {
    "answer_seconds": PATIENCE,
    "longest_pause_seconds": 0.5,
    "listener_check_seconds": 0.5,
    "listener_answer_seconds": PATIENCE,
}
# The rest of a wait, the time to connect, a pause, and a reserve for a busy machine.
RECOVERY_SECONDS = PATIENCE + sessions.LEAST_CONNECT_SECONDS + (5 if FULL else 20)


@pytest.fixture
def network(database: str) -> Iterator[Network]:
    """The network between a runner and the test's database."""
    with Network(database).running() as network:
        yield network


@pytest.fixture
def start(start: Start) -> Start:
    """Start runners that soon give up a silent server."""
    return lambda **arguments: start(**{"tuning": Tuning(**IMPATIENT), **arguments})


@pytest.mark.parametrize("forgets", [True, False])
def test_after_a_silence_the_runner_listens_and_works_again(
    queue: Queue, start: Start, network: Network, forgets: bool
) -> None:
    start(dsn=network.dsn, **only_notices(**IMPATIENT))
    wait_until(queue.listener)
    queue.wait_for("SUCCEEDED", queue.submit("ok"))
    network.silence()
    unheard = queue.submit("ok")
    # Only the listener, whose connection is otherwise idle, can notice the silence.
    wait_until(lambda: network.unanswered >= 4)
    if forgets:
        network.forget()
    network.restore()
    queue.wait_for("SUCCEEDED", unheard, seconds=RECOVERY_SECONDS)
    wait_until(queue.listener)
    announced = queue.submit("ok")
    queue.wait_for("SUCCEEDED", announced, seconds=2 if FULL else LONGEST_SECONDS)
    assert queue.outcomes(unheard) == queue.outcomes(announced) == ["SUCCEEDED"]


def test_a_claim_that_arrives_too_late_is_refused(
    queue: Queue, start: Start, network: Network, caplog: pytest.LogCaptureFixture
) -> None:
    start(dsn=network.dsn, poll_interval=0.05)
    queue.wait_for("SUCCEEDED", queue.submit("ok"))
    network.silence()
    task = queue.submit("ok")
    wait_until(lambda: "database unavailable" in events(caplog))
    time.sleep(PATIENCE)  # now the claim is given up, even if another session noticed first
    network.restore()
    queue.wait_for("SUCCEEDED", task, seconds=RECOVERY_SECONDS)
    assert queue.outcomes(task) == ["SUCCEEDED"]


def test_a_lease_is_renewed_by_a_second_try(
    queue: Queue, start: Start, network: Network, hold: Hold
) -> None:
    # Every other session would find out too late.
    others = replace(Tuning(**IMPATIENT), answer_seconds=60.0, listener_check_seconds=60.0)
    queue.alter(lease="9 seconds")
    start(dsn=network.dsn, poll_interval=3600.0, tuning=others)
    task = queue.submit("hold", **hold.payload)
    hold.wait_until_begun()
    network.forget()
    end = time.monotonic() + 11
    while time.monotonic() < end:
        assert not queue.db.execute("select rdq.reclaim(10)").fetchall()
        time.sleep(0.05)
    hold.end()
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["SUCCEEDED"]


def stop_if_idle(db: psycopg.Connection[Any], pid: int) -> bool:
    """Stop a server process between transactions. Elsewhere its locks could block all others."""
    resumed = threading.Event()

    def resume() -> None:
        resumed.set()
        os.kill(pid, signal.SIGCONT)

    os.kill(pid, signal.SIGSTOP)
    watchdog = threading.Timer(0.5, resume)  # even this question can wait for it
    watchdog.start()
    state = db.execute("select state, wait_event from pg_stat_activity where pid = %s", [pid])
    watchdog.cancel()
    watchdog.join()
    if state.fetchone() != ("idle", "ClientRead"):
        resume()
    return not resumed.is_set()


def test_a_runner_replaces_sessions_whose_server_process_is_stopped(
    own_server: Server, hold: Hold
) -> None:
    stopped: list[int] = []
    with psycopg.connect(own_server.dsn(), autocommit=True) as db:
        queue = Queue(db)
        queue.alter(lease="9 seconds")
        task = queue.submit("hold", **hold.payload)
        runner = Runner(
            own_server.dsn(),
            queues=["q"],
            handlers=handlers,
            poll_interval=0.2,
            tuning=Tuning(**IMPATIENT),
        )
        try:
            with runner:
                hold.wait_until_begun()
                wait_until(queue.listener)
                theirs = "select pid from pg_stat_activity where application_name ~ '^rdq-runner'"
                wait_until(lambda: db.execute(theirs).rowcount >= 4)
                stopped += [pid for (pid,) in db.execute(theirs)]
                for pid in stopped:
                    wait_until(partial(stop_if_idle, db, pid))
                end = time.monotonic() + 11
                while time.monotonic() < end:
                    assert not db.execute("select rdq.reclaim(10)").fetchall()
                    time.sleep(0.05)
                hold.end()
                queue.wait_for("SUCCEEDED", task, queue.submit("ok"))
                assert queue.outcomes(task) == ["SUCCEEDED"]
        finally:
            for pid in stopped:
                os.kill(pid, signal.SIGCONT)


def test_results_of_leases_that_expired_in_a_silence_are_refused(
    queue: Queue, start: Start, network: Network, hold: Hold, caplog: pytest.LogCaptureFixture
) -> None:
    queue.alter(lease="5 seconds", ladder=["1 hour"])
    start(dsn=network.dsn)
    deaf = queue.submit("hold", **hold.payload)
    heeding = queue.submit("heed")
    hold.wait_until_begun()
    queue.wait_for("IN_FLIGHT", heeding)
    network.silence()
    wait_until(lambda: events(caplog).count("lease ended unrenewed") == 2)
    hold.end()

    # The runner counts from before its last heartbeat, so in the database a lease lasts longer.
    def are_reclaimed() -> bool:
        queue.db.execute("select rdq.reclaim(10)")
        return not queue.in_flight()

    wait_until(are_reclaimed)
    assert queue.outcomes(deaf) == queue.outcomes(heeding) == ["LEASE_EXPIRED"]
    network.restore()
    for task, late in ((deaf, "SUCCEEDED"), (heeding, "RELEASED")):
        queue.wait_for_late_report(task, RECOVERY_SECONDS)
        [attempt] = queue.history(task)
        assert (attempt.outcome, attempt.late_outcome) == ("LEASE_EXPIRED", late)
        assert queue.status(task) == "PENDING"


def wait_and_note(task: Task, connection: psycopg.Connection[object]) -> None:
    """Wait in the first attempt, then insert a row."""
    if task.attempt_no == 1:
        handlers.registration("hold").function(task)
    connection.execute("insert into public.trace values (%s)", [task.id])


async def wait_and_note_async(task: Task, connection: psycopg.AsyncConnection[object]) -> None:
    """Wait in the first attempt, then insert a row."""
    if task.attempt_no == 1:
        handlers.registration("hold").function(task)
    await connection.execute("insert into public.trace values (%s)", [task.id])


@pytest.mark.parametrize("function", [wait_and_note, wait_and_note_async])
def test_a_transaction_in_a_silence_ends_after_its_lease(
    queue: Queue,
    start: Start,
    network: Network,
    hold: Hold,
    caplog: pytest.LogCaptureFixture,
    function: Callable[..., object],
) -> None:
    queue.db.execute("create table public.trace (task_id uuid)")
    queue.alter(lease="5 seconds")
    own = Handlers()
    own.handler("note", transactional=True)(function)
    start(dsn=network.dsn, handlers=own, concurrency=1, poll_interval=0.2)
    task = queue.submit("note", **hold.payload)
    hold.wait_until_begun()
    network.silence()
    hold.end()
    wait_until(lambda: "lease ended unrenewed" in events(caplog))
    queue.alter(lease="1 minute")
    network.forget()
    network.restore()
    # There is one slot, so the retry can run only after the statement has ended.
    queue.wait_for("SUCCEEDED", task, seconds=RECLAIM_SECONDS)
    assert queue.outcomes(task)[1:] == ["SUCCEEDED"]
    assert queue.db.execute("select task_id from trace").fetchall() == [(task,)]


def test_a_statement_of_a_transaction_may_exceed_the_time_limit(queue: Queue, start: Start) -> None:
    def dawdle(task: Task, connection: psycopg.Connection[object]) -> None:
        connection.execute("select pg_sleep(%s)", [2.5 * PATIENCE])

    own = Handlers()
    own.handler("dawdle", transactional=True)(dawdle)
    start(handlers=own)
    task = queue.submit("dawdle")
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["SUCCEEDED"]


def test_gauges_come_back_after_a_silence(
    queue: Queue, network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gauges, "PATIENCE_SECONDS", PATIENCE)
    client = Database(network.dsn, "test", Tuning(**IMPATIENT))
    collector = QueueGauges(client)

    def is_answered() -> bool:
        *_, success = collector.collect()
        return bool(success.samples[0].value)

    try:
        assert is_answered()
        network.silence()
        wait_until(lambda: not is_answered())
        network.forget()
        network.restore()
        wait_until(is_answered, RECOVERY_SECONDS)
    finally:
        collector.close()
        client.close()


def test_sessions_that_wait_for_a_lock_do_not_accumulate_in_the_server(
    queue: Queue, start: Start, connect: Connect
) -> None:
    start()
    queue.wait_for("SUCCEEDED", queue.submit("ok"))
    other = connect(autocommit=False)
    other.execute("lock table rdq.attempt in share mode")
    task = queue.submit("ok")
    waited: set[int] = set()

    def have_waited() -> bool:
        rows = queue.db.execute(
            "select pid, wait_event_type from pg_stat_activity"
            " where application_name ~ '^rdq-runner' and datname = current_database()"
        ).fetchall()
        # These are claims, heartbeat, reports, listener and registry, and one that is ending.
        assert len(rows) <= 6
        waited.update(pid for pid, event in rows if event == "Lock")
        return len(waited) >= 5

    wait_until(have_waited)
    other.rollback()
    queue.wait_for("SUCCEEDED", task)
    assert queue.outcomes(task) == ["SUCCEEDED"]
