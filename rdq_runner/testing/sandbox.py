"""Works on tasks as a runner does, but one at a time, and only when the test says so."""

import math
import re
from contextlib import ExitStack
from dataclasses import replace
from datetime import timedelta
from pathlib import Path
from typing import Any, Final, Self, Unpack
from uuid import UUID, uuid4

from psycopg import sql
from psycopg.rows import class_row
from psycopg.types.json import Jsonb

from rdq_runner.database import conninfo
from rdq_runner.database.functions import Functions
from rdq_runner.database.outage_grace import Spare
from rdq_runner.database.queue_policies import Policies
from rdq_runner.database.rows import ReportResult
from rdq_runner.database.sessions import Database
from rdq_runner.database.version import check_schema
from rdq_runner.execution.functions import FunctionExecutor
from rdq_runner.handlers import Handlers, after_hooks, apply_integrations
from rdq_runner.producers.submit import Name, Payload, TaskOptions, encoded, submit
from rdq_runner.producers.withdraw import Withdrawal, withdraw
from rdq_runner.tasks.deploys import fail_if_edited
from rdq_runner.tasks.leases import Lease, Leases, ids_and_tokens
from rdq_runner.tasks.outcomes import Failure, Release, Snoozed, Success
from rdq_runner.tasks.releases import report_releases
from rdq_runner.tasks.reports import call_hooks
from rdq_runner.tasks.results import save_result, unsaved_result
from rdq_runner.tasks.snoozes import report_snoozes
from rdq_runner.tasks.task import Task
from rdq_runner.testing import statements
from rdq_runner.testing.statements import Attempt
from rdq_runner.worker.declarations import Declarations

_RUNNER: Final = "sandbox"
# Nobody renews a lease here, and a handler may stand at a breakpoint for a long time.
_LEASE: Final = timedelta(days=1)
_SPARE_NOTHING: Final = Spare(None, math.inf, math.inf)


def make_task(payload: Payload, **fields: Any) -> Task:
    """Make a task to call a handler with. This needs no database.

    It keeps its checkpoint in memory, so a second call with the same task resumes.

    :param payload: bytes, text, or any value that `json.dumps` accepts, as for `submit`.
    :param fields: other fields of `Task`, such as ``attempt_no=3``.
    :raises TypeError: a field does not exist, or JSON cannot represent the payload.
    """
    content, content_type = encoded(payload)
    task = Task(id=uuid4(), queue="q", handler="h", payload=content, content_type=content_type)
    return replace(task, **fields)


class Sandbox:
    """rdq in the database of a test. Use it in a ``with`` block, or through the fixture ``rdq``.

    It has its own connection, so it sees only what the application has committed. Every method
    raises `psycopg.Error` if the database refuses, for example because a queue does not exist.

    The fixture starts an embedded server with the first test that needs it, once for each
    pytest-xdist worker, unless ``RDQ_TEST_DSN`` names a server. To use a database that you have,
    override the fixture ``rdq_dsn`` to return its DSN; then commit what you submit, and clean up
    yourself. Without pytest, use ``with temporary_database() as dsn, Sandbox(dsn) as rdq``.

    :param dsn: a connection string or URI, for the role that has installed rdq.
    :raises ValueError: the name of the database lacks the word "test", as in ``test_shop`` or
        ``shop_test``. This keeps a mistaken DSN from running real tasks or changing their times.
    :raises SchemaError: rdq is not installed in the database.
    """

    def __init__(self, dsn: str) -> None:
        self.dsn = dsn
        """Where the application under test finds the database."""
        with ExitStack() as stack:
            self.connection = stack.enter_context(conninfo.connect(dsn))
            """A psycopg connection in autocommit, for your own statements too."""
            [(name,)] = self.connection.execute(statements.DATABASE_NAME)
            _check_name(name)
            self._rdq = Functions(self.connection)
            check_schema(self._rdq)
            self._database = Database(dsn, _RUNNER)
            stack.callback(self._database.close)
            self._stack = stack.pop_all()
        self._leases = Leases()
        self._policies = Policies()
        self._executors: dict[int, FunctionExecutor] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def create_queue(self, queue: str, **settings: object) -> None:
        """Create a queue or change its settings, such as ``backoff_base="10 seconds"``."""
        self.connection.execute(statements.CREATE_QUEUE, [queue, Jsonb(settings)])

    def apply(self, path: str | Path = "rdq.toml") -> None:
        """Apply the queues, lanes and endpoints of a file, as ``rdq-runner apply`` does.

        Its ``dsn`` and ``access`` are left out, because they name production's database and roles.

        :raises ValueError: the file cannot be read, or has a wrong key or value.
        """
        from rdq_admin.cli.configuration import changes, config_file

        try:
            changes.apply(self.connection, replace(config_file.load(Path(path)), access={}))
        except config_file.ConfigurationError as error:
            raise ValueError(str(error)) from None

    def submit(
        self, queue: str, handler: str, payload: Payload, **options: Unpack[TaskOptions]
    ) -> UUID:
        """Submit a task as `rdq_runner.submit` does, commit it, and return its id."""
        return submit(self.connection, queue, handler, payload, **options)

    def withdraw(self, queue: str, dedupe_key: Name) -> Withdrawal:
        """Take tasks back as `rdq_runner.withdraw` does, and commit that."""
        return withdraw(self.connection, queue, dedupe_key)

    def submitted(self, *queues: str) -> list[Task]:
        """Return the tasks of these queues, or of all, oldest first and whatever their status."""
        names = list(self._rdq.policies(list(queues) or None))  # refuses an unknown queue
        cursor = self.connection.cursor(row_factory=class_row(Task), binary=True)
        return cursor.execute(statements.SUBMITTED, [names]).fetchall()

    def status(self, task_id: UUID) -> str:
        """Return the status of a task: PENDING, IN_FLIGHT, SUCCEEDED or DEAD."""
        [(status,)] = self.connection.execute(statements.STATUS, [task_id])
        return str(status)

    def checkpoint(self, task_id: UUID) -> Any:
        """Return the checkpoint of a task, or None if it has none."""
        [(checkpoint,)] = self.connection.execute(statements.CHECKPOINT, [task_id])
        return checkpoint

    def run_one(self, handlers: Handlers, *queues: str) -> Attempt:
        """Run one attempt at the next due task of these queues, or of all.

        If the handler raises an exception, you find it in the result. Like a runner, this first
        declares the policies of the handlers.

        :raises AssertionError: no task can start, or its handler is not one of `handlers`.
        """
        if attempt := self._attempt(handlers, queues):
            return attempt
        raise AssertionError(
            "no task can start now: submit and commit one, or advance() the time to its retry"
        )

    def drain(self, handlers: Handlers, *queues: str, limit: int = 1000) -> list[Attempt]:
        """Run attempts until no task can start, and return them. This never waits for a retry.

        Tasks that the handlers submit are run too. A task that has snoozed waits like a retry, so
        `advance` the time.

        :raises AssertionError: there were more than `limit` attempts, or the handler of a task is
            not one of `handlers`.
        """
        attempts = []
        while attempt := self._attempt(handlers, queues):
            attempts.append(attempt)
            if len(attempts) > limit:
                habit = "snoozes" if attempt.error_type == "SNOOZED" else "submits tasks"
                raise AssertionError(
                    f"there were more than {limit} attempts, the last of {attempt.handler!r}: if"
                    f" no handler {habit} endlessly, give a higher limit"
                )
        return attempts

    def advance(self, span: float | timedelta) -> None:
        """Let time pass for rdq: retries become due, and deadlines, pauses and retention end.

        It moves the times that rdq has stored into the past. No clock changes, and no handler runs.

        :param span: in seconds or as a timedelta.
        :raises ValueError: the span is negative or not finite.
        """
        seconds = span.total_seconds() if isinstance(span, timedelta) else span
        if not 0 <= seconds < math.inf:
            raise ValueError(f"time cannot advance by {seconds} s: give a finite span of 0 or more")
        self.connection.execute(sql.SQL(statements.ADVANCE).format(seconds=seconds))
        self._rdq.upkeep(_SPARE_NOTHING)

    def _attempt(self, handlers: Handlers, queues: tuple[str, ...]) -> Attempt | None:
        executor = self._executor(handlers)
        lease = self._claim(handlers, list(queues) or None)
        if lease is None:
            return None
        executor.run([lease])
        self._leases.wait_for(lambda: lease.outcome is not None, _LEASE.total_seconds())
        result = self._report(lease)
        cursor = self.connection.cursor(row_factory=class_row(Attempt))
        [attempt] = cursor.execute(statements.ATTEMPT, [lease.task.id, lease.task.attempt_no])
        if not isinstance(lease.outcome, Release | Snoozed) or (result and result.dead_reason):
            call_hooks(after_hooks(handlers), lease, result)
        return attempt

    def _executor(self, handlers: Handlers) -> FunctionExecutor:
        # It is kept, so that async handlers stay on one event loop, as they do in a runner.
        if id(handlers) not in self._executors:
            apply_integrations(handlers)
            self._executors[id(handlers)] = executor = FunctionExecutor(
                handlers,
                self._policies,
                self._database,
                concurrency=1,
                finish=self._leases.finish,
                give_up=lambda _: None,
            )
            executor.start()
            self._stack.callback(executor.stop)
        return self._executors[id(handlers)]

    def _claim(self, handlers: Handlers, queues: list[str] | None) -> Lease | None:
        # Each time, because a test may add handlers or create queues between two attempts.
        Declarations(handlers).declare(self._rdq, queues)
        self._rdq.upkeep(_SPARE_NOTHING)
        self._policies.refresh(self._rdq.policies(queues))
        with self.connection.transaction():  # a task without a handler stays as it was
            claims = self._rdq.claim(queues, _RUNNER, 1, _LEASE, None, math.inf, _SPARE_NOTHING)
            if claims and claims[0].handler not in handlers:
                raise AssertionError(
                    f"a task in queue {claims[0].queue!r} needs the handler {claims[0].handler!r},"
                    f" which is not one of {sorted(handlers)}: register it, or name other queues"
                )
        return self._leases.take(claims, asked_at=0.0)[0] if claims else None

    def _report(self, lease: Lease) -> ReportResult | None:
        """Report an outcome, unless the handler's own transaction has completed the task."""
        ids, tokens = ids_and_tokens([lease])
        results = []
        fail_if_edited(self._rdq, lease)
        if returned := unsaved_result(lease):
            save_result(self._rdq, lease, returned)
        match lease.outcome:
            case Success():
                results = self._rdq.report(ids, tokens, [None])
            case Failure() as failure:
                results = self._rdq.report(ids, tokens, [failure.document()])
            case Snoozed():
                results = report_snoozes(self._rdq, [lease])
            case Release() as release:
                results = report_releases(self._rdq, release, [lease], has_begun=lease.has_begun)
        self._leases.settle([lease])
        return results[0] if results else None


def _check_name(name: str) -> None:
    if "test" not in re.split("[^a-z]", name.lower()):
        raise ValueError(
            f"the database {name!r} may not be meant for tests, and a Sandbox runs its tasks and"
            f" changes their times: use one with the word 'test' in its name, such as 'test_{name}'"
        )
