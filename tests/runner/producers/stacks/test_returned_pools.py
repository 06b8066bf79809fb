"""A pool that a function returns is its owner's: rdq neither empties it nor keeps it alive."""

import asyncio
from contextlib import AsyncExitStack

import pytest
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from tests.runner.producers.stacks.sources import fail, opened
from tests.support.waiting import wait_until

pytestmark = pytest.mark.usefixtures("queue")


def sessions(db):
    query = (
        "select pid from pg_stat_activity"
        " where datname = current_database() and backend_type = 'client backend'"
    )
    return {*db.execute(query)}


@pytest.mark.parametrize("kind", ["pool", "async asyncpg pool", "psycopg engine"])
def test_the_pools_of_tenants_keep_their_connections(kind, database, db):
    async def application():
        async with AsyncExitStack() as stack:
            pools, kept = [], set()
            for _ in range(4):
                before = sessions(db)
                pools.append(await opened(kind, database, stack))
                await fail(kind, lambda: pools[-1])
                kept |= sessions(db) - before
            assert len(kept) >= len(pools)
            assert kept <= sessions(db)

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
