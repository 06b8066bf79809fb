"""The handlers of `tests.runner.journals`, and some that keep their slots while a gate is closed.

A runner that imports them takes the figures of its `Tuning` from a variable, as a JSON object.
"""

import asyncio
import json
import os
import signal
import time
from pathlib import Path

from rdq_runner import Handlers, Task
from rdq_runner.tuning import DEFAULTS
from tests.runner.journals import handlers, in_thread, noted

TUNING = "RDQ_TEST_TUNING"

for figure, value in json.loads(os.environ.get(TUNING, "{}")).items():
    assert hasattr(DEFAULTS, figure), figure
    object.__setattr__(DEFAULTS, figure, value)  # the command has no options for them

limited = Handlers()
limited.handler("thread")(in_thread)
limited.handler("rare", concurrency=1)(in_thread)

handlers.handler("versioned", version="2")(in_thread)

_openings: dict[str, asyncio.Task[None]] = {}


@handlers.handler("gate")
def gate(task: Task) -> None:
    """Run for as long as a file exists, and ignore cancellations."""
    with noted(task):
        while Path(task.json()["gate"]).exists():
            time.sleep(0.01)


@handlers.handler("async-gate")
async def async_gate(task: Task) -> None:
    """Run for as long as a file exists. All that wait for it end in one round of the loop."""
    file = task.json()["gate"]

    async def opening() -> None:
        while await asyncio.to_thread(Path(file).exists):
            await asyncio.sleep(0.01)

    if file not in _openings:
        _openings[file] = asyncio.create_task(opening())
    with noted(task):
        await _openings[file]


@handlers.handler("poison")
def poison(task: Task) -> None:
    """Kill the process, as soon as the gate is open."""
    gate(task)
    os.kill(os.getpid(), signal.SIGKILL)
