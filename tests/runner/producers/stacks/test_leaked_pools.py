"""A function that opens a pool for each submit does not fill the server, and loses no pool."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from rdq_runner.producers import leaked_pools
from rdq_runner.text.logs import LogThrottle
from tests.runner.producers.stacks.sources import ENGINES, fail, opened
from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("queue")

WARNING = "keeps returning new pools"


def sessions(db):
    query = (
        "select pid from pg_stat_activity"
        " where datname = current_database() and backend_type = 'client backend'"
    )
    return {*db.execute(query)}


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    leaked_pools._processes.clear()
    monkeypatch.setattr(leaked_pools, "_log_throttle", LogThrottle())


@pytest.mark.parametrize("kind", ["async asyncpg pool", *ENGINES, "sessions", "async sessions"])
def test_earlier_pools_lose_their_idle_connections_and_still_work(kind, database, db, caplog):
    async def application():
        async with AsyncExitStack() as stack:
            before, pools = sessions(db), []
            for _ in range(5):
                pools.append(await opened(kind, database, stack))
                await fail(kind, lambda: pools[-1])
            await asyncio.sleep(0.3)  # in which a pool might connect again
            await asyncio.to_thread(wait_until, lambda: len(sessions(db) - before) <= 2)
            await asyncio.gather(*(fail(kind, pools[0]) for _ in range(3)))

    asyncio.run(application())
    assert db.execute("select from rdq.tasks").rowcount == 8
    assert caplog.text.count(WARNING) == 1


@pytest.mark.parametrize("kind", ["pool", "async pool"])
def test_the_pools_of_psycopg_that_an_application_keeps_stay_full(kind, database):
    async def application():
        async with AsyncExitStack() as stack:
            pools = [await opened(kind, database, stack) for _ in range(4)]
            turns = iter(pools)
            for _ in pools:
                await fail(kind, lambda: next(turns))
            assert all(pool.get_stats()["pool_size"] >= pool.min_size > 0 for pool in pools)

    asyncio.run(application())


@pytest.mark.filterwarnings(
    "ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"
)
@pytest.mark.parametrize("kind", ["pool", "async pool"])
def test_the_pools_of_psycopg_that_an_application_drops_end(kind, database, db):
    def new_pool():
        return ConnectionPool(database, open=True)

    async def new_async_pool():
        await (pool := AsyncConnectionPool(database, open=False)).open()
        return pool

    async def application():
        before = sessions(db)
        for _ in range(10):
            await fail(kind, new_pool if kind == "pool" else new_async_pool)
        await asyncio.to_thread(wait_until, lambda: len(sessions(db) - before) <= 8)

    asyncio.run(application())


@pytest.mark.parametrize("kind", ["pool", "async asyncpg pool", "psycopg engine"])
def test_the_pools_of_tenants_keep_their_connections_once_they_return(kind, database, db):
    async def each_fails(pools):
        turns = iter(pools)
        for _ in pools:
            await fail(kind, lambda: next(turns))

    async def application():
        async with AsyncExitStack() as stack:
            pools = [await opened(kind, database, stack) for _ in range(3)]
            await each_fails(pools * 2)
            kept = sessions(db)
            await each_fails(pools * 2)
            assert kept <= sessions(db)

    asyncio.run(application())


def test_a_connection_that_is_in_use_stays_open(database):
    async def application():
        async with AsyncExitStack() as stack:
            pools = [await opened("async asyncpg pool", database, stack) for _ in range(4)]
            async with pools[-1].acquire() as held:
                while pools:
                    await fail("async", lambda: pools.pop())
                assert await held.fetchval("select 1") == 1

    asyncio.run(application())
