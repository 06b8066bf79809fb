"""Two ways to write a row exactly once for each task: rdq.work, and a transactional handler."""

import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Final

from bench.case import READY_SECONDS
from bench.contender import Connection
from bench.contenders.rdq import QUEUE, Rdq
from bench.processes import running
from bench.stage import Stage, wait_for
from rdq_runner import Handlers, Task

LEDGER: Final = """
    create table ledger (id integer primary key, note text);
    create schema jobs;
    create function jobs.book(id integer, note text) returns void language plpgsql as $$
    begin
      insert into ledger values (id, note);
    end $$
    """

handlers = Handlers()


@handlers.handler("book", transactional=True)
def book(task: Task, connection: Connection) -> None:
    """Do what ``jobs.book`` does."""
    connection.execute("insert into ledger values (%(id)s, %(note)s)", task.json())


class Bookkeeper:
    """What both have in common. It fulfils no other workload's protocol."""

    name: str

    def version(self) -> str:
        return Rdq().version()

    def missing(self) -> str | None:
        return None

    def prepare(self, dsn: str) -> None:
        Rdq().prepare(dsn)
        with Connection.connect(dsn) as connection:
            connection.execute(LEDGER)

    def workers(self, stage: Stage, at_once: int) -> AbstractContextManager[Callable[[], None]]:
        """Start workers; give a function that returns when they have done all tasks."""
        raise NotImplementedError


class InSql(Bookkeeper):
    """A session with a call of ``rdq.work`` for each task at once."""

    name = "rdq-work"

    @contextmanager
    def workers(self, stage: Stage, at_once: int) -> Iterator[Callable[[], None]]:
        def work(session: Connection) -> None:
            session.execute("call rdq.work(array[%s], 'jobs')", [QUEUE])

        def drain() -> None:
            list(threads.map(work, sessions))

        with ExitStack() as stack, ThreadPoolExecutor(at_once) as threads:
            sessions = [stack.enter_context(stage.session()) for _ in range(at_once)]
            yield drain


class InPython(Bookkeeper):
    """One runner, with a thread and its session for each task at once."""

    name = "transactional handler"

    @contextmanager
    def workers(self, stage: Stage, at_once: int) -> Iterator[Callable[[], None]]:
        command = [sys.executable, "-m", "rdq_runner", "run", "--dsn", stage.dsn, "--queue", QUEUE]
        command += ["--handlers", __name__, "--concurrency", str(at_once), "--log-level", "warning"]
        with running(command, stage.log("rdq-runner")):
            wait_for(stage, Rdq().ready(1), READY_SECONDS)
            yield lambda: wait_for(stage, Rdq.drained)
