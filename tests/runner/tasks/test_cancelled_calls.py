"""A cancelled call of a plain function is kept, and its cancellation still reaches the caller."""

import asyncio
from contextlib import AsyncExitStack, nullcontext
from datetime import datetime
from functools import partial
from uuid import uuid4

import anyio
import asyncpg
import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

from rdq_runner import Handlers, Runner, Transient, call_id
from rdq_runner.producers import cancelled_calls
from tests.support.waiting import wait_until


class Shop:
    """Has a function that hangs at the bank until a test says otherwise."""

    def __init__(self, connection):
        self.handlers, self.calls, self.bank = Handlers(), [], "hangs"

        @self.handlers.function("charge", queue="q", connection=connection)
        async def charge(order: int, depth: int = 0):
            self.calls.append((call_id(), order))
            if depth:
                await charge(order, depth - 1)
            elif self.bank == "hangs":
                await asyncio.Event().wait()
            elif self.bank == "down":
                raise Transient("down")

        self.charge = charge


@pytest.fixture
def db(database, monkeypatch):
    monkeypatch.setattr(cancelled_calls, "LONGEST_DELAY_SECONDS", 60)
    with psycopg.connect(database, autocommit=True) as db:
        db.execute("""select rdq.create_queue('q', '{"backoff_base": "10 ms"}')""")
        yield db


def states(db):
    return db.execute("select status, dead_reason from rdq.tasks order by created_at").fetchall()


KEPT = [("DEAD", "CANCELLED")]


async def times_out(call):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await call


def for_asyncpg(dsn):
    return {"database" if k == "dbname" else k: v for k, v in conninfo_to_dict(dsn).items()}


def engine_of(dsn):
    connect = partial(asyncpg.connect, **for_asyncpg(dsn))
    return create_async_engine("postgresql+asyncpg://", async_creator=connect, max_overflow=0)


def finish(shop, database, db):
    shop.bank = "up"
    with Runner(database, queues=["q"], handlers=shop.handlers):
        wait_until(lambda: states(db) == [("SUCCEEDED", None)])


@pytest.mark.parametrize("kind", ["string", "pool", "engine", "engine.begin"])
def test_each_call_that_times_out_is_kept_under_its_id(database, db, kind):
    async def main():
        async with AsyncExitStack() as stack:
            source = database
            if kind == "pool":
                pool = asyncpg.create_pool(**for_asyncpg(database), min_size=1, max_size=2)
                source = await stack.enter_async_context(pool)
            elif kind != "string":
                stack.push_async_callback((engine := engine_of(database)).dispose)
                source = engine if kind == "engine" else engine.begin
            shop = Shop(source)
            await asyncio.gather(*(times_out(shop.charge(order)) for order in range(10)))
        return shop.calls

    calls = asyncio.run(main())
    assert states(db) == KEPT * 10
    stored = "select task_id, (payload ->> 'order')::integer from rdq.payloads order by 2"
    assert db.execute(stored).fetchall() == calls


@pytest.mark.parametrize("library", ["psycopg", "sqlalchemy"])
@pytest.mark.parametrize("given", ["itself", "returned", "lent"])
def test_the_callers_transaction_is_neither_committed_nor_ended(database, db, library, given):
    async def main():
        engine = engine_of(database)
        if library == "psycopg":
            own, sql = await psycopg.AsyncConnection.connect(database), str
        else:
            own, sql = AsyncSession(engine), text
        sources = {"itself": own, "returned": lambda: own, "lent": lambda: nullcontext(own)}
        async with own:
            await own.execute(sql("select rdq.submit('q', 'half-done', 'x')"))
            with anyio.move_on_after(0):
                await Shop(sources[given]).charge(7)
            assert states(db) == KEPT
            await own.commit()
        await engine.dispose()

    asyncio.run(main())
    assert states(db) == [("PENDING", None), *KEPT]


def test_on_a_connection_of_asyncpg_a_refusal_aborts_no_transaction(database, db):
    beyond_the_year_9999 = datetime.fromisoformat("9999-12-31T23:00-12:00")

    async def main():
        own = await asyncpg.connect(**for_asyncpg(database))
        async with own.transaction():
            await times_out(Shop(own).charge.using(run_at=beyond_the_year_9999)(7))
            await times_out(Shop(own).charge(8))
        await own.close()

    asyncio.run(main())
    assert states(db) == KEPT


def test_a_redrive_repeats_the_call_with_its_id(database, db):
    asyncio.run(times_out((shop := Shop(database)).charge(7)))
    db.execute("select rdq.redrive(task_id) from rdq.tasks")
    finish(shop, database, db)
    assert shop.calls == [shop.calls[0]] * 2


def test_a_later_call_with_its_id_that_fails_is_retried(database, db):
    shop, its_id = Shop(database), uuid4()
    charge = shop.charge.using(task_id=its_id)
    asyncio.run(times_out(charge(7)))
    shop.bank = "down"
    assert asyncio.run(charge(7)).task_id == its_id
    finish(shop, database, db)
    assert shop.calls == [(its_id, 7)] * 3


def test_it_is_kept_when_the_event_loop_ends(database, db):
    async def main():
        call = asyncio.create_task(Shop(database).charge(7))
        await asyncio.sleep(0)
        return call

    assert asyncio.run(main()).cancelled()
    assert states(db) == KEPT


def test_it_is_kept_where_anyio_cancels_every_await(database, db):
    async def main():
        with pytest.raises(TimeoutError), anyio.fail_after(0):
            await Shop(database).charge(7)
        assert states(db) == KEPT

    asyncio.run(main())


def test_the_timeout_does_not_wait_for_a_database_that_is_away(database, db, server, monkeypatch):
    monkeypatch.setattr(cancelled_calls, "LONGEST_DELAY_SECONDS", 0.2)
    allow = f"alter database {db.info.dbname} allow_connections "

    async def main():
        server.execute(allow + "false")
        try:
            await times_out(Shop(f"{database} application_name=away").charge(7))
            assert states(db) == []
        finally:
            server.execute(allow + "true")
        await asyncio.to_thread(wait_until, lambda: states(db) == KEPT)

    asyncio.run(main())


def test_the_timeout_reaches_the_caller_also_if_the_call_cannot_be_stored(database, caplog):
    async def main():
        await times_out(Shop(database).charge(7))
        await asyncio.to_thread(wait_until, lambda: "cancelled call not stored" in caplog.text)

    asyncio.run(main())


def test_of_a_recursion_only_the_outermost_call_is_kept(database, db):
    asyncio.run(times_out(Shop(database).charge(7, depth=2)))
    assert db.execute("select payload -> 'depth' from rdq.payloads").fetchall() == [(2,)]


def test_a_handler_that_its_runner_stops_leaves_no_letter_of_its_call(database, db):
    shop = Shop(database)

    @shop.handlers.handler("order", timeout=0.2)
    async def order(task):
        await shop.charge(7)

    db.execute("select rdq.submit('q', 'order', 'x', max_attempts => 1)")
    with Runner(database, queues=["q"], handlers=shop.handlers):
        wait_until(lambda: states(db)[0][0] == "DEAD")
    assert (len(shop.calls), len(states(db))) == (1, 1)
