"""Writes the log without ever making the caller wait.

A pipe that nobody reads, or a full disk, can block a write for any time. So a thread of its own
does the writing. Lines for which there is no room meanwhile are dropped and counted.

Only a forked process waits a moment for each line, because it usually ends by ``os._exit``, which
leaves no time to write.
"""

import os
import select
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

# About three megabytes, which a busy runner logs in a second.
MOST_LINES: Final = 20_000
# How long the end of the process may wait until the remaining lines are written.
FLUSH_SECONDS: Final = 2.0


class LogWriter:
    """Queues lines and writes them to a stream.

    :param stream: if it has a file descriptor, that is written to directly.
    :param summary: called with the number of dropped lines when the stream accepts lines again. It
        returns a line about them.
    """

    def __init__(self, stream: Any, summary: Callable[[int], str]) -> None:
        self.left_out = 0
        """How many lines have been dropped in total."""
        self._stream = stream
        self._summary = summary
        self._unreported = 0
        self._cut = False  # the last write stopped within a line
        self._begin(forked=False)
        os.register_at_fork(after_in_child=lambda: self._begin(forked=True))

    def _begin(self, *, forked: bool) -> None:
        """Start without lines or a thread, also after a fork: the parent writes its own lines."""
        self._forked = forked
        self._closed = False
        self._locks = threading.Lock
        self._condition = threading.Condition()
        self._texts: deque[tuple[str, int]] = deque()
        self._waiting = 0
        self._busy = False
        self._stuck = False  # a flush has failed, and nothing has been written since
        self._thread: threading.Thread | None = None

    @property
    def _changed(self) -> threading.Condition:
        # After gevent or eventlet has patched the threads, an older condition raises errors.
        if self._locks is not threading.Lock:
            self._begin(forked=self._forked)
        return self._condition

    def write(self, text: str, lines: int) -> None:
        """Queue `lines` lines of text, or drop all of them if there is no room."""
        with self._changed:
            if self._waiting + lines > max(MOST_LINES, lines):
                self._leave_out(lines)
                return
            self._texts.append((text, lines))
            self._waiting += lines
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="rdq-log", daemon=True)
                with suppress(RuntimeError):  # no thread can be started; the next line tries again
                    thread.start()
                    self._thread = thread
            elif not self._busy:
                self._changed.notify_all()
        if self._forked:
            self.flush()

    def flush(self, seconds: float = FLUSH_SECONDS) -> bool:
        """Wait until everything is written, at most for `seconds`; return whether it is.

        At the end of a process this is called several times. After one call has failed, the next
        ones do not wait unless something has been written since.
        """
        with self._changed:
            if not self._stuck:
                self._stuck = not self._changed.wait_for(
                    lambda: not (self._texts or self._busy), seconds
                )
            return not self._stuck

    def close(self) -> None:
        """Flush, and from now on end the thread whenever there is nothing to write."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()
        self.flush()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._busy = self._stuck = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._texts or self._closed)
                if not self._texts:
                    self._thread = None
                    return
                self._busy = True
                taken = [*self._texts]
                self._texts.clear()
                self._waiting = 0
            text = "".join([text for text, _ in taken])
            if not self._put(text):
                with self._changed:
                    self._leave_out(sum(lines for _, lines in taken))
            elif self._unreported:
                with self._changed:
                    unreported, self._unreported = self._unreported, 0
                self._put(self._summary(unreported))

    def _leave_out(self, lines: int) -> None:
        self.left_out += lines
        self._unreported += lines

    def _put(self, text: str) -> bool:
        """Write text, however long that takes; return False if the stream refuses it."""
        try:
            try:
                descriptor = self._stream.fileno()
            except AttributeError, OSError, ValueError:
                self._stream.write(text)
                self._stream.flush()
                return True
            # Not through the stream: if the process ends while a thread waits in it, Python aborts.
            rest = memoryview(("\n" * self._cut + text).encode(errors="backslashreplace"))
            while rest:
                rest = rest[_write(descriptor, rest) :]
                self._stuck = False
                self._cut = bool(rest)
        except OSError, ValueError:
            return False
        return True


def _write(descriptor: int, data: memoryview) -> int:
    while True:
        try:
            return os.write(descriptor, data)
        except BlockingIOError:  # another process has made the descriptor non-blocking
            select.select([], [descriptor], [], 1.0)
