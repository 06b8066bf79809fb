"""Keeps idle connections for later, and closes them when the server has no room for a new one.

Plain transactions, async transactions and checkpoints each need another kind of connection, so each
has a pool. But a server's limit counts them all, together with the runner's own sessions. So the
idle connections of every pool give way to whoever cannot connect.
"""

import math
import random
import re
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final

import psycopg

from rdq_runner.database.configuration_errors import CannotConnect

# A server counts a connection until its process has ended, and another thread may then be quicker
# to take the place. So one connect is repeated this often, each time after a longer pause.
MOST_RETRIES: Final = 12
PAUSE_STEP_SECONDS: Final = 0.02
# For this long after a connection has given way, its place may yet become free.
CLOSING_SECONDS: Final = 1.0

# libpq gives no SQLSTATE when it cannot connect, and each language and pooler has its own words for
# being full. But only an answer of the server has a severity and two spaces, as in "FATAL:  sorry".
_SERVER_ANSWER: Final = re.compile(r"\w:  ")
# While the server shuts down or the database is closed, a connection that is open still works.
_ADMITS_NOBODY: Final = re.compile("the database system is|not currently accepting connections")


class Pool[T]:
    """The idle connections of one kind. Safe for threads.

    :param close: closes a connection from any thread, without waiting.
    :param most: how many are kept.
    """

    def __init__(self, close: Callable[[T], object], most: float) -> None:
        self._close = close
        self._most = most
        self._lock = threading.Lock()
        self._idle: deque[T] = deque()

    def __len__(self) -> int:
        return len(self._idle)

    def take(self) -> T | None:
        """Remove the connection that was used last, and return it."""
        with self._lock:
            return self._idle.pop() if self._idle else None

    def put(self, connection: T) -> None:
        """Keep a connection, or close it if there are enough."""
        with self._lock:
            if len(self._idle) < self._most:
                self._idle.append(connection)
                return
        self._close(connection)

    def close_oldest(self) -> bool:
        """Close the connection that has been idle for longest; return False if there is none."""
        with self._lock:
            if not self._idle:
                return False
            oldest = self._idle.popleft()
        self._close(oldest)
        return True

    def clear(self) -> None:
        """Close the idle connections."""
        while self.close_oldest():
            pass

    def stop(self) -> None:
        """Close the idle connections, and those that are given back later."""
        with self._lock:
            self._most = 0
        self.clear()


class Pools:
    """All pools of one runner."""

    def __init__(self) -> None:
        self._pools: list[Pool[Any]] = []
        self._gave_way_at = -math.inf

    @property
    def have_idle(self) -> bool:
        """Whether any of them has a connection."""
        return any(self._pools)

    def new[T](self, close: Callable[[T], object], most: float = math.inf) -> Pool[T]:
        """Add a pool, and return it."""
        self._pools.append(pool := Pool(close, most))
        return pool

    def clear(self) -> None:
        """Close all idle connections."""
        for pool in self._pools:
            pool.clear()

    def give_way(self, error: psycopg.Error, retries: int) -> float:
        """Close an idle connection after a failed connect; return the seconds until the next try.

        :param retries: how often this connect has been repeated.
        :raises psycopg.Error: `error`, if another try would not help.
        """
        if retries == MOST_RETRIES or not _may_be_full(error):
            raise error
        if any(pool.close_oldest() for pool in sorted(self._pools, key=len, reverse=True)):
            self._gave_way_at = time.monotonic()
        elif time.monotonic() - self._gave_way_at > CLOSING_SECONDS:
            raise error
        return PAUSE_STEP_SECONDS * (retries + 1) * random.uniform(0.5, 1)


def _may_be_full(error: psycopg.Error) -> bool:
    """Whether the server has refused. With a wrong password or no network, closing only loses."""
    if isinstance(error, CannotConnect) or _ADMITS_NOBODY.search(str(error)):
        return False
    return bool(_SERVER_ANSWER.search(str(error)))
