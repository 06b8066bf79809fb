"""A failed call waits for a database that is away, but not for long, and is stored once."""

import asyncio
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial

import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from psycopg_pool import ConnectionPool
from sqlalchemy import create_engine, text
from sqlalchemy.exc import OperationalError
from sqlalchemy.orm import Session

from rdq_runner import Transient, submit, submit_async, submit_many
from rdq_runner.producers import outages
from rdq_runner.producers.submit import Submission
from tests.runner.producers.stacks.sources import ENGINES, KINDS, UNPOOLED, fail, failing
from tests.support.absences import down, read_only
from tests.support.networks import Network
from tests.support.waiting import LONGEST_SECONDS, wait_until

FOR_EVER = 3600
ERROR = {"type": "Down"}


@pytest.fixture(autouse=True)
def tune(queue, monkeypatch):
    """Set a constant. Unless a test sets the patience, a call that waits in vain fails it."""
    monkeypatch.setattr(outages, "_processes", {})
    monkeypatch.setattr(outages, "PATIENCE_SECONDS", FOR_EVER)
    return partial(monkeypatch.setattr, outages)


@pytest.fixture
def network(database):
    with Network(make_conninfo(database, sslmode="disable")).running() as network:
        yield network


def run(story):
    asyncio.run(asyncio.wait_for(story(), 3 * LONGEST_SECONDS))


def until(condition):
    return asyncio.to_thread(wait_until, condition)


def stored(db):
    return db.execute("select from rdq.tasks").rowcount


async def still_waiting(calls):
    await asyncio.wait([calls], timeout=1)
    assert not calls.done(), calls.result()
    return calls


def counting(dsn):
    tries = []
    return tries, lambda: tries.append(1) or psycopg.connect(dsn)


@pytest.mark.parametrize("absence", [down, read_only])
def test_every_kind_of_source_waits_and_replaces_its_sessions(absence, database, server, db):
    async def story():
        async with failing(database, *KINDS) as calls:
            await calls()
            with absence(server, db):
                waiting = await still_waiting(calls())
            await waiting

    run(story)
    assert stored(db) == 2 * len(KINDS)


def test_every_kind_of_source_waits_for_a_crashed_server_and_its_promotion(own_server):
    def execute(query):
        with psycopg.connect(dsn, autocommit=True) as db:
            return db.execute(query).rowcount

    async def story():
        async with failing(dsn, *KINDS) as calls:
            await calls()
            own_server.kill()
            waiting = await still_waiting(calls())
            (own_server.data / "standby.signal").touch()
            await asyncio.to_thread(own_server.start)
            await still_waiting(waiting)
            execute("select pg_promote()")
            await waiting

    dsn = own_server.dsn(host="127.0.0.1")
    execute("select rdq.create_queue('q')")
    run(story)
    assert execute("select from rdq.tasks") == 2 * len(KINDS)


@pytest.mark.parametrize("kind", ["string", "pool", "psycopg2 engine", "async asyncpg pool"])
def test_a_pooler_is_made_to_drop_its_read_only_sessions(kind, pooler, server, db):
    async def story():
        async with failing(pooler.dsn, kind) as calls:
            with read_only(server, db):
                waiting = await still_waiting(calls())
            await waiting

    run(story)
    assert stored(db) == 1


@pytest.mark.parametrize("kind", KINDS)
def test_a_lost_answer_makes_no_second_task_even_if_the_first_is_running(kind, network, db):
    async def story():
        async with failing(network.dsn, kind) as calls:
            network.cut_at_commit()
            waiting = calls()
            await until(lambda: network.is_cut and db.execute(claim).rowcount)
            network.restore()
            assert [tuple(await waiting)] == db.execute("select id from rdq.task").fetchall()

    # For a callback, the database refuses a guard's task while the same work is running.
    db.execute("select rdq.set_endpoint('q', 'h', 'http://127.0.0.1:1/')")
    claim = "select from rdq.claim(array['q'], runner => 'w')"
    run(story)
    assert db.execute("select from rdq.attempt where outcome = 'FAILED'").rowcount == 1


def test_a_lost_answer_doubles_no_task_of_a_batch_with_errors(network, db):
    async def story():
        network.cut_at_commit()
        call = asyncio.create_task(asyncio.to_thread(submit_many, network.dsn, "q", tasks))
        await until(lambda: network.is_cut and stored(db))
        network.restore()
        assert len({*await call}) == 3

    options = [{}, {"error": ERROR, "lane": "a"}, {"error": ERROR, "dedupe_key": "k"}]
    tasks = [{"handler": "h", "payload": 1, **more} for more in options]
    run(story)
    assert stored(db) == 3


@pytest.mark.parametrize("mistake", ["dbname", "user"])
def test_a_missing_database_or_role_fails_at_once(mistake, database):
    async def story():
        for kind in UNPOOLED + ENGINES:
            async with failing(make_conninfo(database, **{mistake: "nobody"}), kind) as calls:
                with pytest.raises(Exception, match="nobody"):
                    await calls()

    run(story)


def test_a_wrong_password_fails_at_once(own_server):
    async def story():
        for kind in UNPOOLED + ENGINES:
            async with failing(make_conninfo(own_server.dsn(), password="wrong"), kind) as calls:
                with pytest.raises(Exception, match="authentication failed"):
                    await calls()

    (own_server.data / "pg_hba.conf").write_text("local all all scram-sha-256\n")
    own_server.restart()
    run(story)


def test_an_ordinary_submit_does_not_wait_with_the_failed_calls(database, server, db):
    async def story():
        with down(server, db):
            calls = (submit_async(database, "q", "h", n, error=ERROR) for n in range(30))
            waiting = await still_waiting(asyncio.gather(*calls))
            with pytest.raises(psycopg.OperationalError, match="accepting connections"):
                await submit_async(database, "q", "h", 1)
        await waiting

    run(story)
    assert stored(db) == 30


@pytest.mark.parametrize("kind", ["async string", "async pool", "async asyncpg connect"])
def test_a_call_whose_request_times_out_while_it_waits_is_still_stored(kind, database, server, db):
    async def story():
        async with failing(database, kind) as calls:
            with down(server, db):
                waiting = calls()
                await until(lambda: outages._storing)
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(waiting, 0.1)
            await until(lambda: stored(db) == 1 and not outages._storing)

    run(story)


def test_a_pool_whose_timeout_is_shorter_than_the_outage_is_asked_again(database, server, db):
    async def story():
        with ConnectionPool(database, min_size=1, timeout=0.1, open=False) as pool:
            pool.wait()
            with down(server, db):
                waiting = await still_waiting(fail("pool", pool))
            await waiting

    run(story)


def test_a_long_timeout_of_a_pool_does_not_extend_the_patience(database, server, db, tune):
    async def story():
        for _ in range(2):
            with pytest.raises(psycopg.OperationalError):
                await fail("pool", pool)

    tune("PATIENCE_SECONDS", 0.5)
    with ConnectionPool(database, min_size=1, timeout=FOR_EVER, open=False) as pool:
        pool.wait()
        with down(server, db):
            run(story)


@pytest.mark.parametrize("kind", ["pool", "async pool"])
def test_a_call_does_not_wait_for_the_backoff_of_a_pool(kind, database, server, db, monkeypatch):
    async def story():
        async with failing(database, kind) as calls:
            with down(server, db):
                waiting = await still_waiting(asyncio.gather(calls(), calls()))
            await waiting

    monkeypatch.setattr("psycopg_pool.base.AttemptWithBackoff.INITIAL_DELAY", FOR_EVER)
    run(story)


def test_a_transaction_of_the_caller_is_not_repeated_without_its_other_work(connect, server, db):
    async def story():
        for source in (given, lambda: nullcontext(lent), lambda: session):
            with pytest.raises((psycopg.OperationalError, OperationalError)):
                await fail("", source)

    given, lent = connect(), connect()
    session = Session(create_engine("postgresql+psycopg://", creator=lambda: connect(False)))
    session.execute(text("select 1"))
    with down(server, db):
        run(story)


def test_waiting_calls_share_their_tries_and_their_patience(database, server, db, tune):
    async def refused(count):
        tries.clear()
        calls = [fail("", lambda: getter()) for _ in range(count)]
        for error in await asyncio.gather(*calls, return_exceptions=True):
            assert isinstance(error, psycopg.OperationalError)
            assert isinstance(error.__context__, Transient)
        return len(tries)

    async def story():
        assert await refused(20) <= 20 + 2 / outages.PAUSE_SECONDS + 2
        assert [await refused(1) for _ in range(5)] == [1] * 5

    tune("PATIENCE_SECONDS", 2)
    tries, getter = counting(database)
    with down(server, db):
        run(story)


@pytest.mark.parametrize("renewal", ["a commit", "a quiet minute", "another tenant"])
def test_a_patience_that_is_used_up_is_whole_again_for(renewal, database, server, db):
    def getter():
        return dsn

    async def story():
        with down(server, db):
            waiting = await still_waiting(fail("", getter))
        await waiting

    dsn, hurried = database, Submission("q", "h", 1, {"error": ERROR})
    hurried.patience = 0.1
    with down(server, db), pytest.raises(psycopg.OperationalError):
        hurried.send(getter)
    for outage in outages._process().databases.values():
        outage.away_since -= FOR_EVER
        outage.refused_at -= outages.RENEWAL_SECONDS * (renewal == "a quiet minute")
    if renewal == "a commit":
        submit(database, "q", "h", 1)
    elif renewal == "another tenant":
        dsn = make_conninfo(database, application_name="another")
    run(story)


@pytest.mark.parametrize("kind", ["string", "async string", "connect", "async asyncpg engine"])
def test_calls_do_not_pile_up_behind_connects_that_hang(kind, network, db, tune):
    async def story():
        async with failing(make_conninfo(network.dsn, connect_timeout=FOR_EVER), kind) as calls:
            with ExitStack() as stack:
                network.silence()
                stack.callback(network.restore)
                first = calls()
                await until(lambda: network.unanswered)
                await still_waiting(first)
                later = [calls() for _ in range(40)]
                await until(lambda: sum(call.done() for call in later) >= 35)
            ends = await asyncio.gather(first, *later, return_exceptions=True)
            errors = [end for end in ends if isinstance(end, psycopg.OperationalError)]
            await calls()
            assert stored(db) + len(errors) == 42

    tune("PATIENCE_SECONDS", 0.5)
    run(story)


def test_a_call_whose_request_times_out_in_its_first_try_is_still_stored(database, db):
    async def connect():
        has_begun.set()
        await may_connect.wait()
        return await psycopg.AsyncConnection.connect(database)

    async def story():
        call = asyncio.create_task(submit_async(connect, "q", "h", 1, error=ERROR))
        await has_begun.wait()
        call.cancel()
        may_connect.set()
        await until(lambda: stored(db))
        assert call.cancelled()

    has_begun, may_connect = asyncio.Event(), asyncio.Event()
    run(story)
    assert stored(db) == 1


def test_a_call_that_fails_as_the_event_loop_ends_is_stored(database, db):
    async def main():
        return asyncio.create_task(submit_async(database, "q", "h", 1, error=ERROR))

    asyncio.run(main())
    wait_until(lambda: stored(db) == 1)


def test_the_applications_only_connection_outlives_a_read_only_server(connect, db):
    @contextmanager
    def lend():
        yield only

    (only := connect()).execute("set default_transaction_read_only = on")
    only.commit()
    submit(lend, "q", "h", 1, error=ERROR)
    assert (stored(db), only.closed) == (1, False)


def test_a_pooler_that_refuses_transactions_gets_the_statement_alone(start_pooler, db):
    async def story():
        async with failing(dsn, "async asyncpg pool") as calls:
            await calls()

    dsn = start_pooler("statement", 1).dsn
    submit(partial(psycopg.connect, dsn, autocommit=True), "q", "h", 1, error=ERROR)
    run(story)
    assert stored(db) == 2
