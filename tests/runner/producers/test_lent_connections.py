"""Failed calls on the connections that an application's own blocks lend."""

import asyncio
import time
from contextlib import nullcontext
from types import SimpleNamespace

import psycopg
import psycopg2.extensions
import pytest

from rdq_runner import submit, submit_async
from rdq_runner.producers import outages


@pytest.fixture
def dsn(database):
    with psycopg.connect(database) as db:
        db.execute("select rdq.create_queue('lent')")
    return database


def test_calls_that_fail_together_can_share_a_connection_in_autocommit(dsn):
    async def fail_together():
        async with await psycopg.AsyncConnection.connect(dsn, autocommit=True) as shared:
            call = (lambda: nullcontext(shared), "lent", "h", "")
            await asyncio.gather(*(submit_async(*call, error=ValueError()) for _ in range(4)))
            return (await shared.execute("select from rdq.tasks")).rowcount

    assert asyncio.run(fail_together()) == 4


def test_a_subclass_of_psycopg2_ends_its_own_block(dsn):
    class Closing(psycopg2.extensions.connection):
        def __exit__(self, *_):
            self.close()

    connection = Closing(dsn)
    submit(lambda: connection, "lent", "h", "", error=ValueError())
    assert connection.closed


def test_under_frozen_clocks_a_refused_call_does_not_wait(monkeypatch):
    def refuse():
        raise ConnectionRefusedError

    now = time.monotonic()
    frozen = SimpleNamespace(
        monotonic=lambda: now, perf_counter=lambda: now, sleep=lambda _: pytest.fail("it waits")
    )
    monkeypatch.setattr(outages, "time", frozen)
    with pytest.raises(ConnectionRefusedError):
        submit(refuse, "lent", "h", "", error=ValueError())
