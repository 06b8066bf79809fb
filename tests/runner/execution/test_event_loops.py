"""Under ``async with``, a runner's async handlers run on the loop of its application."""

import asyncio

import psycopg
import pytest

from rdq_runner import Handlers, Runner
from rdq_runner.tuning import Tuning
from tests.support.waiting import wait_until

WARNING = "second event loop"


@pytest.fixture
def handlers():
    return Handlers()


@pytest.fixture
def runner(database, queue, handlers):
    return lambda **options: Runner(database, handlers=handlers, **{"queues": ["q"], **options})


@pytest.mark.parametrize("transactional", [False, True])
def test_a_handler_shares_the_loop_and_can_end_during_the_stop(
    queue, handlers, runner, caplog, transactional
):
    loops = asyncio.Queue()

    @handlers.handler("h", transactional=transactional)
    async def last_until_the_stop(task, *_):
        loops.put_nowait(asyncio.get_running_loop())
        loop, stops = asyncio.get_running_loop(), asyncio.Event()
        task.cancellation.on_request(lambda: loop.call_soon_threadsafe(stops.set))  # as rdq looks
        await stops.wait()

    async def application():
        other = asyncio.create_task(asyncio.Event().wait())
        async with runner():
            assert await loops.get() is asyncio.get_running_loop()
        assert asyncio.all_tasks() == {other, asyncio.current_task()}

    task_id = queue.submit("h")
    asyncio.run(application())
    assert queue.outcomes(task_id) == ["SUCCEEDED"]
    assert WARNING not in caplog.text


def test_a_cancellation_during_the_stop_ends_the_grace_and_releases(queue, handlers, runner):
    began, stopping = asyncio.Event(), asyncio.Event()

    @handlers.handler("h")
    async def hang(task):
        began.set()
        await task.until_cancelled()
        stopping.set()
        await asyncio.Event().wait()

    async def lifespan():
        async with runner(grace=3600):
            await began.wait()

    async def server():
        living = asyncio.create_task(lifespan())
        await stopping.wait()
        while living.cancel():  # again and again, as a scope of AnyIO does
            await asyncio.sleep(0)
        with pytest.raises(asyncio.CancelledError):
            await living
        assert queue.outcomes(task_id) == ["RELEASED"]

    task_id = queue.submit("h")
    asyncio.run(server())


def test_leaving_the_block_raises_the_error_of_the_runner(runner):
    async def application():
        async with runner(queues=["missing"]) as running:
            wait_until(lambda: running.error)

    with pytest.raises(psycopg.Error, match="missing"):
        asyncio.run(application())


def test_an_application_that_blocks_its_loop_costs_no_attempt(queue, handlers, runner, caplog):
    @handlers.handler("h")
    async def nothing(task): ...

    async def application():
        async with runner(tuning=Tuning(blocked_loop_seconds=0.05)):
            queue.wait_for_outcomes("RELEASED", queue.submit("h"))

    asyncio.run(application())
    assert "the application blocks the event loop" in caplog.text


@pytest.mark.parametrize("is_async", [False, True])
def test_a_plain_with_in_a_running_loop_warns_of_async_handlers(handlers, runner, caplog, is_async):
    async def nothing(task): ...

    async def application():
        with runner():
            pass

    handlers.handler("h")(nothing if is_async else lambda task: None)
    with runner():
        assert WARNING not in caplog.text
    asyncio.run(application())
    assert (WARNING in caplog.text) == is_async
