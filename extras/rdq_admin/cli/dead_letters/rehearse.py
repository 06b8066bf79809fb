"""``rdq-runner dlq run``: runs the handler of one dead letter here, and records nothing.

The task is only read. It is not claimed, so no runner and no other operator notices.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any, Final
from uuid import UUID

import click
import psycopg

from rdq_admin.cli.caller import Caller
from rdq_admin.cli.configuration.options import connection_options, option
from rdq_admin.cli.dead_letters.browse import last_attempts, payload_of, without_history
from rdq_admin.cli.development import screen
from rdq_admin.cli.exits import CommandError, Exit
from rdq_admin.cli.options import task_id_argument
from rdq_admin.cli.run import import_handlers
from rdq_admin.cli.session import CommandSession, Row, connected
from rdq_admin.cli.sources import mention_way_back
from rdq_admin.operations.statements import Statement
from rdq_runner.database import conninfo
from rdq_runner.tasks import hooks
from rdq_runner.tasks.attempts import failure_of
from rdq_runner.tasks.calls import call, call_async
from rdq_runner.tasks.outcomes import leaves, snooze_in
from rdq_runner.tasks.registration import Registration
from rdq_runner.tasks.saved_values import IN_TRANSACTION, MemoryStore, Store
from rdq_runner.tasks.task import Task, set_store
from rdq_runner.text.terminal import visible

# Finds what a commit would refuse. If the handler has ended the transaction with SQL of its own,
# the savepoint fails.
_AS_IF_COMMITTED: Final = "savepoint rehearsed; set constraints all immediate"
_CHECKPOINT: Final = "select checkpoint::text, redacted from rdq.checkpoint(%(task_id)s)"


@click.command("run")
@task_id_argument
@option(
    "--handlers",
    "RDQ_HANDLERS",
    help="Module with your handlers: package.module[:attribute]. Django's tasks need none.",
)
@click.option("--pdb", "debug", is_flag=True, help="Open the debugger where the handler fails.")
@connection_options
def rehearse(task_id: UUID, handlers: str | None, debug: bool, dsn: str) -> None:
    """Run a dead letter here, and record nothing.

    The task stays as it is, and the transaction of a transactional handler is rolled back.
    Everything else that the handler and its hooks do is real: requests, mails, files, and work on
    other connections. The handler runs in this process, without a timeout.

    No memory limit applies. A transactional handler connects with your DSN, and its deferred
    constraints are checked before the rollback. You need the capability inspector and an unredacted
    payload. The handler reads the task's checkpoint, and what it saves is not stored.

    \b
    Example:
      rdq-runner dlq run 01980000-0000-7000-8000-000000000000 \\
        --handlers myapp.handlers --pdb
    """
    if not (handlers or click.get_current_context().ensure_object(Caller).add_handlers):
        raise click.MissingParameter(param_hint="'--handlers'", param_type="option")
    try:
        with connected(dsn, actor=None, show_sql=False, needs="inspector") as session:
            task = _task(without_history(session, task_id), last_attempts(session, task_id))
            set_store(task, _copy_of_checkpoint(session, task))
            mention_way_back(session, task_id)
        status = _rehearse(_handler(handlers, task), task, dsn, debug=debug)
    except KeyboardInterrupt:
        status = Exit.INTERRUPTED
    click.get_current_context().exit(status)


def _task(envelope: Row, attempts: list[Row]) -> Task:
    """Return a dead letter as its handler would get it after a redrive."""
    if envelope["status"] != "DEAD":
        raise CommandError(f"the task is {envelope['status']}, not a dead letter; nothing was run")
    if envelope.get("redacted"):
        raise CommandError(
            f"queue {envelope['queue']!r} hides a part of this payload from your role, so the"
            " handler would work on other data; nothing was run"
        )
    same = ("queue", "handler", "content_type", "headers", "lane", "handler_version")
    return Task(
        id=UUID(envelope["id"]),
        payload=payload_of(envelope),
        attempt_no=max((each["attempt_no"] for each in attempts), default=0) + 1,
        redrive_count=envelope["dead"]["life"] + 1,
        created_at=datetime.fromisoformat(envelope["created_at"]),
        **{name: envelope[name] for name in same},
    )


def _copy_of_checkpoint(session: CommandSession, task: Task) -> Store:
    """Return a store in memory that begins with the task's checkpoint."""
    store = MemoryStore()
    for row in session.rows(Statement(_CHECKPOINT, {"task_id": task.id})):
        if row["redacted"]:
            raise CommandError(
                f"queue {task.queue!r} hides this task's checkpoint from your role, so the handler"
                " would repeat its work; nothing was run"
            )
        store.checkpoint = row["checkpoint"]
        _say("The task has a checkpoint, which stays: a redrive repeats what you run here.")
    return store


def _handler(source: str | None, task: Task) -> Registration:
    handlers = import_handlers(source)
    if task.handler not in handlers:
        raise CommandError(
            f"{source or 'the project'} has no handler {task.handler!r}; nothing was run",
            hint=f"It has: {', '.join(sorted(handlers)) or 'none'}.",
        )
    return handlers.registration(task.handler)


def _rehearse(handler: Registration, task: Task, dsn: str, *, debug: bool) -> Exit:
    undone = ", and its transaction is rolled back" if handler.transactional else ""
    _say(f"Running {task.queue}/{task.handler} here. Nothing is recorded{undone}.")
    _say("Everything else that the handler does is real, such as requests and mails.", "yellow")
    if handler.transactional:
        set_store(task, IN_TRANSACTION)
    try:
        if handler.is_async:
            asyncio.run(_run_async(handler, task, dsn))
        else:
            _run(handler, task, dsn)
    except KeyboardInterrupt, CommandError:
        raise
    except BaseException as error:
        if snoozed := snooze_in(error):
            why = f" ({snoozed.reason})" if snoozed.reason else ""
            _say(f"The handler snoozed for {snoozed.delay:g} s{why}, so its work is not done.")
            _say("The task is still a dead letter. After a redrive, it would wait and run again.")
            return Exit.DONE
        failure = failure_of(error, handler.for_errors(task))
        screen.stack(failure.stack or failure.message, err=True)
        judge = "the HTTP status" if failure.is_answer else "the rules of the queue"
        kind = failure.error_class or f"{judge} would decide its class"
        _say(f"The handler failed: {kind}.", "red")
        if debug:
            import pdb

            pdb.post_mortem(leaves(error)[0].__traceback__)
        return Exit.DIED_AGAIN
    _say("The handler succeeded. The task is still a dead letter; to run it for good:", "green")
    _say(f"  rdq-runner dlq redrive {task.id}")
    return Exit.DONE


def _run(handler: Registration, task: Task, dsn: str) -> None:
    if not handler.transactional:
        with hooks.enter(handler.hooks, task):
            return call(handler.function, task)
    with (
        conninfo.connect(dsn) as connection,
        hooks.enter(handler.hooks, task),
        connection.transaction(force_rollback=True),
    ):
        call(handler.function, task, connection)
        with _still_open():
            connection.execute(_AS_IF_COMMITTED)
    return None


async def _run_async(handler: Registration, task: Task, dsn: str) -> None:
    if not handler.transactional:
        async with await hooks.enter_async(handler.hooks, task):
            return await call_async(handler.function, task)
    connection: psycopg.AsyncConnection[Any] = await psycopg.AsyncConnection.connect(
        **conninfo.parameters(dsn), autocommit=True, prepare_threshold=None
    )
    await connection.set_isolation_level(conninfo.ISOLATION)
    async with (
        connection,
        await hooks.enter_async(handler.hooks, task),
        connection.transaction(force_rollback=True),
    ):
        await call_async(handler.function, task, connection)
        with _still_open():
            await connection.execute(_AS_IF_COMMITTED)
    return None


@contextmanager
def _still_open() -> Iterator[None]:
    try:
        yield
    except psycopg.errors.NoActiveSqlTransaction:
        message = "the handler has ended the transaction itself, so its work may be committed"
        raise CommandError(message) from None


def _say(text: str, colour: str | None = None) -> None:
    click.secho(visible(text), fg=colour, err=True)
