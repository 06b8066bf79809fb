"""Runs handlers in child processes, where a crash costs one attempt and a timeout can kill.

A child is started when no idle one is left, and is kept for further attempts because it has already
imported its handlers. After a number of attempts it is replaced, so that memory leaks stay small.

A child without an attempt is retired: it has some seconds to end by itself, in which an error
tracker can send its last events. Then its process group is killed, like that of any other child.
"""

import os
import pickle
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import fields
from multiprocessing import Pipe
from typing import Any, Final
from uuid import UUID

from rdq_runner.execution.child_process import Cancel, NotStarted, Order, Reply, Request, Retire
from rdq_runner.execution.timeouts import TimeLimits
from rdq_runner.handlers import Handlers, HandlersError
from rdq_runner.tasks.hooks import name_of
from rdq_runner.tasks.leases import Lease
from rdq_runner.tasks.outcomes import Failure, Outcome, Release
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.shortages import handed_back
from rdq_runner.tasks.task import Task, store_of

START_SECONDS: Final = 60.0
# How long a handler has to react to an interrupt, before its process is killed.
KILL_SECONDS: Final = 1.0
# How long a retired child has for its exit functions.
RETIRE_SECONDS: Final = 5.0
# How often to check that the child is alive. Its socket alone does not show it: a process that the
# handler has started may keep the socket open.
CHECK_SECONDS: Final = 0.5

_PROGRAM: Final = (
    "import sys; ends, sys.path[:] = [int(n) for n in sys.argv[1:3]], sys.argv[3:];"
    "sys.argv[:] = ['rdq']; from rdq_runner.execution.child_process import main; main(*ends)"
)
_FIELDS: Final = {field.name for field in fields(Task)} - {"cancellation"}


class _ChildProcess:
    def __init__(self, handlers: Mapping[str, bytes]) -> None:
        self.attempts = 0
        self.used_by: Lease | None = None
        """The attempt that has the child, until the child is free for another."""
        self._lease: Lease | None = None
        self._lock = threading.Lock()
        self._connection, theirs = Pipe()
        for end in (self._connection, theirs):
            os.set_blocking(end.fileno(), True)  # under gevent, sockets only pretend to block
        # The kernel closes this pipe when our process ends, however that happens.
        alive, self._alive = os.pipe()
        ends = (theirs.fileno(), alive)
        try:
            self._process = subprocess.Popen(
                [sys.executable, "-c", _PROGRAM, *map(str, ends), *sys.path],
                pass_fds=ends,
                stdin=subprocess.DEVNULL,
                # With a group of its own, a child is killed together with all that it has started.
                process_group=0,
            )
        except BaseException:
            os.close(self._alive)
            raise
        finally:
            theirs.close()
            os.close(alive)
        self._connection.send(handlers)
        self._ready = False

    @property
    def alive(self) -> bool:
        return self._process.poll() is None

    def wait_until_ready(self) -> None:
        """Wait until the child has imported its handlers.

        :raises EOFError: the process has ended, or took too long.
        """
        if not self._ready:
            self._receive(START_SECONDS)
            self._ready = True

    def attempt(self, lease: Lease) -> Outcome | NotStarted:
        """Run an attempt in the child and return its outcome.

        :raises EOFError, OSError: the process has ended, or has answered for another attempt.
        :raises Cancelled: the runner has stopped, and released the task.
        """
        self.attempts += 1
        task = {name: getattr(lease.task, name) for name in _FIELDS}
        cancellation = lease.task.cancellation
        cancellation.begin()  # until the child says otherwise
        try:
            self._connection.send(Order(lease.claim.handler, task))
        except OSError:  # the child ended before it had received the whole order
            cancellation.has_begun = False
            return NotStarted("a child process ended before the handler began")
        with self._lock:
            self._lease = lease
        cancellation.on_request(lambda: self._cancel(lease))
        try:
            while isinstance(message := self._receive(), Request):
                self._reply(message, lease.task)
            answer: tuple[UUID, int, Outcome | NotStarted, bool] = message
        finally:
            with self._lock:
                self._lease = None
        if answer[:2] != (lease.task.id, lease.task.attempt_no):
            raise EOFError
        cancellation.has_begun = answer[3]
        return answer[2]

    def retire(self) -> None:
        """Ask the process to end."""
        with self._lock, suppress(OSError):
            self._connection.send(Retire())

    def kill(self) -> None:
        """Kill the process and everything that it has started."""
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)

    def end(self, seconds: float = 0.0) -> int:
        """Kill the process after at most `seconds`; return its exit code, or minus the signal."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(seconds)
        # Also needed if the process has ended, since processes that it has started may go on.
        self.kill()
        with self._lock:
            if self._alive >= 0:
                os.close(self._alive)
                self._alive = -1
        return self._process.wait()

    def _receive(self, seconds: float = float("inf")) -> Any:
        end = time.monotonic() + seconds
        while not self._connection.poll(CHECK_SECONDS):
            # The second look is needed because the child may have answered right before it ended.
            if (not self.alive or time.monotonic() > end) and not self._connection.poll():
                raise EOFError
        return self._connection.recv()

    def _reply(self, request: Request, task: Task) -> None:
        try:
            reply = Reply(request.number, store_of(task).call(request.function, *request.arguments))
        except Exception as error:
            reply = Reply(request.number, error)
        with self._lock:
            self._connection.send(reply)

    def _cancel(self, lease: Lease) -> None:
        # The process may have another attempt by now, which must not be cancelled.
        with self._lock, suppress(OSError):
            if self._lease is lease:
                self._connection.send(Cancel())


class ChildProcesses:
    """The child processes of a runner. No more are kept than attempts run at the same time.

    :param most_attempts: after how many attempts a child is replaced.
    :raises HandlersError: a handler is not at the top level of a module that a child can import.
    """

    def __init__(self, handlers: Handlers, limits: TimeLimits, most_attempts: int) -> None:
        self._limits = limits
        self._most_attempts = most_attempts
        self._lock = threading.Lock()
        self._idle: list[_ChildProcess] = []
        self._retired: set[_ChildProcess] = set()
        self._all: set[_ChildProcess] = set()
        self._stopped = False
        self._handlers = {
            handler.name: _pickled(handler)
            for handler in handlers.registrations()
            if handler.isolation == "process"
        }

    def start(self) -> None:
        """Start a first child if any handler needs one, because its imports take a while."""
        if self._handlers:
            self._start_idle()

    def attempt(self, handler: Registration, lease: Lease, timeout: float | None) -> Outcome:
        """Run a handler in a child, until it or the child ends."""
        try:
            child = self._take()
        except OSError as error:  # such as too many processes or open files
            reason = f"no child process could be started: {type(error).__name__}"
            return handed_back(reason)
        try:
            child.wait_until_ready()
        except EOFError, OSError:
            how, _ = _ending(self._remove(child, KILL_SECONDS))
            return self._not_started(f"a child process ended before the handler began: {how}")

        def interrupt() -> None:
            self._limits.timers.after(KILL_SECONDS, lambda: self._kill(child, lease))

        child.used_by = lease
        try:
            with self._limits.limit(lease, timeout, interrupt):
                outcome = child.attempt(lease)
        except Exception:
            return self._died(child)
        if isinstance(outcome, NotStarted):
            # A new process imports the handler again; its files may be mended by then.
            self._remove(child)
            return self._not_started(outcome.reason)
        # After an interrupt the child is about to be killed. After a failure with a memory limit,
        # the child may have run out of memory anywhere, and its state cannot be trusted.
        is_interrupted = lease.outcome is not None or lease.is_abandoned
        spoilt = is_interrupted or (
            handler.memory_limit is not None and isinstance(outcome, Failure)
        )
        self._give_back(child, spoilt)
        return outcome

    def stop(self) -> None:
        """End all children. When this returns, none of them is running any more."""
        with self._lock:
            self._stopped = True
            children = list(self._all)
            resting = self._retired | {child for child in self._idle if child.attempts}
            self._idle.clear()
        for child in children:
            if child in resting:
                child.retire()
            else:
                child.kill()
        until = time.monotonic() + RETIRE_SECONDS
        for child in children:
            child.end(max(until - time.monotonic(), 0))

    def _take(self) -> _ChildProcess:
        with self._lock:
            while self._idle:
                child = self._idle.pop()
                if child.alive:
                    return child
                self._all.discard(child)
        return self._start()

    def _start(self) -> _ChildProcess:
        child = _ChildProcess(self._handlers)
        with self._lock:
            self._all.add(child)
            if self._stopped:
                child.kill()
        return child

    def _start_idle(self) -> None:
        with suppress(OSError):
            child = self._start()
            with self._lock:
                self._idle.append(child)

    def _give_back(self, child: _ChildProcess, spoilt: bool) -> None:
        if spoilt or child.attempts >= self._most_attempts:
            with self._lock:
                self._retired.add(child)
            child.retire()
            self._limits.timers.after(RETIRE_SECONDS, lambda: self._remove(child))
            self._start_idle()
        else:
            with self._lock:
                child.used_by = None
                self._idle.append(child)

    def _kill(self, child: _ChildProcess, lease: Lease) -> None:
        # A handler may end at the very moment of its interrupt, and leave the child to another.
        with self._lock:
            if child.used_by is lease:
                child.kill()

    def _remove(self, child: _ChildProcess, seconds: float = 0.0) -> int:
        with self._lock:
            self._all.discard(child)
            self._retired.discard(child)
        return child.end(seconds)

    def _not_started(self, reason: str) -> Release:
        """Hand back a task whose handler has not run, so that it costs the task no attempt."""
        if self._stopped:
            return Release("shutdown")
        return handed_back(reason)

    def _died(self, child: _ChildProcess) -> Outcome:
        code = self._remove(child)
        if self._stopped:
            return Release("shutdown")
        how, detail = _ending(code)
        return Failure(
            "rdq_runner.ChildDied",
            f"the child process ended while the handler ran: {how}",
            detail=detail,
            error_class="AMBIGUOUS",
        )


def _ending(code: int) -> tuple[str, dict[str, Any]]:
    """Describe the end of a process in words, and as the detail of a failure."""
    if code >= 0:
        return f"exit code {code}", {"exit_code": code}
    try:
        name = signal.Signals(-code).name
    except ValueError:  # real-time signals have no name
        name = str(-code)
    return f"signal {name}", {"signal": name}


def _pickled(handler: Registration) -> bytes:
    for hook in handler.hooks:
        _pickle(f"hook {name_of(hook)!r}", hook, hook)
    return _pickle(f"handler {handler.name!r}", handler.function, handler)


def _pickle(what: str, function: object, value: object) -> bytes:
    """Pickle a value with a function in it, which a child process will have to import."""
    if function.__module__ == "__main__":
        raise HandlersError(
            f"{what} is in the program's main module, which a child process cannot import: move it"
            " to another module"
        )
    try:
        return pickle.dumps(value)
    except Exception as error:
        raise HandlersError(
            f"{what} cannot be given to a child process: define it at the top level of its module"
            f" ({type(error).__name__}: {error})"
        ) from error
