"""Each way in takes `wait_for_database`, in place of the default wait in an outage."""

import asyncio
import math
from contextlib import AsyncExitStack
from datetime import timedelta

import psycopg
import pytest

import rdq_runner as rdq
from rdq_runner import Handlers, Transient
from rdq_runner.producers import cancelled_calls, outages
from tests.runner.producers.stacks.sources import KINDS, opened
from tests.support.absences import down, read_only
from tests.support.waiting import LONGEST_SECONDS, wait_until

FOR_EVER = 3600
TASK = {"handler": "h", "payload": 1, "error": {"type": "Down"}}


@pytest.fixture(autouse=True)
def for_ever(queue, monkeypatch):
    monkeypatch.setattr(outages, "_processes", {})
    monkeypatch.setattr(outages, "PATIENCE_SECONDS", FOR_EVER)


def fail() -> None:
    raise Transient("down")


async def fail_async() -> None:
    raise Transient("down")


def in_guard(source, **wait):
    with rdq.guard(source, "q", "h", 1, **wait):
        fail()


async def in_guard_async(source, **wait):
    async with rdq.guard_async(source, "q", "h", 1, **wait):
        fail()


def guarded(guard, dsn, own=None, **wait):
    return guard(dsn, "q", "h", task=lambda: {"payload": 1, **(own or {})}, attempts=1, **wait)


def function(dsn, **wait):
    return Handlers().function("h", queue="q", connection=dsn, **wait)


def handler():
    return Handlers().handler("h", queue="q")(lambda task: None)


WAYS = {
    "guard": in_guard,
    "guard_async": in_guard_async,
    "guarded": lambda dsn, **wait: guarded(rdq.guarded, dsn, **wait)(fail)(),
    "guarded's task": lambda dsn, **wait: guarded(rdq.guarded, dsn, wait)(fail)(),
    "guarded_async": lambda dsn, **wait: guarded(rdq.guarded_async, dsn, **wait)(fail_async)(),
    "function": lambda dsn, **wait: function(dsn, **wait)(fail)(),
    "async function": lambda dsn, **wait: function(dsn, **wait)(fail_async)(),
    "using": lambda dsn, **wait: function(dsn)(fail).using(**wait)(),
    "handler": lambda dsn, **wait: handler().submit(dsn, 1, error=TASK["error"], **wait),
    "submit": lambda dsn, **wait: rdq.submit(dsn, "q", **TASK, **wait),
    "submit_async": lambda dsn, **wait: rdq.submit_async(dsn, "q", **TASK, **wait),
    "submit_many": lambda dsn, **wait: rdq.submit_many(dsn, "q", [TASK], **wait),
    "submit_many's task": lambda dsn, **wait: rdq.submit_many(dsn, "q", [TASK | wait]),
    "submit_many_async": lambda dsn, **wait: rdq.submit_many_async(dsn, "q", [TASK], **wait),
}


def call(way, dsn, wait):
    if asyncio.iscoroutine(result := way(dsn, wait_for_database=wait)):
        asyncio.run(result)


def stored(db):
    return db.execute("select from rdq.tasks").rowcount


@pytest.mark.parametrize("wait", [0, timedelta(milliseconds=50)])
def test_every_way_in_gives_up_after_its_own_wait(wait, database, server, db):
    with down(server, db):
        for way in WAYS.values():
            with pytest.raises(psycopg.OperationalError):
                call(way, database, wait)
    for way in WAYS.values():
        call(way, database, wait)
    assert stored(db) == len(WAYS)


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("wait", [-1, math.nan, math.inf, timedelta(-1), "5", True])
def test_a_wrong_wait_is_refused_by_name(way, wait):
    with pytest.raises((TypeError, ValueError), match="wait_for_database is"):
        call(WAYS[way], lambda: pytest.fail("it connects"), wait)


def test_a_wrong_wait_is_refused_where_it_is_written(database):
    for decorate in (
        function,
        lambda dsn, **wait: function(dsn)(fail).using(**wait),
        lambda dsn, **wait: guarded(rdq.guarded, dsn, **wait),
        lambda dsn, **wait: guarded(rdq.guarded_async, dsn, **wait),
    ):
        with pytest.raises(ValueError, match="wait_for_database"):
            decorate(database, wait_for_database=-1)


@pytest.mark.parametrize("absence", [down, read_only])
def test_with_0_no_kind_of_source_waits(absence, database, server, db):
    async def story():
        async with AsyncExitStack() as stack:
            sources = {kind: await opened(kind, database, stack) for kind in KINDS}
            with absence(server, db):
                for kind, source in [*sources.items()] * 4:
                    ending = (
                        in_guard_async(source, wait_for_database=0)
                        if kind.startswith("async")
                        else asyncio.to_thread(in_guard, source, wait_for_database=0)
                    )
                    (error,) = await asyncio.gather(ending, return_exceptions=True)
                    assert isinstance(error, Exception)
                    assert "PoolTimeout" not in repr(error), kind

    asyncio.run(asyncio.wait_for(story(), 3 * LONGEST_SECONDS))


def test_with_0_a_burst_on_a_healthy_database_is_stored(database, db):
    async def story():
        await asyncio.gather(*(in_guard_async(database, wait_for_database=0) for _ in range(100)))

    asyncio.run(story())
    assert stored(db) == 100


def test_a_longer_wait_outlasts_the_default(database, server, db, monkeypatch):
    def connect():
        tries.append(1)
        if len(tries) < 3:
            raise ConnectionRefusedError
        return psycopg.connect(database)

    tries = []
    monkeypatch.setattr(outages, "PATIENCE_SECONDS", 0)
    in_guard(connect, wait_for_database=FOR_EVER)
    assert stored(db) == 1


def test_a_short_wait_does_not_lose_a_cancelled_call(database, server, db, monkeypatch):
    @function(database, wait_for_database=0)
    async def hang() -> None:
        await asyncio.Event().wait()

    async def story():
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await hang()

    monkeypatch.setattr(cancelled_calls, "LONGEST_DELAY_SECONDS", FOR_EVER)
    with down(server, db):
        asyncio.run(story())
    wait_until(lambda: stored(db) == 1)
