"""What one server knows about the workers that use it. No task depends on any of it."""

import asyncio
import time
from collections import Counter, OrderedDict
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import Final
from uuid import UUID

import prometheus_client as prometheus

from rdq_server.core.database import Database, Row, Token
from rdq_server.settings import Settings

MOST_REMEMBERED: Final = 10_000


class Recent[K, V](OrderedDict[K, V]):
    """Keeps only the entries that were added last."""

    def __setitem__(self, key: K, value: V) -> None:
        super().__setitem__(key, value)
        if len(self) > MOST_REMEMBERED:
            self.popitem(last=False)


class Tally(Counter[Hashable]):
    """How much of something each caller is using."""

    @contextmanager
    def adding(self, caller: Hashable, amount: int) -> Iterator[None]:
        """Count an amount for the block."""
        self[caller] += amount
        try:
            yield
        finally:
            self[caller] -= amount
            if not self[caller]:
                del self[caller]


@dataclass
class Checked:
    """When a list of queues was last checked, by `time.monotonic`, and which were refused."""

    at: float
    refused: list[Row]


class Clock:
    """The database's clock. It lags by the time that the last reading took to arrive."""

    _origin: datetime | None = None

    def set(self, now: datetime) -> None:
        """Take a reading."""
        self._origin = now - timedelta(seconds=time.monotonic())

    def after(self, seconds: float) -> datetime | None:
        """Return the time so many seconds from now, or None before the first reading."""
        return self._origin and self._origin + timedelta(seconds=time.monotonic() + seconds)


class Workers:
    """The connections, limits, memories and metrics that all claims share."""

    def __init__(self, settings: Settings, registry: prometheus.CollectorRegistry) -> None:
        size = max(settings.pool_size // 2, 1)
        self.database = Database(replace(settings, pool_size=size), share=1)
        """Claims have their own pool. In a shared one, a crowd of producers would starve them."""
        self.entrance = asyncio.Semaphore(size)
        """New claims queue here, so that one that has been woken never waits behind a thousand."""
        self.clock = Clock()
        self.waiting = Tally()
        self.unread_bytes = Tally()
        self.seen_at: Recent[tuple[Token, str], float] = Recent()
        """When each runner was last recorded in ``rdq.runners``."""
        self.checked: Recent[tuple[Token, int], Checked] = Recent()
        """The lists of queues, by token and hash, that have been accepted for a claim."""
        self.in_lanes: Recent[UUID, str] = Recent()
        """The queues of the running tasks that have a lane, by claim token."""

        def counter(name: str, meaning: str) -> prometheus.Counter:
            return prometheus.Counter(f"rdq_server_{name}", meaning, registry=registry)

        self.looks = counter("claim_queries", "Claims that were sent to the database.")
        self.delivered = counter("tasks_delivered", "Tasks that were sent to workers.")
        self.undelivered = counter("tasks_undelivered", "Claimed tasks whose worker had left.")
        self.stale = counter("stale_reports", "Reports of claims that had ended already.")
