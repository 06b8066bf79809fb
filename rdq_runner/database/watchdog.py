"""Gives a connection up when its server no longer answers.

TCP can take a peer for alive for hours: behind a network that drops packets, behind a proxy whose
server is gone, or when the server process is stopped. So every wait for an answer has a time limit.
After two thirds of it, the server is asked to cancel the statement. This helps when the server is
alive but waits for a lock: it would otherwise go on working for a client that has left. At the end
of the limit another thread shuts down the socket, and the wait fails like any lost connection.

A cancel that meets a commit while it waits for a synchronous standby brings only a warning. The
commit is visible, but a failover can undo it. So that answer fails like a lost connection too,
whoever has cancelled.

psycopg has no time limit for an answer, and no hook around one. So the connections override
``wait``, which it does not document, but through which all its calls go. The tests notice a change.
"""

import asyncio
import os
import socket
import struct
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import psycopg

from rdq_runner.database.lending import Lendable
from rdq_runner.database.recorded_names import RecordedName
from rdq_runner.database.session_end import SessionEnd
from rdq_runner.database.timers import Timers
from rdq_runner.tuning import DEFAULTS

PATIENCE_SECONDS: Final = DEFAULTS.answer_seconds
# The share of the time limit after which the server is asked to cancel.
UNTIL_CANCEL: Final = 2 / 3


class NoAnswer(psycopg.OperationalError, metaclass=RecordedName):
    """The server did not answer within the time limit."""

    # Histories of transactional handlers contain this name, and error rules may match it.
    __module__ = "rdq_runner.silence"
    _defined_in = __name__


class Doubt:
    """Hears whether a commit of a connection has stopped waiting for its standby."""

    def __init__(self, connection: psycopg.BaseConnection[Any]) -> None:
        self._is_heard = False
        connection.add_notice_handler(self._hear)

    def check(self) -> None:
        """Raise `psycopg.OperationalError` if that has happened since the last check."""
        if self._is_heard:
            self._is_heard = False
            raise psycopg.OperationalError(
                "the commit was cancelled before the standby had it: a failover can undo it"
            )

    def _hear(self, notice: psycopg.errors.Diagnostic) -> None:
        # The warning has no SQLSTATE of its own, and its text is translated.
        self._is_heard |= notice.source_function == "SyncRepWaitForLSN"


def shut(connection: psycopg.Connection[Any] | psycopg.AsyncConnection[Any]) -> None:
    """Make the database call that another thread is waiting in fail.

    The caller must know that the other thread is still in that call. The connection is not closed
    here, because that would free memory which the call uses. SO_LINGER makes the later close drop
    what was not sent yet: the server must not receive a claim that nobody waits for.
    """
    with (
        suppress(psycopg.Error, OSError),
        socket.socket(fileno=os.dup(connection.fileno())) as twin,
    ):
        twin.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        twin.shutdown(socket.SHUT_RDWR)


class Watch:
    """The time limit of one connection, and how fast its server has answered.

    :param patience: the time limit for each answer, in seconds.
    """

    def __init__(self, timers: Timers, patience: float) -> None:
        self.timers = timers
        self.patience = patience
        self.excused: Callable[[], bool] | None = None
        """If set, it is called when a limit is reached; True grants the same time again."""
        self.answered_at = float("-inf")
        """When the server answered last, by `time.monotonic`."""
        self.waited = 0.0
        """The longest wait for an answer in seconds, since somebody last set this to zero."""

    def answered(self, asked_at: float) -> None:
        """Record an answer to a question that was asked at `asked_at`."""
        self.answered_at = time.monotonic()
        self.waited = max(self.waited, self.answered_at - asked_at)


class _Wait:
    """One wait for an answer."""

    def __init__(
        self, watch: Watch, cancel: Callable[[float], object], shut: Callable[[], None]
    ) -> None:
        self.given_up = False
        self._watch = watch
        self._cancel = cancel
        self._shut = shut
        self._lock = threading.Lock()
        self._ended = False
        self._patience = watch.patience
        self._timer = watch.timers.after(self._patience * UNTIL_CANCEL, self._late)

    def end(self) -> None:
        """Stop watching: the wait is over."""
        with self._lock:
            self._ended = True
            self._watch.timers.cancel(self._timer)

    def error(self) -> NoAnswer:
        """Return the error to raise after the connection was given up."""
        return NoAnswer(f"no answer within {self._patience:g} s: the connection is given up")

    def _late(self) -> None:
        with self._lock:
            if self._ended:
                return
            excused = self._watch.excused
            if excused and excused():
                self._timer = self._watch.timers.after(self._patience, self._late)
                return
            self.given_up = True
            rest = self._patience * (1 - UNTIL_CANCEL)
            self._timer = self._watch.timers.after(rest, self._too_late)
        self._cancel(rest)

    def _too_late(self) -> None:
        with self._lock:
            if not self._ended:
                self._shut()


class Connection(Lendable, psycopg.Connection[Any]):
    """A connection with a time limit for answers, once `watch` is set."""

    watch: Watch | None = None

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._doubt = Doubt(self)
        self.session_end = SessionEnd(self)

    def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Wait for the server.

        :raises NoAnswer: the server did not answer within the time limit.
        :raises psycopg.OperationalError: a commit may not have reached the standby.
        """
        try:
            result = self._wait_in_time(*args, **kwargs)
        except psycopg.Error as error:
            self.session_end.note(error)
            raise
        self._doubt.check()
        return result

    def _wait_in_time(self, *args: Any, **kwargs: Any) -> Any:
        if self.watch is None:
            return super().wait(*args, **kwargs)
        wait = _Wait(self.watch, self._cancel_in_thread, lambda: shut(self))
        asked_at = time.monotonic()
        try:
            result = super().wait(*args, **kwargs)
            # A wait with a timeout is one for notifications, which do not answer anything.
            if kwargs.get("timeout") is None:
                self.watch.answered(asked_at)
            return result
        except psycopg.OperationalError as error:
            if wait.given_up:
                raise wait.error() from error
            raise
        finally:
            wait.end()

    def _cancel_in_thread(self, seconds: float) -> None:
        def cancel() -> None:
            with suppress(psycopg.Error):
                self.cancel_safe(timeout=seconds)

        threading.Thread(target=cancel, name="rdq-cancel", daemon=True).start()


class AsyncConnection(Lendable, psycopg.AsyncConnection[Any]):
    """A connection with a time limit for answers, once `watch` is set."""

    watch: Watch | None = None

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._doubt = Doubt(self)
        self.session_end = SessionEnd(self)

    async def wait(self, *args: Any, **kwargs: Any) -> Any:
        """Wait for the server.

        :raises NoAnswer: the server did not answer within the time limit.
        :raises psycopg.OperationalError: a commit may not have reached the standby.
        """
        try:
            result = await self._wait_in_time(*args, **kwargs)
        except psycopg.Error as error:
            self.session_end.note(error)
            raise
        self._doubt.check()
        return result

    async def _wait_in_time(self, *args: Any, **kwargs: Any) -> Any:
        if self.watch is None:
            return await super().wait(*args, **kwargs)
        loop = asyncio.get_running_loop()

        async def cancel(seconds: float) -> None:
            with suppress(psycopg.Error):
                await self.cancel_safe(timeout=seconds)

        def cancel_in_loop(seconds: float) -> None:
            coroutine = cancel(seconds)
            try:
                asyncio.run_coroutine_threadsafe(coroutine, loop)
            except RuntimeError:  # the loop is closed
                coroutine.close()

        wait = _Wait(self.watch, cancel_in_loop, lambda: shut(self))
        try:
            return await super().wait(*args, **kwargs)
        except psycopg.OperationalError as error:
            if wait.given_up:
                raise wait.error() from error
            raise
        finally:
            wait.end()
