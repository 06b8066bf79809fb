"""A runner that may open enough connections for its work never waits for its own idle ones."""

import asyncio
import threading
from collections.abc import Callable
from contextlib import closing
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import make_conninfo
from psycopg.sql import SQL, Identifier

from rdq_runner import Handlers, Runner, Task
from rdq_runner.database.sessions import Database
from rdq_runner.database.watchdog import Connection
from tests.runner.database.test_full_server import Login, login
from tests.runner.execution import resuming
from tests.support.poolers import StartPooler
from tests.support.queues import Queue
from tests.support.runners import Start
from tests.support.waiting import LONGEST_SECONDS, wait_until

__all__ = ["login"]

OWN_SESSIONS = 5


def of_each_kind(concurrency: int = 1) -> Handlers:
    """Return handlers. Transactions wait for each other, so that each slot has a connection."""
    handlers, together = Handlers(), threading.Barrier(concurrency)

    @handlers.handler("transaction", transactional=True)
    def transaction(task: Task, connection: Any) -> None:
        together.wait(LONGEST_SECONDS)

    @handlers.handler("async-transaction", transactional=True)
    async def async_transaction(task: Task, connection: Any) -> None:
        await asyncio.to_thread(together.wait, LONGEST_SECONDS)

    @handlers.handler("checkpoint-that-blocks-the-loop")
    async def blocking(task: Task) -> None:
        task.save_checkpoint(1)

    handlers.handler("checkpoint")(resuming.save)
    handlers.handler("checkpoint-of-a-child", isolation="process")(resuming.save)
    return handlers


def connected(runner: Runner) -> Runner:
    wait_until(lambda: len(runner._database.backends) == OWN_SESSIONS)
    return runner


def each_kind_follows_each_other(queue: Queue, concurrency: int = 1) -> None:
    for kind in (
        *("transaction", "checkpoint", "transaction", "async-transaction"),
        *("checkpoint-that-blocks-the-loop", "async-transaction"),
        *("transaction", "checkpoint-of-a-child"),
    ):
        queue.wait_for("SUCCEEDED", *[queue.submit(kind) for _ in range(concurrency)])


@pytest.mark.parametrize("concurrency", [1, 4])
def test_a_connection_for_each_slot_is_enough_for_all_kinds_of_handlers(
    queue: Queue, login: Login, start: Start, concurrency: int
) -> None:
    login.admit(OWN_SESSIONS + concurrency)
    connected(start(dsn=login.dsn, handlers=of_each_kind(concurrency), concurrency=concurrency))
    each_kind_follows_each_other(queue, concurrency)


def test_it_is_enough_at_the_limit_of_a_pooler_for_clients(
    queue: Queue, start: Start, start_pooler: StartPooler
) -> None:
    pooler = start_pooler("session", 20)
    runner = connected(start(dsn=pooler.dsn, handlers=of_each_kind(), concurrency=1))
    wait_until(lambda: runner._database.sessions_last)  # the listener's probe has ended
    pooler.set("max_client_conn", str(OWN_SESSIONS + 1))
    each_kind_follows_each_other(queue)


def test_it_is_enough_behind_a_pooler_that_lets_new_sessions_wait(
    queue: Queue, start: Start, start_pooler: StartPooler
) -> None:
    pooler = start_pooler("session", OWN_SESSIONS + 1)
    connected(start(dsn=pooler.dsn, handlers=of_each_kind(), concurrency=1))
    for kind in ("checkpoint", "async-transaction", "transaction"):
        queue.wait_for("SUCCEEDED", queue.submit(kind))


@pytest.mark.parametrize("purpose", ["claims", "reports", "listener"])
def test_idle_connections_give_way_to_a_session_of_the_runner(
    queue: Queue, login: Login, start: Start, purpose: str
) -> None:
    runner = connected(start(dsn=login.dsn, handlers=of_each_kind(2), concurrency=2))
    queue.wait_for("SUCCEEDED", *[queue.submit("async-transaction") for _ in range(2)])
    queue.wait_for("SUCCEEDED", queue.submit("checkpoint"))

    def backends() -> set[int]:
        return {pid for pid, name in runner._database.backends.copy().items() if name == purpose}

    [lost] = backends()
    login.admit(len(login.backends()) - 1)
    login.end(lost)
    queue.wait_for("SUCCEEDED", queue.submit("checkpoint"))
    wait_until(lambda: backends() - {lost})


@pytest.mark.parametrize(
    "spoil",
    [
        lambda dsn, folder: make_conninfo(dsn, user="rdq_nobody"),
        lambda dsn, folder: make_conninfo(dsn, host=folder, hostaddr=""),
    ],
    ids=["wrong login", "no server"],
)
def test_idle_connections_stay_if_their_place_would_help_nobody(
    database: str, tmp_path: Any, spoil: Callable[[str, str], str]
) -> None:
    leads_to = [database]
    with closing(Database(lambda: leads_to[0], "test")) as client:
        pool = client.pools.new(Connection.close)
        pool.put(idle := client.connect())
        leads_to[0] = spoil(database, str(tmp_path))
        with pytest.raises(psycopg.OperationalError):
            client.connect()
        assert not idle.closed
        pool.stop()


def test_idle_connections_stay_if_the_database_admits_nobody(database: str) -> None:
    other = make_conninfo(database, dbname="postgres")
    with closing(Database(database, "test")) as client, psycopg.connect(other) as admin:
        admin.autocommit = True
        pool = client.pools.new(Connection.close)
        pool.put(idle := client.connect())
        allow = SQL("alter database {} allow_connections {}")
        name = Identifier(idle.info.dbname)
        admin.execute(allow.format(name, False))
        try:
            with pytest.raises(psycopg.OperationalError):
                client.connect()
        finally:
            admin.execute(allow.format(name, True))
        assert not idle.closed
        pool.stop()
