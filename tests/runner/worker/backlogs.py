"""A backlog that makes a runner's process claim ahead, and what became of its tasks."""

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from uuid import UUID

import pytest
from psycopg.conninfo import make_conninfo

from tests.runner import journals
from tests.support.queues import Queue
from tests.support.runners import RunnerProcess
from tests.support.waiting import wait_until

SLOTS = 4
PATIENT = {"quick_seconds": 600, "quick_window_seconds": 600, "longest_wait_seconds": 600}
"""However slow the machine is, each attempt is quick and counts, and no task waits too long."""
MEBIBYTE = 1024 * 1024


class Backlog:
    """The tasks of the queue ``q``, in the order in which they are added."""

    def __init__(self, dsn: str, queue: Queue, folder: Path, stack: ExitStack) -> None:
        self.dsn = dsn
        self.queue = queue
        self._folder = folder
        self._stack = stack
        self._journal = folder / "journal"
        self._journal.touch()

    def rows(self, query: str, *parameters: object) -> list[tuple]:
        return self.queue.db.execute(query, parameters).fetchall()

    def value(self, query: str, *parameters: object):
        [(value,)] = self.rows(query, *parameters)
        return value

    def ids(self, query: str, *parameters: object) -> set[UUID]:
        return {task_id for (task_id,) in self.rows(query, *parameters)}

    def add(
        self,
        count: int,
        handler: str | list[str] = "thread",
        options: str = "headers => null",
        size: int = 0,
        **order: object,
    ) -> set[UUID]:
        """Submit tasks.

        :param handler: one for all, or one for each.
        :param options: arguments of ``rdq.submit``.
        :param size: of each payload, which is filled up with blanks.
        """
        payload = json.dumps({"journal": str(self._journal), "seconds": 1e-6, **order}).ljust(size)
        names = [handler] * count if isinstance(handler, str) else handler
        submit = f"select rdq.submit('q', h, %s::text, {options}) from unnest(%s::text[]) h"
        return self.ids(submit, payload, names)

    def add_gates(self, count: int = SLOTS, handler: str = "gate", name: str = "gate") -> set[UUID]:
        """Submit tasks that keep their slots until `open` is called with the name."""
        (file := self._folder / name).touch()
        return self.add(count, handler, gate=str(file))

    def open(self, name: str = "gate") -> None:
        (self._folder / name).unlink()

    def run(
        self,
        *options: str,
        slots: int = SLOTS,
        dsn: str = "",
        role: str = "none",
        tuning: dict = PATIENT,
        queue: str = "q",
    ) -> RunnerProcess:
        """Start a runner's process, whose calls the server counts."""
        dsn = make_conninfo(dsn or self.dsn, options=f"-c track_functions=pl -c role={role}")
        if "--handlers" not in options:
            options += ("--handlers", "tests.runner.worker.quick:handlers")
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("RDQ_TEST_TUNING", json.dumps(tuning))
            runner = RunnerProcess(
                dsn, self._folder, "--concurrency", str(slots), *options, queue=queue
            )
        return self._stack.enter_context(runner)

    def drain(self, *options: str, **arguments) -> dict[str, int]:
        """Let a runner work until it is idle; return how often it has called each function."""
        calls = "select funcname::text, sum(calls)::int from pg_stat_user_functions group by 1"
        before = dict(self.rows(calls))
        runner = self.run("--until-idle", *options, **arguments)
        assert runner.ended(120) == 0, runner.output[-2000:]
        # A session hands in its counts before it leaves.
        sessions = """select from pg_stat_activity
            where datname = current_database() and application_name ~ '^rdq-runner'"""
        wait_until(lambda: not self.rows(sessions))
        after = {"claim_ahead": 0, **dict(self.rows(calls))}
        return {name: count - before.get(name, 0) for name, count in after.items()}

    def executions(self) -> dict[UUID, list[journals.Execution]]:
        return journals.read(self._journal)

    def begun(self) -> set[UUID]:
        return {*self.executions()}

    def leased(self) -> set[UUID]:
        return self.ids("select task_id from rdq.lease")

    def having(self, status: str) -> set[UUID]:
        return self.ids("select task_id from rdq.tasks where status = %s", status)

    def ended_as(self, outcome: str) -> set[UUID]:
        """Return the tasks that have an attempt with this outcome."""
        return self.ids("select task_id from rdq.attempt where outcome = %s", outcome)

    def largest_claim(self) -> int:
        """Return the most tasks that one call has claimed, of those whose attempt has ended."""
        return self.value(
            "select count(*) from rdq.attempt group by runner, started_at order by 1 desc limit 1"
        )

    def wait_until_waiting(self, gates: set[UUID], least: int = 1) -> set[UUID]:
        """Wait until the gates have all slots, and tasks wait behind them; return these."""

        def waiting() -> set[UUID] | None:
            begun, leased = self.begun(), self.leased()
            is_still = gates <= begun and leased & begun == gates
            return leased - gates if is_still and len(leased - gates) >= least else None

        return wait_until(waiting)

    def wait_until_empty(self) -> None:
        wait_until(lambda: not self.ids("select task_id from rdq.tasks where status ~ 'PEND|IN_'"))

    def take_back(self) -> None:
        """Let the leases of a dead runner end, and the deadlines of their tasks with them."""
        db = self.queue.db
        # Its last statement may still be running.
        sessions = """select from pg_stat_activity
            where datname = current_database() and application_name ~ '^rdq-runner'"""
        wait_until(lambda: not db.execute(sessions).rowcount)
        db.execute(
            "update rdq.lease set expires_at = now(), give_up_at = give_up_at - interval '1 h'"
        )
        db.execute("select rdq.reclaim(10000)")

    def stall(self, *options: str, **arguments) -> tuple[RunnerProcess, set[UUID], set[UUID]]:
        """Return a runner, the gates that have its slots, and all later tasks, which wait."""
        self.add(100)
        gates, rest = self.add_gates(), self.add(20)
        runner = self.run(*options, **arguments)
        assert self.wait_until_waiting(gates, len(rest)) == rest
        return runner, gates, rest


@pytest.fixture
def backlog(database: str, queue: Queue, tmp_path: Path) -> Iterator[Backlog]:
    with ExitStack() as stack:
        yield Backlog(database, queue, tmp_path, stack)
