"""Keeps the idle connections of HTTPS callbacks, and knows which receivers get new ones instead.

aiohttp's own pool has no limit on idle connections and no greatest age, and cannot give one request
a new connection while it keeps the old ones for others.
"""

import asyncio
import sys
import time
from collections import OrderedDict
from typing import Final, Protocol

from rdq_runner.callbacks.certificate_files import Certificate

# Long enough for one callback a second. It is shorter than the 2 seconds after which Gunicorn hangs
# up, and far shorter than the time after which a NAT forgets a connection without a word.
IDLE_SECONDS = 1.5
# After this, a busy receiver's name is resolved again, and its address and certificate are checked.
GREATEST_AGE_SECONDS = 10.0
# A server with a worker for each connection accepts no further one until an old one is closed. So
# the age is also at most this part of the timeout, of which a waiting request then has enough left.
_SHARE_OF_TIMEOUT: Final = 1 / 3
# How long a receiver gets new connections after a request has failed on a reused one.
PAUSE_SECONDS = 30.0
# The same after it has sent more than its response. On a reused connection, a second response could
# pass for that of the next task. Also after a response that has neither a length nor an end.
LONG_PAUSE_SECONDS = 3600.0
_SWEEP_SECONDS: Final = 0.1
# asyncio has a buffer of 256 KiB for each TLS connection.
MOST_IDLE = 100
MOST_RECEIVERS = 1000
# Idle connections take at most one in so many of the files that the process may open.
_SHARE_OF_FILES: Final = 8

Origin = tuple[str, str, int | None, Certificate | None]
"""The scheme, host and port of a receiver, and the client certificate that it is offered.

The host also decides whether the egress proxy is used, so a tunnel serves only its own receiver.
"""


class Pooled(Protocol):
    """What the pool needs of a connection."""

    origin: Origin
    opened_at: float

    def is_quiet(self) -> bool:
        """Whether it is open, and nothing waits to be read."""

    def hang_up(self) -> None:
        """Close it without waiting for the receiver."""


class Pool[C: Pooled]:
    """The idle connections of one event loop. Times are those of `time.monotonic`.

    :param concurrency: how many requests may run at once. All of them may end at the same moment.
    """

    def __init__(self, concurrency: int) -> None:
        self._most_idle = min(max(MOST_IDLE, concurrency), _file_limit() // _SHARE_OF_FILES)
        self._idle_until: OrderedDict[C, float] = OrderedDict()
        """The one that has been idle for longest comes first."""
        self._by_origin: dict[Origin, dict[C, None]] = {}
        """Each receiver's, in the same order."""
        self._paused_until: OrderedDict[Origin, float] = OrderedDict()
        """Has all recent receivers, the latest one last. The time is 0 if it is admitted."""
        self._timer: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        return len(self._idle_until)

    def admits(self, origin: Origin) -> bool:
        """Take note of a request, and return whether it may take and leave an idle connection.

        None may before `admit`. So thousands of receivers that are called now and then do not push
        out the connections of the busy ones.
        """
        if origin in self._paused_until:
            self._paused_until.move_to_end(origin)
        return self._paused_until.get(origin) == 0.0

    def admit(self, origin: Origin) -> None:
        """Reuse a receiver's connections until its next pause, unless it is in one."""
        if not self.is_paused(origin):
            self._remember(origin, 0.0)

    def is_paused(self, origin: Origin) -> bool:
        """Whether the time of a `pause` has yet to pass."""
        return time.monotonic() < self._paused_until.get(origin, 0.0)

    def take(self, origin: Origin) -> C | None:
        """Return the receiver's connection that was used last: it is the least likely to be stale.

        Those that it passes over are closed by the event loop, as soon as that gets to them.
        """
        now = time.monotonic()
        for connection in reversed(self._by_origin.get(origin, {})):
            if now < self._idle_until[connection] and connection.is_quiet():
                self.forget(connection)
                return connection
        return None

    def put(self, connection: C, timeout: float) -> None:
        """Keep a connection whose exchange is complete, or close it.

        :param timeout: the seconds that the exchange was allowed.
        """
        too_old_at = connection.opened_at + min(GREATEST_AGE_SECONDS, timeout * _SHARE_OF_TIMEOUT)
        now = time.monotonic()
        if self.is_paused(connection.origin) or now >= too_old_at:
            connection.hang_up()
            return
        self._idle_until[connection] = min(now + IDLE_SECONDS, too_old_at)
        self._by_origin.setdefault(connection.origin, {})[connection] = None
        if len(self) > self._most_idle:
            self.drop(next(iter(self._idle_until)))
        if self._timer is None:
            self._expire()

    def pause(self, origin: Origin, seconds: float) -> None:
        """Close the idle connections of a receiver, and give it new ones for so long."""
        self._remember(origin, max(time.monotonic() + seconds, self._paused_until.get(origin, 0.0)))
        for connection in list(self._by_origin.get(origin, ())):
            self.drop(connection)

    def forget(self, connection: C) -> None:
        """Remove a connection, if it is idle."""
        if self._idle_until.pop(connection, None) is not None:
            del self._by_origin[connection.origin][connection]
            if not self._by_origin[connection.origin]:
                del self._by_origin[connection.origin]

    def drop(self, connection: C) -> None:
        """Remove a connection, and close it."""
        self.forget(connection)
        connection.hang_up()

    async def clear(self) -> None:
        """Close all idle connections, and wait until their files are free."""
        for connection in list(self._idle_until):
            self.drop(connection)
        await asyncio.sleep(0)  # asyncio closes a socket in its next round

    def _remember(self, origin: Origin, paused_until: float) -> None:
        self._paused_until[origin] = paused_until
        self._paused_until.move_to_end(origin)
        if len(self._paused_until) > MOST_RECEIVERS:
            self._paused_until.popitem(last=False)

    def _expire(self) -> None:
        self._timer = None
        now = time.monotonic()
        for connection, until in list(self._idle_until.items()):
            if until <= now:
                self.drop(connection)
        if self._idle_until:
            self._timer = asyncio.get_running_loop().call_later(_SWEEP_SECONDS, self._expire)


def _file_limit() -> int:
    if sys.platform == "win32":
        return sys.maxsize
    import resource

    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit
