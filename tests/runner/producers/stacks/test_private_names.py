"""A failed call is stored although a library has dropped the private names that rdq knows."""

import asyncio
import sys

import asyncpg
import psycopg
import psycopg_pool
import pytest
from psycopg.conninfo import conninfo_to_dict

from rdq_runner.producers import outages
from tests.runner.producers.stacks.sources import KINDS, fail, failing
from tests.support.absences import down
from tests.support.waiting import wait_until

CLASSES = (
    asyncpg.Pool,
    psycopg.BaseConnection,
    psycopg_pool.ConnectionPool,
    psycopg_pool.AsyncConnectionPool,
)


@pytest.fixture
def hide(queue, monkeypatch):
    """Return a function that hides the names for which a condition holds, only from rdq."""

    def hide(is_hidden):
        def get(self, name):
            is_rdq = sys._getframe(1).f_globals.get("__name__", "").startswith("rdq_runner")
            if is_rdq and is_hidden(name) and not type(self).__module__.startswith("rdq_runner"):
                raise AttributeError(name)
            return object.__getattribute__(self, name)

        for kind in CLASSES:
            monkeypatch.setattr(kind, "__getattribute__", get)

    monkeypatch.setattr(outages, "_processes", {})
    monkeypatch.setattr(outages, "PATIENCE_SECONDS", 3600)
    return hide


def is_private(name):
    return name.startswith("_") and not name.endswith("__")


def stored(db):
    return db.execute("select from rdq.tasks").rowcount


def test_every_kind_of_source_still_waits_through_an_outage(hide, database, server, db):
    async def story():
        async with failing(database, *KINDS) as calls:
            with down(server, db):
                waiting = calls()
                await asyncio.to_thread(wait_until, lambda: outages._storing)
            await waiting

    hide(is_private)
    asyncio.run(story())
    assert stored(db) == len(KINDS)


@pytest.mark.parametrize("is_open", [False, True])
def test_a_function_may_still_return_a_pool_of_asyncpg(is_open, hide, database, db):
    async def story():
        pool = asyncpg.create_pool(min_size=0, **settings)
        if is_open:
            await pool
        await fail("async", lambda: pool)
        assert not pool.is_closing()
        await pool.close()

    settings = {
        "database" if k == "dbname" else k: v for k, v in conninfo_to_dict(database).items()
    }
    hide(is_private)
    asyncio.run(story())
    assert stored(db) == 1
