"""Handlers that misbehave in the ways of real ones. Their payload is a JSON object."""

import asyncio
import gc
import os
import threading
import time
from pathlib import Path

from rdq_runner import Ambiguous, Cancelled, Handlers, Permanent, Task, Transient

handlers = Handlers()

old = Handlers()
"""The handlers of an earlier release, which had none of the others."""


class UnprintableError(Permanent):
    def __str__(self) -> str:
        raise RuntimeError("not even its text")


class LyingError(Exception):
    @property  # type: ignore[misc]
    def __class__(self) -> type:
        raise KeyboardInterrupt


@handlers.handler("ok")
def ok(task: Task) -> str:
    """Succeed. The returned value has no meaning."""
    return "done"


@handlers.handler("raise")
def raise_error(task: Task) -> None:
    """Raise the exception that the payload names."""
    raise {
        "permanent": Permanent("card refused", detail={"code": 51}),
        "transient": Transient("busy", retry_after=3600),
        "ambiguous": Ambiguous("sent, no answer"),
        "refused": ConnectionRefusedError(111, "Connection refused"),
        "timeout": TimeoutError("timed out"),
        "value": ValueError("invalid literal"),
        "nul": ValueError("a\0b"),
        "surrogate": ValueError("a\ud800b"),
        "huge": ValueError("x"),
        "unprintable": UnprintableError(),
        "lying": LyingError("who?"),
        "cancelled": asyncio.CancelledError(),
        "handed back": Cancelled(),
        "exit": SystemExit(3),
        "interrupt": KeyboardInterrupt(),
        "generator": GeneratorExit(),
        "memory": MemoryError(),
        "recursion": RecursionError("maximum recursion depth exceeded"),
    }[task.json()["error"]]


@handlers.handler("tell-about-garbage")
def tell_about_garbage(task: Task) -> None:
    """Report the garbage collector's threshold, and whether the loaded modules are frozen."""
    is_kept = gc.get_freeze_count() > 10_000 and all(o is not handlers for o in gc.get_objects())
    raise Permanent(f"after {gc.get_threshold()[0]}, kept: {is_kept}")


@handlers.handler("raise-huge")
def raise_huge(task: Task) -> None:
    """Raise with a message of 300 MB."""
    raise ValueError("x" * 300_000_000)


@handlers.handler("parse")
def parse(task: Task) -> None:
    """Parse the payload, which may not be JSON."""
    task.json()


@handlers.handler("vanish")
def vanish(task: Task) -> None:
    """End the process, as running out of memory does.

    If the payload names a neighbour, wait until that handler runs too.
    """
    neighbour = task.json().get("neighbour")
    if neighbour and task.attempt_no > 1:
        return
    while neighbour and not Path(neighbour).exists():
        time.sleep(0.01)
    os._exit(9)


@handlers.handler("hold")
def hold(task: Task) -> None:
    """Run for as long as a file exists, and ignore cancellations."""
    order = task.json()
    Path(order["began"]).touch()
    while Path(order["file"]).exists():
        time.sleep(0.01)


@handlers.handler("sleep")
def sleep(task: Task) -> None:
    """Sleep in one call."""
    time.sleep(task.json()["seconds"])


@handlers.handler("block")
async def block(task: Task) -> None:
    """Block the event loop, as a library that is not async does."""
    time.sleep(task.json()["seconds"])


@handlers.handler("spin")
def spin(task: Task) -> None:
    """Keep the interpreter busy."""
    end = time.monotonic() + task.json()["seconds"]
    while time.monotonic() < end:
        pass


@handlers.handler("finish")
def finish(task: Task) -> None:
    """Run until the task is cancelled, without learning that, and succeed a moment later."""
    asked = threading.Event()
    task.cancellation.on_request(asked.set)
    asked.wait(60)
    time.sleep(0.5)


@handlers.handler("heed")
def heed(task: Task) -> None:
    """Stop when the task is cancelled."""
    task.cancellation.wait(60)
    raise Cancelled


@handlers.handler("thread")
def thread(task: Task) -> None:
    """Hang, with a thread that is not a daemon and so prevents the interpreter from ending."""
    threading.Thread(target=time.sleep, args=[600], daemon=False).start()
    time.sleep(600)
