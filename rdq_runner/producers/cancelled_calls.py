"""Keeps the call of a plain function that its caller has cancelled, as a timeout around it does.

``sql/engine/cancelled_call.sql`` says what becomes of it.
"""

import asyncio
import logging
from typing import Any, Final, cast

from rdq_runner.producers.connections import is_source
from rdq_runner.producers.guarded_work import GuardedWork
from rdq_runner.producers.outages import in_background
from rdq_runner.tasks.outcomes import Failure, describe
from rdq_runner.tasks.running import current_task
from rdq_runner.text.logs import say

LONGEST_DELAY_SECONDS: Final = 1.5
"""How long a cancellation waits until its call is stored."""

_MESSAGE: Final = "its caller cancelled the call, which may have had its effect"


async def keep(connection: object, work: GuardedWork, cancel: asyncio.CancelledError) -> None:
    """Store the call as a dead letter. The caller must raise `cancel`, so errors are logged."""
    if (task := current_task()) and task.cancelled:
        return  # the runner has stopped a handler, whose task stands for all its calls
    described = describe(cancel)
    failure = Failure(described.type, _MESSAGE, described.stack, error_class=cast(Any, "CANCELLED"))
    if is_source(connection):
        # It goes on by itself in an outage, and where anyio cancels each await of this task.
        storing = in_background(_store(connection, work, failure, seconds=None))
        await asyncio.wait([storing], timeout=LONGEST_DELAY_SECONDS)
    else:
        # The caller will use its connection again, so nothing may be left running on it.
        await _store(connection, work, failure, LONGEST_DELAY_SECONDS)


async def _store(
    connection: object, work: GuardedWork, failure: Failure, seconds: float | None
) -> None:
    route = {"queue": work.queue, "handler": work.handler}
    try:
        async with asyncio.timeout(seconds):
            task_id = await work.hand_over_async(connection, failure)
    except BaseException as error:
        say(logging.ERROR, "cancelled call not stored", error_type=type(error).__name__, **route)
        if not isinstance(error, Exception):
            raise
    else:
        if task_id:
            say(logging.WARNING, "cancelled call kept", task=task_id, **route)
