"""In an outage, a cancelled call holds up nobody, and outlives its event loop and its pool."""

import asyncio
import os
import signal
import subprocess
import sys
import threading
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial

import anyio
import asyncpg
import psycopg
import pytest
from asgiref.sync import async_to_sync
from psycopg.conninfo import make_conninfo
from psycopg_pool import AsyncConnectionPool

from rdq_runner import Handlers
from rdq_runner.producers import cancelled_calls, outages
from tests.runner.producers.stacks.sources import KINDS, opened
from tests.support.absences import down, read_only
from tests.support.networks import Network
from tests.support.waiting import LONGEST_SECONDS, wait_until

FOR_EVER = 3600
ASYNC_KINDS = [kind for kind in KINDS if kind.startswith("async")]


@pytest.fixture(autouse=True)
def for_ever(queue, monkeypatch):
    """A caller that waits fails its test, and no call gives up."""
    monkeypatch.setattr(outages, "_processes", {})
    monkeypatch.setattr(outages, "PATIENCE_SECONDS", FOR_EVER)
    monkeypatch.setattr(cancelled_calls, "LONGEST_DELAY_SECONDS", FOR_EVER)
    yield
    cancelled_calls._give_up_all()
    wait_until(lambda: not standbys())


@pytest.fixture
def network(database):
    with Network(make_conninfo(database, sslmode="disable")).running() as network:
        yield network


def standbys():
    return [thread for thread in threading.enumerate() if thread.name == "rdq-standby"]


def hanging(source):
    @Handlers().function("h", queue="q", connection=source)
    async def hang() -> None:
        await asyncio.Event().wait()

    return hang


async def times_out(function):
    call = asyncio.create_task(function())
    await asyncio.sleep(0)
    call.cancel()
    await asyncio.wait([call], timeout=LONGEST_SECONDS)
    assert call.cancelled(), "the caller still waits"


def kept(db):
    return db.execute("select from rdq.tasks where dead_reason = 'CANCELLED'").rowcount


def lost(caplog):
    return caplog.text.count("cancelled call not stored")


@pytest.mark.parametrize("absence", [down, read_only])
@pytest.mark.parametrize("is_returned", [False, True])
def test_on_every_kind_of_source_it_is_stored_after_its_pool_and_loop_have_ended(
    absence, is_returned, database, server, db, caplog
):
    async def story(away):
        async with AsyncExitStack() as stack:
            sources = [await opened(kind, database, stack) for kind in ASYNC_KINDS]
            away.enter_context(absence(server, db))
            for source in sources:
                await times_out(
                    hanging(
                        partial(lambda it: it, source)
                        if is_returned and not callable(source)
                        else source
                    )
                )

    with ExitStack() as away:
        asyncio.run(story(away))
        assert kept(db) == 0
    wait_until(lambda: not standbys())
    assert (kept(db), lost(caplog)) == (len(ASYNC_KINDS), 0)
    assert "may not be stored" not in caplog.text


def test_it_is_stored_if_asyncpg_terminates_the_pool_in_the_middle_of_a_statement(
    database, db, monkeypatch
):
    prepare = asyncpg.Connection._get_statement

    async def story():
        async def prepare_and_terminate(*arguments, **options):
            statement = await prepare(*arguments, **options)
            pool.terminate()
            return statement

        async with AsyncExitStack() as stack:
            pool = await opened("async asyncpg pool", database, stack)
            monkeypatch.setattr(asyncpg.Connection, "_get_statement", prepare_and_terminate)
            await times_out(hanging(pool))

    asyncio.run(story())
    wait_until(lambda: not standbys())
    assert kept(db) == 1


def test_its_loop_can_end_although_the_driver_swallows_the_cancel(database, server, db):
    is_trying = threading.Event()

    async def connect():
        if not is_trying.is_set():
            is_trying.set()
            with suppress(asyncio.CancelledError):  # as a driver can
                await asyncio.Event().wait()
        return await psycopg.AsyncConnection.connect(database)

    async def story():
        call = asyncio.create_task(hanging(connect)())
        await asyncio.sleep(0)
        call.cancel()
        assert await asyncio.to_thread(is_trying.wait, LONGEST_SECONDS)
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        _, left = await asyncio.wait(others, timeout=LONGEST_SECONDS)
        assert not left

    with read_only(server, db):
        asyncio.run(story())
    wait_until(lambda: not standbys())
    assert kept(db) == 1


@pytest.mark.parametrize("is_returned", [False, True])
@pytest.mark.parametrize(
    ("kind", "method"),
    [
        ("async pool", "connection"),
        ("async asyncpg pool", "acquire"),
        ("async asyncpg engine", "begin"),
        ("async sessions", "begin"),
    ],
)
def test_it_outlives_a_pool_that_lends_through_a_method(
    kind, method, is_returned, database, server, db
):
    async def story():
        async with AsyncExitStack() as stack:
            lend = getattr(await opened(kind, database, stack), method)
            with down(server, db):
                await times_out(hanging((lambda: lend()) if is_returned else lend))
                await stack.aclose()
        await asyncio.to_thread(wait_until, lambda: kept(db) == 1)

    asyncio.run(story())


@pytest.mark.parametrize("kind", ["async pool", "async asyncpg pool", "async asyncpg engine"])
def test_the_calls_that_outlive_a_pool_share_one_session(kind, database, server, db):
    async def story(away):
        async with AsyncExitStack() as stack:
            function = hanging(await opened(kind, database, stack))
            away.enter_context(down(server, db))
            for _ in range(5):
                await times_out(function)

    db.execute("create table sessions (pid integer)")
    db.execute(
        "create function note() returns trigger language plpgsql security definer"
        " as 'begin insert into public.sessions values (pg_backend_pid()); return null; end'"
    )
    db.execute("create trigger note after insert on rdq.task execute function note()")
    with ExitStack() as away:
        asyncio.run(story(away))
    wait_until(lambda: not standbys())
    assert (kept(db), db.execute("select distinct pid from sessions").rowcount) == (5, 1)


def test_it_is_stored_although_the_callers_own_connection_is_broken(database, server, db):
    async def story():
        async with await psycopg.AsyncConnection.connect(database) as own:
            with down(server, db):
                with pytest.raises(psycopg.OperationalError):
                    await own.execute("select")
                await times_out(hanging(own))

    asyncio.run(story())
    wait_until(lambda: kept(db) == 1)


async def in_timeout(function):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await function()


async def in_task_group(function):
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(function())
            await asyncio.sleep(0)
            raise ValueError


async def in_anyio(function):
    with anyio.move_on_after(0):
        await function()


async def left_running(function):
    call = asyncio.create_task(function())
    await asyncio.sleep(0)
    return call


@pytest.mark.parametrize("scope", [in_timeout, in_task_group, in_anyio, left_running])
def test_no_kind_of_cancellation_waits(scope, database, server, db):
    with down(server, db):
        asyncio.run(scope(hanging(database)))
    wait_until(lambda: kept(db) == 1)


def test_it_outlives_the_loop_of_one_request_of_django(database, server, db):
    with down(server, db):
        async_to_sync(times_out)(hanging(database))
    wait_until(lambda: kept(db) == 1)


def test_it_stays_in_a_loop_that_has_only_paused(database, server, db):
    def connect():  # it could make a pool, which would belong to this loop
        loops.add(asyncio.get_running_loop())
        return psycopg.AsyncConnection.connect(database)

    loops, looks = set(), []
    with asyncio.Runner() as runner:
        with down(server, db):
            runner.run(times_out(hanging(connect)))
            [call] = cancelled_calls._standbys[os.getpid()].calls
            watch = call.watch
            call.watch = lambda *arguments: looks.append(watch(*arguments))
            wait_until(lambda: len(looks) > 1)
        runner.run(asyncio.to_thread(wait_until, lambda: kept(db) == 1))
        assert loops == {runner.get_loop()}


def test_a_block_that_takes_a_pool_is_not_taken_for_that_pool(database, server, db):
    @asynccontextmanager
    async def of_tenant(catalog):
        async with await psycopg.AsyncConnection.connect(database) as connection:
            yield connection

    catalog = AsyncConnectionPool(make_conninfo(database, dbname="postgres"), open=False)
    with down(server, db):
        asyncio.run(times_out(hanging(lambda: of_tenant(catalog))))
    wait_until(lambda: not standbys())
    assert kept(db) == 1


@pytest.mark.parametrize("kind", ASYNC_KINDS)
def test_of_a_silent_server_only_the_first_caller_waits(kind, network, db, monkeypatch):
    async def story():
        async with AsyncExitStack() as stack:
            function = hanging(await opened(kind, network.dsn, stack))
            network.silence()
            stack.callback(network.restore)
            with monkeypatch.context() as first:
                first.setattr(cancelled_calls, "LONGEST_DELAY_SECONDS", 0.2)
                await times_out(function)
                await times_out(function)
            await times_out(function)

    monkeypatch.setattr(outages, "HUNG_SECONDS", 0.1)
    asyncio.run(story())
    wait_until(lambda: not standbys())
    assert kept(db) == 3


def test_it_has_its_own_patience_late_in_an_outage(database, server, db, caplog):
    async def story():
        with down(server, db):
            await times_out(function)
            for outage in outages._process().databases.values():
                outage.away_since -= 2 * FOR_EVER
            await times_out(function)
            refused_at = outage.refused_at
            await asyncio.to_thread(wait_until, lambda: outage.refused_at > refused_at + 1)

    function = hanging(database)
    asyncio.run(story())
    wait_until(lambda: not standbys())
    assert (kept(db), lost(caplog)) == (2, 0)


def test_of_too_many_calls_each_is_either_stored_or_logged(
    database, server, db, caplog, monkeypatch
):
    async def story():
        for _ in range(50):
            await times_out(function)

    monkeypatch.setattr(cancelled_calls, "MOST_WAITING", 20)
    function = hanging(database)
    with down(server, db):
        asyncio.run(story())
        assert (len(standbys()), lost(caplog)) == (1, 30)
    wait_until(lambda: not standbys())
    assert (kept(db), lost(caplog)) == (20, 30)


@pytest.mark.parametrize("server_is", ["refusing", "hanging"])
def test_a_call_that_the_outage_outlasts_is_logged_once(server_is, caplog, monkeypatch):
    async def connect():
        if server_is == "refusing":
            raise ConnectionRefusedError
        await asyncio.Event().wait()

    monkeypatch.setattr(outages, "PATIENCE_SECONDS", 0.3)
    monkeypatch.setattr(cancelled_calls, "LONGEST_DELAY_SECONDS", 0)
    monkeypatch.setattr(cancelled_calls, "CONNECT_SECONDS", 0.3)
    asyncio.run(times_out(hanging(connect)))
    wait_until(lambda: not standbys())
    assert lost(caplog) == 1


def test_without_a_standby_a_call_lasts_as_long_as_its_loop(
    database, server, db, caplog, monkeypatch
):
    async def story():
        with down(server, db):
            await times_out(hanging(database))
            await asyncio.to_thread(wait_until, lambda: not standbys())
        # Not for the row, which is there before the call has heard of its commit.
        await asyncio.to_thread(wait_until, lambda: "cancelled call kept" in caplog.text)
        assert kept(db) == 1

    with monkeypatch.context() as shortage:
        shortage.setattr(cancelled_calls, "LastingExecutor", None)
        asyncio.run(story())
        with down(server, db):
            asyncio.run(times_out(hanging(database)))
            wait_until(lambda: lost(caplog) == 1)
    with down(server, db):
        asyncio.run(times_out(hanging(database)))
    wait_until(lambda: kept(db) == 2 and not standbys())
    assert lost(caplog) == 1


POLLER = """
import asyncio, contextlib, threading
from rdq_runner import Handlers
from rdq_runner.producers import outages

outages.PATIENCE_SECONDS = 1
has_polled = threading.Event()

async def refuse():
    raise ConnectionRefusedError

@Handlers().function("h", queue="q", connection=refuse)
async def hang() -> None:
    await asyncio.Event().wait()

async def poll():
    while True:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(hang(), 0.05)
        has_polled.set()

threading.Thread(target=asyncio.run, args=[poll()], daemon=True).start()
has_polled.wait()
"""


def test_a_daemon_thread_that_goes_on_cancelling_does_not_keep_its_process():
    command = [sys.executable, "-c", POLLER]
    assert subprocess.run(command, capture_output=True, timeout=LONGEST_SECONDS).returncode == 0


PROGRAM = """
import asyncio, logging, os, signal, sys, threading
import asyncpg
from psycopg.conninfo import conninfo_to_dict
from rdq_runner import Handlers
from rdq_runner.producers import outages

def interrupt_once(*_):
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    raise KeyboardInterrupt

logging.basicConfig()
signal.signal(signal.SIGINT, interrupt_once)
outages.PATIENCE_SECONDS = 3600
dsn, given = sys.argv[1], conninfo_to_dict(sys.argv[1])

def by_name():  # asyncio resolves a name in a thread
    return asyncpg.connect(
        host="localhost", port=given["port"], user=given.get("user"), database=given["dbname"],
        password=given.get("password"), ssl=False,
    )

async def main():
    for source in (dsn, by_name):
        @Handlers().function("h", queue="q", connection=source)
        async def hang() -> None:
            await asyncio.Event().wait()

        try:
            await asyncio.wait_for(hang(), 0.01)
        except TimeoutError:
            pass

def tell():
    threading.main_thread().join()
    print("exiting", flush=True)

asyncio.run(main())
if not (child := os.fork()):
    sys.exit()
os.waitpid(child, 0)
threading.Thread(target=tell, daemon=True).start()
"""


@contextmanager
def exiting(dsn):
    """Yield a process with two cancelled calls, once its fork and its main thread have ended."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([sys.executable, "-c", PROGRAM, dsn], **pipes) as process:
        try:
            assert process.stdout.readline() == "exiting\n"
            yield process
        finally:
            process.kill()


def test_a_process_waits_for_its_calls_at_exit_and_its_fork_does_not(network, server, db):
    with ExitStack() as away:
        away.enter_context(down(server, db))
        with exiting(network.dsn) as process:
            away.close()
            _, log = process.communicate(timeout=LONGEST_SECONDS)
    assert (process.returncode, kept(db), log.count("cancelled call")) == (0, 2, 2), log


def test_an_interrupted_exit_logs_the_calls_that_it_leaves(network, server, db):
    with down(server, db), exiting(network.dsn) as process:
        # Python overlooks a signal that comes just before it begins to wait for a thread.
        wait_until(lambda: process.send_signal(signal.SIGINT) or process.poll() is not None)
        _, log = process.communicate(timeout=LONGEST_SECONDS)
    assert log.count("cancelled call not stored") == 2, log
