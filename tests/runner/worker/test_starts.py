"""The attempt that frees a slot starts the next task, and passes nothing of its own on to it."""

import asyncio
import time
from contextvars import ContextVar

from rdq_runner.database.functions import Functions
from rdq_runner.database.timers import Timers
from rdq_runner.tasks.executors import Routes
from rdq_runner.tasks.leases import Leases, leases_of
from rdq_runner.tasks.outcomes import Release
from rdq_runner.worker.limits import Limits
from rdq_runner.worker.starts import Starts

TENANT = ContextVar("tenant", default=None)


def two_tasks_for_one_slot(queue, run, give_up=None, on_its_way=lambda starts, claims: None):
    """Return the leases, their `Starts`, and the task that has the slot."""
    queue.alter(lease="1 hour")
    queue.submit("h"), queue.submit("h")
    asked_at = time.monotonic()
    claims = Functions(queue.db).claim_ahead(["q"], "runner", 2, None, None, 2.0**33, ["h"], 1000)
    leases = Leases()
    starts = Starts(
        Routes({}),
        Limits({}, list),
        leases,
        Timers("unused"),
        slots=1,
        longest_wait=600,
        finish=leases.finish,
        gave_back=lambda _: None,
        give_up=give_up,
    )
    on_its_way(starts, claims)
    first, second = leases_of(claims, asked_at)
    first.run = second.run = run
    starts.hold([first, second])
    return leases, starts, first


def test_the_runner_gives_up_if_an_executor_fails_to_take_a_waiting_task(queue):
    bug, calls, errors = KeyError("a bug"), [], []

    def run(leases):
        calls.append(leases)
        if len(calls) == 2:
            raise bug

    leases, starts, first = two_tasks_for_one_slot(queue, run, errors.append)
    leases.finish(first, Release("it has ended"))
    starts.freed()
    assert errors == [bug]
    assert leases.unfinished() == calls[1]  # which a stop hands back


def test_a_waiting_task_starts_without_the_variables_of_the_async_handler_before_it(queue):
    seen = []
    leases, starts, first = two_tasks_for_one_slot(queue, lambda _: seen.append(TENANT.get()))

    async def handler():
        TENANT.set("acme")
        leases.finish(first, Release("it has ended"))
        starts.freed()
        await asyncio.sleep(0)

    asyncio.run(handler())
    assert seen == [None, None]


def test_a_cancel_that_overtakes_the_answer_of_the_claim_drops_its_task(queue):
    started = []
    leases, _, first = two_tasks_for_one_slot(
        queue,
        started.extend,
        on_its_way=lambda starts, claims: starts.cancelled({claims[0].task_id}),
    )
    assert leases.finished() == [first]
    assert len(started) == 1
    assert first not in started


def test_no_task_starts_whose_claim_was_on_its_way_while_the_listener_reconnected(queue):
    started = []
    leases, _, _ = two_tasks_for_one_slot(
        queue, started.extend, on_its_way=lambda starts, _: starts.listening(True)
    )
    assert (started, leases.finished_count) == ([], 2)
