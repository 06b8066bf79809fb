"""Handlers that take a moment, and record in a journal when they started and ended."""

import asyncio
import os
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple
from uuid import UUID

import psycopg

from rdq_runner import Handlers, Permanent, Task
from tests.support.logs import whole_lines

KINDS: Final = ["thread", "process", "async", "transactional"]

handlers = Handlers()


class Execution(NamedTuple):
    """One execution of a handler. If it was killed, `ended` is None."""

    attempt_no: int
    began: float
    ended: float | None


@contextmanager
def noted(task: Task) -> Iterator[float]:
    """Record an execution; yield how many seconds it should take."""
    order = task.json()
    _write(order["journal"], task, "began")
    try:
        yield order.get("seconds") or random.uniform(0.05, 0.25)
        if order.get("fails"):
            raise Permanent("the payload asked for it")
    finally:
        _write(order["journal"], task, "ended")


def read(journal: Path) -> dict[UUID, list[Execution]]:
    """Return the executions of each task in the order of their start."""
    found: dict[UUID, dict[int, Execution]] = {}
    for line in whole_lines(journal).splitlines():
        task_id, attempt_no, what, moment = line.split()
        executions = found.setdefault(UUID(task_id), {})
        if what == "began":
            assert int(attempt_no) not in executions, "an attempt is executed once"
            executions[int(attempt_no)] = Execution(int(attempt_no), float(moment), None)
        else:
            begun = executions[int(attempt_no)]
            executions[int(attempt_no)] = begun._replace(ended=float(moment))
    return {task_id: [*executions.values()] for task_id, executions in found.items()}


def _write(journal: str, task: Task, what: str) -> None:
    # Appending writes do not mix, also between processes.
    with Path(journal).open("a") as file:
        file.write(f"{task.id} {task.attempt_no} {what} {time.monotonic()}\n")


@handlers.handler("thread")
def in_thread(task: Task) -> None:
    """Take a moment."""
    with noted(task) as seconds:
        time.sleep(seconds)


handlers.handler("process", isolation="process")(in_thread)


@handlers.handler("stuck")
def stuck(task: Task) -> None:
    """Hang the first time, after writing the process id into the payload's file."""
    file = Path(task.json()["file"])
    with noted(task):
        if not file.read_text():
            file.write_text(str(os.getpid()))
            time.sleep(600)


@handlers.handler("async")
async def in_loop(task: Task) -> None:
    """Take a moment."""
    with noted(task) as seconds:
        await asyncio.sleep(seconds)


@handlers.handler("transactional", transactional=True)
def in_transaction(task: Task, connection: psycopg.Connection[Any]) -> None:
    """Take a moment, and insert a row."""
    with noted(task) as seconds:
        connection.execute("insert into public.trace values (%s)", [task.id])
        time.sleep(seconds)
