"""A cancel, or a lease that is lost in another way, stops what a timeout stops."""

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from rdq_runner import Task, submit
from rdq_runner.execution import processes
from rdq_runner.tasks import leases
from tests.runner.callbacks.receivers import Receiver
from tests.runner.ordeals import registered
from tests.support.logs import events
from tests.support.networks import Network
from tests.support.queues import Queue
from tests.support.runners import Start
from tests.support.waiting import wait_until


@pytest.fixture(autouse=True)
def eager(queue: Queue, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let runners learn of a cancel at once. A lane runs one task, and no lease expires."""
    monkeypatch.setattr(leases, "LONGEST_RENEWAL_SECONDS", 0.1)
    monkeypatch.setattr(processes, "KILL_SECONDS", 0.1)
    queue.alter(lane_max_running=1, lease="1 hour", ladder=["1 hour"])


def hangs(task: Task) -> bool:
    """Whether the payload names a file, which then shows that the handler has begun."""
    if task.text:
        Path(task.text).touch()
    return bool(task.text)


def hang(task: Task, *connection: Any) -> None:
    if hangs(task):
        connection[0].execute("select pg_sleep(600)") if connection else time.sleep(600)


async def hang_async(task: Task, *connection: Any) -> None:
    if hangs(task):
        await (connection[0].execute("select pg_sleep(600)") if connection else asyncio.sleep(600))


def cancel(queue: Queue, task: UUID) -> None:
    queue.db.execute("select rdq.cancel(%s)", [task])


@pytest.mark.parametrize("end", [cancel, Queue.take_back])
@pytest.mark.parametrize("kind", ["process", "async", "transactional", "async-transactional"])
def test_a_handler_that_hangs_is_stopped_and_frees_its_slot_and_its_lane(
    queue: Queue, start: Start, tmp_path: Path, caplog: Any, kind: str, end: Any
) -> None:
    began = tmp_path / "began"
    hung = submit(queue.db, "q", "act", str(began), lane="a")
    handlers = registered(
        hang_async if "async" in kind else hang,
        transactional="transactional" in kind,
        isolation="process" if kind == "process" else "thread",
    )
    start(handlers=handlers, concurrency=1, grace=0.1)
    wait_until(began.exists)
    end(queue, hung)
    queue.wait_for_late_report(hung)
    assert queue.history(hung)[0].late_outcome == "RELEASED"
    queue.wait_for("SUCCEEDED", submit(queue.db, "q", "act", "", lane="a"))
    sleeping = "select from pg_stat_activity where wait_event = 'PgSleep' and datname = %s"
    wait_until(lambda: not queue.db.execute(sleeping, [queue.db.info.dbname]).fetchall())
    assert {"lease lost", "handler interrupted"} <= set(events(caplog))
    assert "first failure of its kind" not in events(caplog)


def test_a_callback_in_flight_is_cut_off(queue: Queue, start: Start) -> None:
    with Receiver(lambda *call: receiver.hang(*call)).running() as receiver:
        endpoint = "select rdq.set_endpoint('q', 'hook', %s, timeout => '5 minutes')"
        queue.db.execute(endpoint, [receiver.url])
        hung, _ = (submit(queue.db, "q", "hook", n, lane="a") for n in range(2))
        start(concurrency=1, grace=0.1, allow_destinations=["127.0.0.1"])
        wait_until(lambda: receiver.requests)
        cancel(queue, hung)
        wait_until(lambda: len(receiver.requests) == 2)


def test_a_thread_gives_up_its_slot_but_keeps_its_lane_until_it_ends(
    queue: Queue, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    began, may_end = threading.Event(), threading.Event()

    def act(task: Task) -> None:
        if task.text:
            began.set()
            may_end.wait(120)

    hung, behind = (submit(queue.db, "q", "act", text, lane="a") for text in ("hang", ""))
    runner = start(handlers=registered(act), concurrency=1, grace=0.1)
    try:
        assert began.wait(30)
        cancel(queue, hung)
        queue.wait_for("SUCCEEDED", submit(queue.db, "q", "act", "", lane="b"))
        assert "handler runs on after its lease" in events(caplog)
        assert runner._functions.overdue == 1
        kept_until = "select expires_at from rdq.stopping"
        [before] = queue.db.execute(kept_until).fetchall()
        wait_until(lambda: queue.db.execute(kept_until).fetchall() > [before])
        assert queue.status(behind) == "PENDING"
    finally:
        may_end.set()
    queue.wait_for("SUCCEEDED", behind)
    assert runner._functions.overdue == 0


def test_a_handler_that_heeds_the_cancel_has_the_grace_period_to_clean_up(
    queue: Queue, start: Start
) -> None:
    began, is_clean = threading.Event(), threading.Event()

    async def act(task: Task) -> None:
        began.set()
        await task.until_cancelled()
        await asyncio.sleep(0.5)
        is_clean.set()

    start(handlers=registered(act), grace=60)
    task = queue.submit("act")
    wait_until(began.is_set)
    cancel(queue, task)
    queue.wait_for_late_report(task)
    assert is_clean.is_set()
    assert queue.history(task)[0].late_outcome == "RELEASED"


def test_an_attempt_is_stopped_when_its_own_runner_claims_the_task_again(
    queue: Queue, start: Start, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leases, "LONGEST_RENEWAL_SECONDS", 2.0)  # the claim comes first
    task = submit(queue.db, "q", "act", str(tmp_path / "began"))
    start(handlers=registered(hang_async), grace=0.1, poll_interval=0.05)
    wait_until((tmp_path / "began").exists)
    queue.take_back(task)
    queue.make_due(task)
    queue.wait_for_late_report(task)
    assert queue.status(task) == "IN_FLIGHT"


def test_a_lease_that_has_only_expired_in_an_outage_interrupts_nothing(
    queue: Queue, start: Start, database: str
) -> None:
    began, is_told = threading.Event(), threading.Event()

    async def act(task: Task) -> None:
        began.set()
        while not task.cancellation.is_requested:
            await asyncio.sleep(0.05)
        await asyncio.sleep(0.5)
        is_told.set()

    task = queue.submit("act")
    with Network(database).running() as network:
        runner = start(dsn=network.dsn, handlers=registered(act), grace=0, lease=3)
        assert began.wait(30)
        network.cut()
        assert is_told.wait(30)
        network.restore()
        queue.wait_for("SUCCEEDED", task)
        runner.stop()
    assert queue.outcomes(task) == ["SUCCEEDED"]


def test_a_hook_that_runs_on_after_the_commit_has_lost_no_lease(queue: Queue, start: Start) -> None:
    seen = []
    handlers = registered(hang, transactional=True)

    @handlers.around
    @contextmanager
    def slow(task: Task) -> Iterator[None]:
        yield
        seen.append(task.cancellation.wait(1))

    start(handlers=handlers, grace=0)
    submit(queue.db, "q", "act", "")
    assert wait_until(lambda: seen) == [False]
