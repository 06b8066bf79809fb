"""Handlers that a shutdown meets, in a module that a child process imports quickly."""

import asyncio
import errno
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from rdq_runner import Handlers

handlers = Handlers()
PATIENCE_SECONDS = 120


def begin(task):
    Path(task.text, str(task.id)).touch()


def loop_until(is_over):
    while not is_over():
        time.sleep(0.005)


@handlers.around
@contextmanager
def look(task):
    if task.handler.startswith("held"):
        begin(task)
        task.cancellation.wait(PATIENCE_SECONDS)
        task.heartbeat()
    task.cancellation.then(lambda: None)
    yield
    assert task.cancelled


def breaks(task, *connection):
    if connection:
        connection[0].execute("select rdq.submit('q', 'written', '')")
    begin(task)
    loop_until(lambda: task.cancelled)


def swallows(task):
    begin(task)
    with suppress(Exception):
        loop_until(task.heartbeat)


def is_called_back(task):
    calls = []
    task.cancellation.then(lambda: calls.append(1))
    begin(task)
    loop_until(lambda: calls)


def waits(task):
    begin(task)
    task.cancellation.wait(PATIENCE_SECONDS)


async def awaits(task, *connection):
    if connection:
        await connection[0].execute("select rdq.submit('q', 'written', '')")
    begin(task)
    await task.until_cancelled()


def is_short(task):
    waits(task)
    raise OSError(errno.EMFILE, "Too many open files")


def never_looks(task):
    task.heartbeat()
    begin(task)
    loop_until(lambda: task.cancellation.is_requested)  # as rdq looks


async def has_stopped_watching(task):
    with suppress(TimeoutError):
        await asyncio.wait_for(task.until_cancelled(), 0.001)
    await asyncio.to_thread(never_looks, task)


TOLD = {
    "breaks": (breaks, {}),
    "breaks.child": (breaks, {"isolation": "process"}),
    "breaks.transaction": (breaks, {"transactional": True}),
    "swallows": (swallows, {}),
    "is-called-back": (is_called_back, {}),
    "waits": (waits, {}),
    "awaits": (awaits, {}),
    "awaits.transaction": (awaits, {"transactional": True}),
    "is-short": (is_short, {}),
}
NOT_TOLD = {
    "never-looks": (never_looks, {}),
    "never-looks.child": (never_looks, {"isolation": "process"}),
    "has-stopped-watching": (has_stopped_watching, {}),
}
NOT_BEGUN = {"held": (waits, {}), "held.child": (waits, {"isolation": "process"})}

for name, (function, options) in (TOLD | NOT_TOLD | NOT_BEGUN).items():
    handlers.handler(name, **options)(function)
