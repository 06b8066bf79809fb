"""The life of a thread that works with the database: do a step, sleep until the next one."""

import threading
import time
from abc import ABC, abstractmethod

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.sessions import Session


class Wakeup:
    """Wakes one thread. It exists before the thread, so that others can be given it."""

    def __init__(self) -> None:
        self._event = threading.Event()

    def __call__(self) -> None:
        """End the thread's sleep, or its next one if it is awake."""
        # The thread clears the event before it looks for work, and the caller has added the work
        # before it calls. So if the event is still set, the thread will see that work.
        if not self._event.is_set():
            self._event.set()

    def sleep(self, seconds: float | None) -> None:
        """Sleep until called, at most for `seconds`."""
        self._event.wait(seconds)
        self._event.clear()


class Loop(ABC):
    """Repeats a step on a database session of its own, and survives every database error.

    :param wake: what others use to wake this thread; by default one of its own.
    """

    def __init__(self, session: Session, wake: Wakeup | None = None) -> None:
        self.session = session
        self.wake = wake or Wakeup()
        """Call it to start the next step now, or right after the current one."""
        self.stopping = threading.Event()
        self.worked_at: float | None = None
        """When the last successful step ended, by `time.monotonic`."""
        self.stepping = threading.Lock()
        """Whoever holds this may use the session."""

    @abstractmethod
    def step(self, rdq: Functions) -> float | None:
        """Do what is due now; return the seconds until the next step, None to sleep until woken."""

    def failed(self, error: psycopg.Error) -> float:
        """Return the seconds to wait after a step that raised a database error."""
        return self.session.pause

    def run(self) -> None:
        """Repeat steps until `stop` is called. This is the body of the thread."""
        try:
            while not self.stopping.is_set():
                with self.stepping:
                    pause = self._next()
                self.wake.sleep(pause)
        finally:
            with self.stepping:
                self.session.close()

    def stop(self) -> None:
        """End the loop after the current step."""
        self.stopping.set()
        self.wake()

    def _next(self) -> float | None:
        try:
            with self.session.functions() as rdq:
                pause = self.step(rdq)
        except psycopg.Error as error:
            return self.failed(error)
        self.worked_at = time.monotonic()
        return pause
