"""Random processes are killed, and no task is lost or executed twice at the same time."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from itertools import pairwise
from pathlib import Path
from random import choice
from typing import Any
from uuid import UUID, uuid4

import psycopg
import pytest
from psycopg.types.json import Jsonb

from tests.runner.journals import KINDS, Execution, read
from tests.support.queues import Queue
from tests.support.runners import RunnerProcess
from tests.support.waiting import wait_until
from tools.postgres import Server

TASKS_A_CRASH = 50
PATIENCE = 180
OPTIONS = ("--handlers", "tests.runner.journals", "--poll-interval", "0.5")


class Site:
    """A server, two runners and a producer, which are restarted after each crash."""

    def __init__(self, server: Server, folder: Path) -> None:
        self.server = server
        self.journal = folder / "journal"
        self.tasks: dict[UUID, bool] = {}
        self.orphans: list[UUID] = []
        self._folder = folder
        self.runners = [self._run(), self._run()]

    def ask(self, *statements: tuple[str, list[Any]]) -> list[Any]:
        """Execute idempotent statements, and repeat them until the server is available."""

        answers: list[Any] = []

        def are_answered() -> bool:
            answers.clear()
            try:
                with psycopg.connect(self.server.dsn(), autocommit=True) as db:
                    for statement in statements:
                        answers.extend(db.execute(*statement).fetchall())
            except psycopg.OperationalError:
                return False
            return True

        wait_until(are_answered, PATIENCE)
        return answers

    def submit(self, count: int) -> None:
        """Submit tasks of all kinds, some of which fail."""
        tasks = {uuid4(): number % 10 == 0 for number in range(count)}
        self.tasks |= tasks
        self.ask(
            *(
                (
                    "select rdq.submit('q', %s, %s, task_id => %s)",
                    [choice(KINDS), Jsonb({"journal": str(self.journal), "fails": fails}), task_id],
                )
                for task_id, fails in tasks.items()
            )
        )

    def held(self) -> int:
        """Return how many tasks are in flight."""
        [(count,)] = self.ask(("select count(*) from rdq.lease", []))
        return int(count)

    def is_busy(self) -> bool:
        """Whether several tasks are in flight. If the runners have caught up, they get more."""
        if not self.ask(("select from rdq.due limit 1", [])):
            self.submit(TASKS_A_CRASH // 5)
        return self.held() > 4

    def backends(self, condition: str) -> list[int]:
        """Return the ids of the server processes that belong to the runners' sessions."""
        rows = self.ask(
            (
                "select pid from pg_stat_activity where application_name ~ '^rdq-runner'"
                f" and {condition}",
                [],
            )
        )
        return [pid for (pid,) in rows]

    def children(self) -> list[int]:
        """Return the ids of the runners' child processes."""
        found: list[int] = []
        for runner in self.runners:
            with suppress(FileNotFoundError, ProcessLookupError):  # a thread has just ended
                for children in Path(f"/proc/{runner.process.pid}/task").glob("*/children"):
                    found += map(int, children.read_text().split())
        return found

    def stick_a_runner(self) -> RunnerProcess:
        """Submit a task whose first execution never ends, and return the runner that has it."""
        self.orphans.append(task_id := uuid4())
        self.tasks[task_id] = False
        (file := self._folder / str(task_id)).touch()
        payload = Jsonb({"journal": str(self.journal), "file": str(file)})
        self.ask(("select rdq.submit('q', 'stuck', %s, task_id => %s)", [payload, task_id]))
        pid = int(wait_until(file.read_text, PATIENCE))
        return next(runner for runner in self.runners if runner.process.pid == pid)

    def replace(self, runner: RunnerProcess) -> None:
        """Kill a runner and start another one, as a service manager does."""
        runner.kill()
        self.runners[self.runners.index(runner)] = self._run()

    def stop(self) -> None:
        """End the runners."""
        for runner in self.runners:
            runner.kill()

    def _run(self) -> RunnerProcess:
        return RunnerProcess(self.server.dsn(), self._folder, *OPTIONS)


def kill_one(find: Callable[[], list[int]]) -> None:
    """Kill one of some processes, which may end by themselves at any moment."""

    def has_killed() -> bool:
        with suppress(ProcessLookupError):
            os.kill(choice(wait_until(find, PATIENCE)), signal.SIGKILL)
            return True
        return False

    wait_until(has_killed, PATIENCE)


def kill_a_runner(site: Site) -> None:
    runner = site.stick_a_runner()
    wait_until(site.is_busy, PATIENCE)
    site.replace(runner)


def kill_a_child(site: Site) -> None:
    kill_one(site.children)


def end_the_listeners(site: Site) -> None:
    for pid in site.backends("query = 'listen rdq_due'"):
        site.ask(("select pg_terminate_backend(%s)", [pid]))


def kill_a_backend(site: Site) -> None:
    # The server then ends all other sessions and recovers.
    kill_one(lambda: site.backends("true"))


def kill_the_server(site: Site) -> None:
    site.server.kill()
    site.server.start()


CRASHES: list[Callable[[Site], None]] = [
    kill_a_runner,
    kill_a_child,
    end_the_listeners,
    kill_a_backend,
    kill_the_server,
]


@pytest.fixture
def site(own_server: Server, tmp_path: Path) -> Iterator[Site]:
    with psycopg.connect(own_server.dsn(), autocommit=True) as db:
        queue = Queue(db)
        queue.alter(lease="2 seconds", max_attempts=100, ambiguous_attempts=100, vanish_limit=100)
        db.execute("create table public.trace (task_id uuid)")
    site = Site(own_server, tmp_path)
    with ExitStack() as stack:
        stack.callback(site.stop)
        yield site


@pytest.mark.slow
def test_tasks_survive_every_crash(site: Site) -> None:
    for crash in CRASHES * 2:
        site.submit(TASKS_A_CRASH)
        wait_until(site.is_busy, PATIENCE)
        crash(site)
    site.submit(TASKS_A_CRASH)
    with psycopg.connect(site.server.dsn(), autocommit=True) as db:
        # One statement, because a task may move from one table to the other between two.
        live = "(select from rdq.due union all select from rdq.lease) live"
        wait_until(lambda: count(db, live) == 0, PATIENCE)
        check(site, Queue(db))
    assert all(runner.process.poll() is None for runner in site.runners)


def count(db: psycopg.Connection[Any], table: str) -> int:
    """Return how many rows a table has."""
    [(rows,)] = db.execute(f"select count(*) from {table}").fetchall()
    return int(rows)


def check(site: Site, queue: Queue) -> None:
    """Compare the journal of the handlers with the history in the database."""
    assert count(queue.db, "rdq.task") == len(site.tasks) >= TASKS_A_CRASH * (2 * len(CRASHES) + 1)
    executions = read(site.journal)
    for task_id, fails in site.tasks.items():
        history = queue.history(task_id)
        *earlier, last = queue.outcomes(task_id)
        assert queue.status(task_id) == ("DEAD" if fails else "SUCCEEDED")
        assert last == ("FAILED" if fails else "SUCCEEDED")
        # RELEASED means here that a child was killed before the handler started.
        assert set(earlier) <= {"FAILED", "LEASE_EXPIRED", "RELEASED"}
        for one, next_one in pairwise(history):
            assert one.finished_at <= next_one.started_at
        check_that_none_was_run_by_two(executions[task_id], history)
    assert len(site.orphans) == 2
    for task_id in site.orphans:
        killed = queue.history(task_id)[executions[task_id][0].attempt_no - 1]
        assert (killed.outcome, killed.error_type) == ("LEASE_EXPIRED", None)
    # The effects of a transactional handler happen once, however often it was attempted.
    traces = queue.db.execute(
        """
        select coalesce(t.count, 0)
        from rdq.tasks k
        left join (select task_id, count(*) from trace group by task_id) t using (task_id)
        where k.handler = 'transactional' and k.status = 'SUCCEEDED'
        """
    ).fetchall()
    assert set(traces) == {(1,)}


def check_that_none_was_run_by_two(executions: list[Execution], history: list[Any]) -> None:
    """Check that each execution ended before the next one started, unless it was killed."""
    for one, next_one in pairwise(executions):
        assert one.attempt_no < next_one.attempt_no
        if one.ended is None or one.ended > next_one.began:
            attempt = history[one.attempt_no - 1]
            assert "LEASE_EXPIRED" in attempt.outcome or "ChildDied" in attempt.error_type
