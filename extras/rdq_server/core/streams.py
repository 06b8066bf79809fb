"""Answers that take long, in any protocol: how many may be open, and when they look again."""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Hashable
from contextlib import AbstractContextManager
from typing import Final

from rdq_server.core import errors
from rdq_server.core.wakeups import Channel, Wakeups
from rdq_server.core.workers import Tally

MOST_STREAMS: Final = 200
MOST_STREAMS_OF_A_CALLER: Final = 20
# Any role can send notifications, so they must not decide how often the database is asked.
REST_SECONDS: Final = 0.25
MOST_WAIT_SECONDS: Final = 15.0


class OpenStreams(Tally):
    """The streams of each caller."""

    def opening(self, caller: Hashable) -> AbstractContextManager[None]:
        """Count a stream for the block. Verify the caller first, so a stranger takes no place."""
        if self[caller] >= MOST_STREAMS_OF_A_CALLER:
            raise errors.TooMany("you have too many streams open", "Close one of them.")
        if self.total() >= MOST_STREAMS:
            raise errors.Unavailable("the server has too many streams open", "Try again.")
        return self.adding(caller, 1)


async def looks[Seen](
    wakeups: Wakeups, look: Callable[[], Awaitable[Seen]], channel: Channel, key: str
) -> AsyncGenerator[Seen]:
    """Yield what `look` returns: now, every second and after a notification, until the stop."""
    with wakeups.subscribe(channel, [key]) as subscription:
        while True:
            yield await look()
            await asyncio.sleep(REST_SECONDS)
            await subscription.wait(MOST_WAIT_SECONDS)
            if wakeups.stopping.is_set():
                return
