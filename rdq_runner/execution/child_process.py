"""The program of a child process, which runs one attempt after the other.

The module `processes` is the parent's side. The child is a new interpreter instead of a fork,
because a fork of a process with threads can inherit locks that nobody will release.
"""

import _thread
import asyncio
import contextvars
import io
import itertools
import os
import pickle
import select
import signal
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from multiprocessing.connection import Connection
from queue import SimpleQueue
from typing import Any

from rdq_runner.database.functions import SavedValueCall
from rdq_runner.execution import signals
from rdq_runner.tasks.attempts import attempt
from rdq_runner.tasks.outcomes import Cancelled, Outcome
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.saved_values import Store, refuse_fork
from rdq_runner.tasks.task import Cancellation, Task, set_store
from rdq_runner.text import storable

_REASON_BYTES = 1000


@dataclass(frozen=True)
class Order:
    """The parent orders an attempt.

    :param handler: the handler's name.
    :param task: the fields of the `Task`, without its cancellation.
    """

    handler: str
    task: Mapping[str, Any]


@dataclass(frozen=True)
class Cancel:
    """The parent cancels the current attempt."""


@dataclass(frozen=True)
class Retire:
    """The parent has no more attempts: end as any program does, with the exit functions."""


@dataclass(frozen=True)
class NotStarted:
    """The attempt did not start, because the child could not import the handler or had ended."""

    reason: str


@dataclass(frozen=True)
class Request:
    """The child asks for a `Store.call`, because only the parent has the claim and connections."""

    number: int
    function: SavedValueCall
    arguments: tuple[str | None, ...]


@dataclass(frozen=True)
class Reply:
    """The parent says what the `Request` of this number has returned or raised."""

    number: int
    value: str | Exception | None


class ParentStore(Store):
    """The store of one attempt in a child."""

    _numbers = itertools.count()

    def __init__(self, connection: "Connection[Any, Any]", replies: SimpleQueue[Reply]) -> None:
        self._connection = connection
        self._replies = replies
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._is_closed = False

    def call(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Let the parent make the call, and wait for its reply."""
        refuse_fork(self._pid)
        with self._lock:
            if self._is_closed:
                raise Cancelled("this attempt no longer holds the task")
            number = next(self._numbers)
            self._connection.send(Request(number, function, arguments))
            while (reply := self._replies.get()).number != number:
                pass  # a signal handler has interrupted the call that waited for this one
        if isinstance(reply.value, Exception):
            raise reply.value
        return reply.value

    async def call_async(self, function: SavedValueCall, *arguments: str | None) -> str | None:
        """Wait in another thread, for a handler that runs an event loop of its own."""
        async with self._turn():
            return await asyncio.to_thread(self.call, function, *arguments)

    def close(self) -> None:
        """Refuse threads that outlive the handler. They would save for the child's next task."""
        with self._lock:
            self._is_closed = True


class Child:
    """Runs attempts in the main thread, and reads messages in another one.

    So it receives a cancellation while a handler runs.
    """

    def __init__(self, connection: "Connection[Any, Any]") -> None:
        self._connection = connection
        self._orders: SimpleQueue[tuple[Order, Cancellation] | None] = SimpleQueue()
        self._replies: SimpleQueue[Reply] = SimpleQueue()

    def run(self) -> None:
        """Run attempts until the parent ends or retires this process."""
        # Each handler is pickled separately, so that a failed import does not affect the others.
        pickled: Mapping[str, bytes] = self._connection.recv()
        # The handlers' modules may call gevent's patch_all(). A later thread would be a greenlet,
        # and the patch fails beside a thread that `threading` knows of.
        _thread.start_new_thread(self._read, ())
        handlers = {name: _load(handler) for name, handler in pickled.items()}
        self._connection.send(None)
        for order, cancellation in iter(self._orders.get, None):
            store = ParentStore(self._connection, self._replies)
            task = Task(**order.task, cancellation=cancellation)
            set_store(task, store)
            # Each attempt has its own context, so it does not see variables that another has set.
            context = contextvars.Context()
            outcome = context.run(_attempt, handlers[order.handler], task)
            store.close()
            self._connection.send((task.id, task.attempt_no, outcome, cancellation.has_begun))

    def _read(self) -> None:
        cancellation = Cancellation()
        try:
            while True:
                message: Order | Cancel | Reply | Retire = self._connection.recv()
                if isinstance(message, Cancel):
                    cancellation.set()
                elif isinstance(message, Reply):
                    self._replies.put(message)
                elif isinstance(message, Retire):
                    self._orders.put(None)
                else:
                    cancellation = Cancellation()
                    self._orders.put((message, cancellation))
        finally:
            # The parent has ended, and nobody renews the lease. The handler must stop before
            # another runner starts the task again.
            os._exit(0)


def _load(pickled: bytes) -> Registration | NotStarted:
    try:
        registration: Registration = pickle.loads(pickled)
    except BaseException as error:
        text = storable.text(f"{type(error).__name__}: {error}", _REASON_BYTES)
        return NotStarted(f"the handler could not be imported in a child process: {text}")
    return registration


def _attempt(handler: Registration | NotStarted, task: Task) -> Outcome | NotStarted:
    if isinstance(handler, NotStarted):
        return handler
    if handler.memory_limit is None:
        return attempt(handler, task)
    import resource  # not available on every system, and needed only for a limit

    _, hard = resource.getrlimit(resource.RLIMIT_AS)
    limit = handler.memory_limit if hard < 0 else min(handler.memory_limit, hard)
    resource.setrlimit(resource.RLIMIT_AS, (limit, hard))
    try:
        return attempt(handler, task)
    finally:
        resource.setrlimit(resource.RLIMIT_AS, (hard, hard))


def _end_with_parent(alive: int) -> None:
    """Make the kernel end this process and those that it has started when the parent ends.

    The kernel sends SIGIO when the pipe closes, and SIGIO ends a process that does not handle it.
    This works without the interpreter, whose lock native code can hold for hours: a regular
    expression that backtracks is an example.

    :param alive: the read end of a pipe that the parent holds open and nobody writes to.
    """
    with suppress(ImportError, AttributeError, OSError):
        import fcntl  # where it is missing or incomplete, `Child._read` notices the parent's end

        fcntl.fcntl(alive, fcntl.F_SETOWN, -os.getpgrp())
        fcntl.fcntl(alive, fcntl.F_SETFL, fcntl.fcntl(alive, fcntl.F_GETFL) | os.O_ASYNC)
    if select.select([alive], [], [], 0)[0]:
        os._exit(0)


def main(descriptor: int, alive: int) -> None:
    """Run as the child of the process that holds the other ends of this socket and this pipe."""
    _end_with_parent(alive)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # a kill or a crash would lose the buffer
    # A service manager signals all processes of a service, but the parent decides when its children
    # end. The signals are handled and not ignored, because what a handler starts would inherit
    # SIG_IGN.
    with signals.taken((signal.SIGINT, signal.SIGTERM), lambda: None):
        Child(Connection(descriptor)).run()
