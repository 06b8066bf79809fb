"""The one event loop of async handlers, when a handler blocks it or tampers with it."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from rdq_runner import Handlers, Runner, TooManyOverdue
from rdq_runner.tuning import Tuning
from tests.support.logs import events
from tests.support.waiting import wait_until

BLOCKED = "an async handler blocks the event loop"


class Scene:
    """Handlers that block the loop until `free` is set, and one that notes the loop it runs on."""

    def __init__(self):
        self.blocked, self.free = threading.Event(), threading.Event()
        self.loops = []
        self.handlers = Handlers()
        for name, timeout in (("block", None), ("block-briefly", 0.1), ("block-long", 600)):
            self.handlers.handler(name, timeout=timeout)(self.block)
        self.handlers.handler("other")(self.other)

    async def block(self, task):
        self.thread = threading.current_thread()
        self.blocked.set()
        self.free.wait(60)

    async def other(self, task):
        self.loops.append(asyncio.get_running_loop())


@pytest.fixture
def scene(queue):
    queue.alter(ladder=["1 hour"])
    scene = Scene()
    yield scene
    scene.free.set()


def test_tasks_wait_for_a_blocked_loop_and_run_on_it_afterwards(queue, start, scene, caplog):
    runner = start(handlers=scene.handlers, tuning=Tuning(blocked_loop_seconds=0.1))
    queue.wait_for("SUCCEEDED", queue.submit("other"))
    blocking = queue.submit("block-long")
    assert scene.blocked.wait(30)
    caplog.clear()
    waiting = queue.submit("other")
    queue.wait_for("IN_FLIGHT", waiting)
    wait_until(lambda: events(caplog).count(BLOCKED) > 10)
    assert f"{BLOCKED} task={blocking}" in caplog.text
    scene.free.set()
    queue.wait_for("SUCCEEDED", blocking, waiting, queue.submit("other"))
    assert queue.outcomes(waiting) == ["SUCCEEDED"]
    assert (len(scene.loops), len(set(scene.loops)), runner.error) == (3, 1, None)


@pytest.mark.parametrize(("name", "outcome"), [("block", "RELEASED"), ("block-briefly", "FAILED")])
def test_a_loop_that_stays_blocked_ends_the_runner_and_costs_the_others_nothing(
    queue, database, scene, name, outcome
):
    tuning = Tuning(blocked_loop_seconds=0.2)
    runner = Runner(database, queues=["q"], handlers=scene.handlers, grace=0, tuning=tuning)
    blocking = queue.submit(name)
    with ThreadPoolExecutor() as pool:
        running = pool.submit(runner.run)
        try:
            assert scene.blocked.wait(30)
            waiting = queue.submit("other")
            with pytest.raises(TooManyOverdue, match=f"handler '{name}' has blocked the event"):
                running.result(30)
        finally:
            runner.stop()
    assert (queue.outcomes(blocking), queue.outcomes(waiting)) == ([outcome], ["RELEASED"])
    assert queue.task(waiting).attempt_count == 0
    scene.free.set()
    scene.thread.join(30)
    assert scene.loops == []


def test_only_the_handler_that_blocks_the_loop_times_out_for_it(queue, start, scene):
    began = threading.Event()

    @scene.handlers.handler("neighbour", timeout=2)
    async def neighbour(task):
        began.set()
        while task.json()["hangs"] or not scene.free.is_set():
            await asyncio.sleep(0.01)

    scene.handlers.handler("block-longer", timeout=3)(scene.block)
    quick, hung = (queue.submit("neighbour", hangs=hangs) for hangs in (False, True))
    blocking = queue.submit("block-longer")
    start(handlers=scene.handlers)
    queue.wait_for_outcomes("FAILED", blocking)
    assert began.is_set()
    scene.free.set()
    queue.wait_for_outcomes("SUCCEEDED", quick)
    queue.wait_for_outcomes("FAILED", hung)


def test_a_task_that_was_taken_over_while_it_waited_does_not_start(queue, start, scene, caplog):
    queue.alter(lease="6 seconds")
    start(handlers=scene.handlers)
    blocking = queue.submit("block-long")
    assert scene.blocked.wait(30)
    waiting = queue.submit("other")
    queue.wait_for("IN_FLIGHT", waiting)
    queue.take_back(waiting)
    wait_until(lambda: "lease lost" in events(caplog))
    scene.free.set()
    queue.wait_for("SUCCEEDED", blocking)
    assert scene.loops == []


@pytest.mark.parametrize("deed", ["stop the loop", "cancel all tasks"])
def test_the_loop_outlives_a_handler_that_tries_to_end_it(queue, start, scene, deed):
    @scene.handlers.handler("tamper")
    async def tamper(task):
        await scene.other(task)
        if deed == "stop the loop":
            asyncio.get_running_loop().stop()
        else:
            for other in asyncio.all_tasks() - {asyncio.current_task()}:
                other.cancel()

    start(handlers=scene.handlers)
    queue.wait_for("SUCCEEDED", queue.submit("tamper"))
    queue.wait_for("SUCCEEDED", queue.submit("other"))
    assert len(set(scene.loops)) == 1
