"""The attempt that frees a slot starts the next task, and passes nothing of its own on to it."""

import asyncio
from contextvars import ContextVar

from rdq_runner.database.functions import Functions
from rdq_runner.database.timers import Timers
from rdq_runner.tasks.executors import Routes
from rdq_runner.tasks.leases import Leases, leases_of
from rdq_runner.tasks.outcomes import Release
from rdq_runner.worker.limits import Limits
from rdq_runner.worker.starts import Starts

TENANT = ContextVar("tenant", default=None)


def test_a_waiting_task_starts_without_the_variables_of_the_async_handler_before_it(queue):
    queue.alter(lease="1 hour")
    queue.submit("h"), queue.submit("h")
    claims = Functions(queue.db).claim_ahead(["q"], "runner", 2, None, None, 2.0**33, ["h"], 1000)
    leases, seen = Leases(), []
    starts = Starts(
        Routes({}),
        Limits({}, list),
        leases,
        Timers("unused"),
        slots=1,
        longest_wait=600,
        finish=leases.finish,
        gave_back=lambda _: None,
    )
    first, second = leases_of(claims, asked_at=2.0**33)
    first.run = second.run = lambda _: seen.append(TENANT.get())
    starts.hold([first, second])

    async def handler():
        TENANT.set("acme")
        leases.finish(first, Release("it has ended"))
        starts.freed()
        await asyncio.sleep(0)

    asyncio.run(handler())
    assert seen == [None, None]
