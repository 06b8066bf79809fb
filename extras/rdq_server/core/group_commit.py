"""Lets requests that arrive at the same moment share one statement and one commit.

Most of what a submit costs PostgreSQL is spent once for each transaction. No request waits for
others to arrive: a batch has what one turn of the event loop brings, so it grows with the load.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from rdq_server.core import errors

MOST_ITEMS: Final = 100


@dataclass
class _Batch:
    items: list[Any] = field(default_factory=list)
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    results: Sequence[Any] = ()
    error: errors.Error | None = None


class GroupCommit:
    """The batches that can still be joined."""

    def __init__(self) -> None:
        self._open: dict[Hashable, _Batch] = {}

    async def join[Item, Result](
        self, key: Hashable, item: Item, run: Callable[[list[Item]], Awaitable[Sequence[Result]]]
    ) -> Result:
        """Return the result for `item`. The first request with a key calls its `run` for all."""
        batch = self._open.get(key) or self._open.setdefault(key, _Batch())
        place = len(batch.items)
        batch.items.append(item)
        if len(batch.items) == MOST_ITEMS:
            self._close(key, batch)
        if place == 0:
            try:
                await asyncio.sleep(0)
                self._close(key, batch)
                batch.results = await run(batch.items)
            except errors.Error as error:
                batch.error = error
            finally:
                self._close(key, batch)
                batch.ended.set()
        await batch.ended.wait()
        if not batch.results:
            raise batch.error or errors.unanswered()  # the first request was cancelled
        result: Result = batch.results[place]
        return result

    def _close(self, key: Hashable, batch: _Batch) -> None:
        if self._open.get(key) is batch:
            del self._open[key]
