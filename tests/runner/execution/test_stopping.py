"""A handler that was told to stop has not succeeded, and a release says whether it had begun."""

import asyncio
import threading
from contextlib import suppress
from dataclasses import replace

import pytest

from rdq_runner import Cancelled, Handlers, Runner, guard, submit
from rdq_runner.tasks.attempts import attempt
from rdq_runner.tasks.outcomes import Release
from rdq_runner.tasks.saved_values import MemoryStore
from rdq_runner.tasks.task import set_store
from rdq_runner.testing import make_task
from tests.runner.execution import stopping
from tests.support.waiting import LONGEST_SECONDS, wait_until

RETURNED = "the handler returned after it was told to stop"


@pytest.mark.parametrize("ambiguous_attempts", [5, 1])
def test_a_shutdown_ends_each_task_by_what_its_handler_knew_and_did(
    queue, start, tmp_path, ambiguous_attempts
):
    queue.alter(ambiguous_attempts=ambiguous_attempts)
    tasks = {name: submit(queue.db, "q", name, str(tmp_path)) for name in stopping.handlers}
    runner = start(handlers=stopping.handlers, concurrency=len(tasks))
    wait_until(lambda: all((tmp_path / str(task)).exists() for task in tasks.values()))
    runner.stop(grace=LONGEST_SECONDS)
    told = "DEAD" if ambiguous_attempts == 1 else "PENDING"
    assert {name: (queue.status(task), *queue.outcomes(task)) for name, task in tasks.items()} == {
        **dict.fromkeys(stopping.TOLD, (told, "RELEASED")),
        **dict.fromkeys(stopping.NOT_TOLD, ("SUCCEEDED", "SUCCEEDED")),
        **dict.fromkeys(stopping.NOT_BEGUN, ("PENDING", "RELEASED")),
    }
    assert queue.history(tasks["breaks"])[0].message == RETURNED
    assert not queue.db.execute("select from rdq.tasks where handler = 'written'").rowcount


def test_thirty_deploys_leave_no_item_of_a_batch_undone(queue, start):
    handlers, done, may_stop = Handlers(), [], threading.Semaphore(0)

    @handlers.handler("batch")
    def batch(task):
        for item in range(task.checkpoint() or 0, 100):
            if task.cancelled:
                break
            done.append(item)
            task.save_checkpoint(item + 1)
            if item % 3 == 0 and item < 90:
                may_stop.release()
                wait_until(lambda: task.cancellation.is_requested)

    task = queue.submit("batch")
    for _ in range(30):
        runner = start(handlers=handlers)
        assert may_stop.acquire(timeout=LONGEST_SECONDS)
        runner.stop(grace=LONGEST_SECONDS)
    start(handlers=handlers)
    queue.wait_for("SUCCEEDED", task)
    assert done == [*range(100)]
    assert queue.outcomes(task) == ["RELEASED"] * 30 + ["SUCCEEDED"]


def test_a_guard_stores_no_task_because_its_handler_is_told_to_stop(queue, database, start):
    handlers, begun = Handlers(), threading.Event()

    @handlers.handler("batch")
    def batch(task):
        begun.set()
        wait_until(lambda: task.cancellation.is_requested)
        for item in range(3):
            with guard(database, "q", "item", str(item)):
                task.heartbeat()

    queue.submit("batch")
    runner = start(handlers=handlers)
    assert begun.wait(LONGEST_SECONDS)
    runner.stop(grace=LONGEST_SECONDS)
    tasks = queue.db.execute("select handler, status from rdq.tasks").fetchall()
    assert tasks == [("batch", "PENDING")]


def test_the_end_of_the_grace_period_kills_only_once_only_tasks_that_have_begun(
    queue, start, caplog
):
    caplog.set_level("INFO", "rdq_runner")
    queue.alter(ambiguous_attempts=1)
    handlers, begun, may_end, reports = Handlers(), [], threading.Event(), []
    handlers.after(lambda task, report: reports.append((report.dead_reason, report.error_type)))

    @handlers.handler("thread")
    def hang(task):
        begun.append(task)
        may_end.wait(LONGEST_SECONDS)

    @handlers.handler("coroutine", transactional=True)
    async def swallow(task, connection):
        await connection.execute("select rdq.submit('q', 'written', '')")
        begun.append(task)
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()

    @handlers.function("older", queue="q", connection=queue.db)
    def older(order: int):
        begun.append(order)

    dying = [queue.submit("thread"), queue.submit("coroutine")]
    waiting = [queue.submit("unknown"), queue.submit("older", order=1, newer=2)]
    runner = start(handlers=handlers)
    queue.wait_for_outcomes("RELEASED", *waiting)
    wait_until(lambda: len(begun) == 2)
    runner.stop(grace=0)
    may_end.set()
    assert [queue.task(task).dead_reason for task in dying] == ["AMBIGUOUS"] * 2
    assert [queue.status(task) for task in waiting] == ["PENDING"] * 2
    assert wait_until(lambda: reports[1:] and reports) == [("AMBIGUOUS", "RELEASED")] * 2
    assert caplog.text.count("dead_reason=AMBIGUOUS") == 2
    assert not queue.db.execute("select from rdq.tasks where handler = 'written'").rowcount


def test_a_coroutine_that_swallows_the_cancel_of_its_application_has_not_succeeded(queue, database):
    handlers, running = Handlers(), asyncio.Queue()

    @handlers.handler("swallow")
    async def swallow(task):
        if task.attempt_no == 1:
            running.put_nowait(asyncio.current_task())
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()

    async def main():
        async with Runner(database, queues=["q"], handlers=handlers):
            (coroutine := await running.get()).cancel()
            await coroutine

    task = queue.submit("swallow")
    asyncio.run(main())
    assert queue.history(task)[0].message == RETURNED


def test_a_handler_that_swallows_the_refusal_of_its_checkpoint_has_not_succeeded():
    class Lost(MemoryStore):
        def call(self, *_):
            raise Cancelled("this attempt no longer holds the task")

    def save(task):
        with suppress(Exception):
            task.save_checkpoint(1)

    (handlers := Handlers()).handler("save")(save)
    set_store(task := make_task(""), Lost())
    assert attempt(handlers.registration("save"), replace(task)) == Release(RETURNED)


def test_a_handler_does_not_begin_once_its_task_is_released():
    (handlers := Handlers()).handler("late")(lambda task: pytest.fail("it has begun"))
    task = make_task("")
    task.cancellation.set()
    task.cancellation.note_released()
    assert isinstance(attempt(handlers.registration("late"), task), Release)
    assert not task.cancellation.has_begun
