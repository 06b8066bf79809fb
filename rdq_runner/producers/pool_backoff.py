"""Ends the backoff of a pool of psycopg when a failed call needs it and the server is back.

Such a pool connects in the background, hides the errors, and doubles its pause after each. So after
an outage it may stay empty for as long again. A failed call therefore tests the server itself.

The pool has no public way to do this. If its private attributes change, the tests notice, and a
failed call just waits for the pool.
"""

from contextlib import suppress
from typing import Any

from rdq_runner.database.sessions import CONNECT_SECONDS, LEAST_CONNECT_SECONDS
from rdq_runner.producers.libraries import discard, is_instance
from rdq_runner.producers.outages import FailedCall


def end_backoff(source: object, call: FailedCall) -> None:
    """If `source` is a method of a pool that waits to reconnect, let it do so now.

    :raises psycopg.OperationalError: the server still refuses.
    """
    pool: Any = getattr(source, "__self__", None)
    with suppress(AttributeError, TypeError):
        if is_instance(pool, "psycopg_pool.ConnectionPool") and _is_stalled(pool, call):
            discard(pool._connect(timeout=_connect_seconds(call)))
            with pool._sched._lock:
                _run_now(pool._sched)


async def end_backoff_async(source: object, call: FailedCall) -> None:
    """Do the same as `end_backoff` for an asynchronous pool."""
    pool: Any = getattr(source, "__self__", None)
    with suppress(AttributeError, TypeError):
        if is_instance(pool, "psycopg_pool.AsyncConnectionPool") and _is_stalled(pool, call):
            discard(await pool._connect(timeout=_connect_seconds(call)))
            async with pool._sched._lock:
                _run_now(pool._sched)


def _connect_seconds(call: FailedCall) -> float:
    # For the pool, 0 would mean no limit.
    return min(max(call.seconds_left, LEAST_CONNECT_SECONDS), CONNECT_SECONDS)


def _is_stalled(pool: Any, call: FailedCall) -> bool:
    if pool.closed or pool.get_stats()["pool_available"]:
        return False
    planned = [type(task.action.__self__).__name__ for task in [*pool._sched._queue]]
    return call.is_in_outage or "AddConnection" in planned


def _run_now(scheduler: Any) -> None:
    for task in scheduler._queue:
        task.time = 0.0
    scheduler._event.set()
