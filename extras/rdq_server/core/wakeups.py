"""Tells waiting requests when to look again, from one connection that listens.

Any role can send any notification, and can hear all of them. So a subscriber never sees what one
says: it wakes, and asks the database with its own rights. Subscribers also wake every second, which
is all they get behind a transaction pooler or on a standby. With many teams, a round takes longer.
"""

import asyncio
import logging
import time
from collections.abc import Collection, Hashable, Iterator
from contextlib import aclosing, contextmanager, suppress
from typing import Any, Final, Literal, get_args
from uuid import uuid4

import msgspec
import psycopg

from rdq_runner.database.connector import Connector
from rdq_runner.text.logs import LogThrottle, log
from rdq_server.core.pipeline import BACKEND

Channel = Literal["rdq_due", "rdq_redrive"]
Topic = tuple[str, str | None]

POLL_SECONDS: Final = 1.0
# However many notifications arrive, they wake a subscriber at most once in this time.
PAUSE_SECONDS: Final = 0.05
MOST_TOPICS: Final = 10_000
MOST_POLLS_PER_SECOND: Final = 100
# How long to wait for a probe, and how long to poll after one that did not arrive.
PROBE_SECONDS: Final = 3.0
DEAF_SECONDS: Final = 3600.0


class Team(list["Subscription"]):
    """Subscribers of which any one can look for all."""

    alarm: asyncio.TimerHandle | None = None

    def wake_one(self, but: "Subscription | None" = None) -> None:
        """Wake the member that has waited longest."""
        for member in self:
            if member is not but and not member.woken.is_set():
                member.woken.set()
                return

    def wake_in(self, seconds: float) -> None:
        """Wake one member later. Only the earliest time is kept."""
        loop = asyncio.get_running_loop()
        if self.alarm:
            if self.alarm.when() <= loop.time() + seconds:
                return
            self.alarm.cancel()
        self.alarm = loop.call_later(seconds, self._ring)

    def _ring(self) -> None:
        self.alarm = None
        self.wake_one()


class Subscription:
    """Remembers a wake-up until the next `wait`. So subscribe first, then look, then wait."""

    def __init__(self, team: Team, stopping: asyncio.Event) -> None:
        self.team, self._stopping = team, stopping
        self.woken = asyncio.Event()

    async def wait(self, seconds: float) -> bool:
        """Return True when it is time to look; False after `seconds`, or when the server stops."""
        if not self._stopping.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await self.woken.wait()
        woken = self.woken.is_set()
        self.woken.clear()
        return woken and not self._stopping.is_set()

    def pass_on(self) -> None:
        """Wake another member of the team, because there may be more than this one has taken."""
        self.team.wake_one(but=self)

    def give_way(self) -> None:
        """Go to the end of the team, so that another member looks next."""
        self.team.remove(self)
        self.team.append(self)


class Wakeups:
    """The subscribers of one process, and the signal that ends their waiting."""

    def __init__(self) -> None:
        self.stopping = asyncio.Event()
        self.listening = False
        self._teams: dict[tuple[frozenset[Topic], Hashable], Team] = {}
        self._heard: set[Topic] = set()
        self._has_heard = asyncio.Event()

    @contextmanager
    def subscribe(
        self, channel: Channel, keys: Collection[str] | None, team: Hashable = None
    ) -> Iterator[Subscription]:
        """Subscribe for the block.

        :param keys: queues, or for ``rdq_redrive`` ids of redrives. None means all.
        :param team: of the subscribers with the same channel, keys and team, only one is woken.
        """
        topics = frozenset((channel, key) for key in keys or (None,))
        name = (topics, object() if team is None else team)
        members = self._teams.setdefault(name, Team())
        members.append(subscription := Subscription(members, self.stopping))
        try:
            yield subscription
        finally:
            members.remove(subscription)
            if not members:
                del self._teams[name]
                if members.alarm:
                    members.alarm.cancel()
            elif subscription.woken.is_set():
                subscription.pass_on()

    def announce(self, channel: str, key: str) -> None:
        """Wake the subscribers of a key soon, as a notification does."""
        self._heard |= {(channel, None), (channel, key)}
        self._has_heard.set()

    def stop(self) -> None:
        """End every wait, now and in future."""
        self.stopping.set()
        for members in self._teams.values():
            for member in members:
                member.woken.set()

    async def run(self, connector: Connector) -> None:
        """Listen and poll until cancelled."""
        log_throttle = LogThrottle()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._poll())
            group.create_task(self._deliver())
            while True:
                try:
                    async with await _connect(connector) as connection:
                        await self._listen(connection, connector)
                except psycopg.Error as error:
                    if log_throttle.allows(type(error).__name__):
                        log(logging.WARNING, "no connection to the database", reason=str(error))
                self.listening = False
                await asyncio.sleep(POLL_SECONDS)

    async def _listen(self, connection: psycopg.AsyncConnection[Any], connector: Connector) -> None:
        probe_at = 0.0
        while True:
            async for pid, standby in await connection.execute(BACKEND.text):
                if self.listening or standby or time.monotonic() < probe_at:
                    continue
                probe_at = time.monotonic() + DEAF_SECONDS
                # Behind a transaction pooler, LISTEN would stay on a session that others get.
                if pid == connection.info.backend_pid or await _hears(connection, connector):
                    await connection.execute(";".join(f"listen {c}" for c in get_args(Channel)))
                    self.listening = True
            while notices := [n async for n in connection.notifies(timeout=15, stop_after=1)]:
                if len(self._heard) < MOST_TOPICS:  # polling finds the rest
                    for notice in notices:
                        self.announce(notice.channel, _key(notice)[:240])
                # Each submit may send one, and it is cheaper to read many at once. But a flood is
                # read without a pause, or it would fill the database's queue of notifications.
                if sum(len(notice.payload) + 20 for notice in notices) < 4096:
                    await asyncio.sleep(PAUSE_SECONDS / 2)

    async def _deliver(self) -> None:
        while await self._has_heard.wait():
            for (topics, _), members in self._teams.items():
                if not topics.isdisjoint(self._heard):
                    members.wake_one()
            self._heard.clear()
            self._has_heard.clear()
            await asyncio.sleep(PAUSE_SECONDS)

    async def _poll(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            for members in filter(None, list(self._teams.values())):
                members.wake_one()
                await asyncio.sleep(1 / MOST_POLLS_PER_SECOND)


async def _connect(connector: Connector) -> psycopg.AsyncConnection[Any]:
    with connector.connecting():
        return await psycopg.AsyncConnection.connect(**await connector.parameters_async())


async def _hears(connection: psycopg.AsyncConnection[Any], connector: Connector) -> bool:
    """Whether notifications of other sessions arrive: `rdq_runner.worker.listener.hears`, async."""
    token = uuid4().hex
    try:
        await connection.execute("listen rdq_probe")
    except psycopg.errors.FeatureNotSupported:
        return False
    async with await _connect(connector) as other:
        await other.execute("select pg_notify('rdq_probe', %s)", [token])
    async with aclosing(connection.notifies(timeout=PROBE_SECONDS)) as notices:
        async for notice in notices:
            if notice.payload == token:
                return True
    await connection.execute("unlisten rdq_probe")  # it usually reaches the same session
    return False


def _key(notice: psycopg.Notify) -> str:
    if notice.channel == "rdq_due":
        return notice.payload
    try:
        return str(msgspec.json.decode(notice.payload, type=dict).get("redrive_id"))
    except msgspec.DecodeError, RecursionError:
        return ""
