"""A handler that runs on after its attempt has ended keeps its place in a lane, and no longer."""

import asyncio
import threading
import time
from typing import Any

import pytest

from rdq_runner import Task, TimedOut, submit
from tests.runner.ordeals import registered
from tests.support.queues import Queue
from tests.support.runners import Start


@pytest.mark.parametrize("ending", ["cancel", "timeout"])
def test_the_next_task_starts_when_a_stubborn_handler_has_ended(
    queue: Queue, start: Start, ending: str
) -> None:
    queue.alter(lane_max_running=1, lease="1 hour", max_attempts=1)
    stubborn, following = (submit(queue.db, "q", "act", n, lane="a") for n in range(2))
    may_end = threading.Event()

    def act(task: Task) -> None:
        if task.id == stubborn:
            may_end.wait(60)

    start(handlers=registered(act, timeout=0.5 if ending == "timeout" else 60))
    try:
        if ending == "cancel":
            queue.wait_for("IN_FLIGHT", stubborn)
            queue.db.execute("select rdq.cancel(%s)", [stubborn])
        queue.wait_for("DEAD", stubborn)
        assert not queue.db.execute("select * from rdq.claim('{q}', 'other')").fetchall()
        assert queue.status(following) == "PENDING"
    finally:
        may_end.set()
    queue.wait_for("SUCCEEDED", following)


@pytest.mark.parametrize("kind", ["process", "async", "transactional", "async-transactional"])
def test_a_handler_that_its_timeout_has_stopped_frees_its_place_at_once(
    queue: Queue, start: Start, kind: str
) -> None:
    queue.alter(lane_max_running=1, lease="1 hour", max_attempts=1)
    tasks = [submit(queue.db, "q", "act", n, lane="a") for n in range(2)]
    start(
        handlers=registered(
            hang_async if "async" in kind else hang,
            timeout=0.2,
            transactional="transactional" in kind,
            isolation="process" if kind == "process" else "thread",
        )
    )
    queue.wait_for("DEAD", *tasks)
    assert [queue.outcomes(task) for task in tasks] == [["FAILED"]] * 2


def test_a_handler_that_raises_the_error_of_a_timeout_has_ended_and_keeps_no_place(
    queue: Queue, start: Start
) -> None:
    def act(task: Task) -> None:
        raise TimedOut

    queue.alter(lane_max_running=1, lease="1 hour", max_attempts=1)
    task = submit(queue.db, "q", "act", 1, lane="a")
    start(handlers=registered(act))
    queue.wait_for("DEAD", task)
    assert not queue.db.execute("select from rdq.stopping").fetchall()


def hang(task: Task, *connection: Any) -> None:
    if connection:
        connection[0].execute("select pg_sleep(600)")
    else:
        time.sleep(600)


async def hang_async(task: Task, *connection: Any) -> None:
    await asyncio.sleep(600)
