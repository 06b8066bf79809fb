"""Handlers that save checkpoints and snooze, in a module that a child process imports quickly."""

import asyncio
import os
import time
from contextlib import suppress

from rdq_runner import Cancelled, CheckpointRefused, Handlers, Snooze, Transient

handlers = Handlers()
earlier_tasks = []


def end(steps):
    """Fail, snooze and succeed, in this order."""
    if len(steps) == 1:
        raise Transient("once")
    if len(steps) == 2:
        raise Snooze(0.01, "not\0ready")


def save(task):
    task.save_checkpoint(1)


def count(task):
    steps = [*(task.checkpoint() or []), task.attempt_no]
    task.save_checkpoint(steps)
    for earlier in earlier_tasks:
        with suppress(Cancelled):
            earlier.save_checkpoint("of an attempt that has ended")
    earlier_tasks.append(task)
    end(steps)


handlers.handler("thread")(count)
handlers.handler("child", isolation="process")(count)


@handlers.handler("blocking")
async def count_on_the_loop(task):
    count(task)


@handlers.handler("coroutine")
async def count_async(task):
    steps = [*(await task.checkpoint_async() or []), task.attempt_no]
    await asyncio.gather(*map(task.save_checkpoint_async, [*range(10), steps]))
    end(steps)


@handlers.handler("loops", isolation="process")
def count_on_own_loops(task):
    async def read_twice():
        await asyncio.gather(task.checkpoint_async(), task.checkpoint_async())

    asyncio.run(read_twice())
    asyncio.run(count_async(task))


@handlers.handler("expands", isolation="process")
def expands(task):
    task.save_checkpoint("small")
    task.save_checkpoint([1e300] * 300)  # only the database finds it too large


@handlers.handler("forks", isolation="process")
def forks(task):
    if not (pid := os.fork()):
        with suppress(CheckpointRefused):
            task.save_checkpoint("of the fork")
        os._exit(0)
    os.waitpid(pid, 0)


@handlers.handler("late", timeout=0.05)
def save_until_refused(task):
    while task.attempt_no == 1:
        task.save_checkpoint("late")
        time.sleep(0.02)


@handlers.handler("transactional", transactional=True)
def write(task, connection):
    connection.execute("select rdq.submit('q', 'written', '')")
    if task.attempt_no == 1:
        raise Snooze(0)
    task.save_checkpoint(1)
