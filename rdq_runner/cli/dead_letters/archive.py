"""``rdq-runner dlq`` archive, archived and restore: puts dead letters aside, and back."""

from functools import partial
from typing import Any, Final
from uuid import UUID

import click

from rdq_runner.cli.batches import in_batches
from rdq_runner.cli.command import command
from rdq_runner.cli.dead_letters.filters import archive_options, selection_options
from rdq_runner.cli.dead_letters.previews import (
    Preview,
    change_as_previewed,
    next_batch,
    show_contents,
)
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.many import change_many, ids_option, refuse_other_options
from rdq_runner.cli.options import (
    Confirmation,
    after_option,
    confirmation_options,
    limit_option,
    optional_task_id,
)
from rdq_runner.cli.output.results import Output, counted
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.operations.statements import Arguments, bulk, filtered

_GROUP_COLUMNS: Final = (
    *("fingerprint", "count", "handler", "last_archived_at", "last_dead_at", "queues"),
    *("error_type", "sample_message"),
)
_LIST_COLUMNS: Final = (
    *("task_id", "archived_at", "handler", "lane", "queue", "dead_at"),
    *("dead_reason", "error_type", "message"),
)


_all = click.option("--all", "everything", is_flag=True, help="All that your role may change.")
_confirmation = confirmation_options("Show what matches, and change nothing.")


@command(None, "archive", changes=True)
@optional_task_id
@selection_options
@ids_option
@_all
@_confirmation
def archive(session: CommandSession, output: Output, **given: Any) -> Exit | None:
    """Put dead letters aside, without deleting them.

    They leave the counts, lists and alerts, and no bulk redrive or purge takes them. 'dlq archived'
    lists them, and 'dlq restore' brings them back.

    With a filter, it shows what matches and asks for confirmation.

    \b
    Example:
      rdq-runner dlq archive 01980000-0000-7000-8000-000000000000
      rdq-runner dlq archive --queue payments --lane acme --reason 'closed'
    """
    return _move("archive", session, output, **given)


@command(None, "restore", changes=True)
@optional_task_id
@selection_options
@ids_option
@_all
@_confirmation
def restore(session: CommandSession, output: Output, **given: Any) -> Exit | None:
    """Bring archived dead letters back.

    They are dead letters as before, with their causes and times of death. To run them, redrive
    them afterwards.

    With a filter, it shows what matches and asks for confirmation.

    \b
    Example:
      rdq-runner dlq restore --queue payments --lane acme
    """
    return _move("restore", session, output, **given)


@command(None, "archived")
@archive_options
@click.option("--tasks", is_flag=True, help="List the tasks instead of their causes.")
@limit_option(most=10000)
@after_option
def archived(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    tasks: bool,
    limit: int,
    after: str | None,
) -> None:
    """Show the archived dead letters by cause.

    \b
    Example:
      rdq-runner dlq archived --queue payments
      rdq-runner dlq archived --queue payments --tasks
    """
    if after is not None and not tasks:
        raise click.UsageError("--after needs --tasks; for more causes, raise --limit")
    filters = session.resolved(filter_)
    if tasks:
        rows = session.rows(filtered("archived_letters", filters, max_rows=limit, after=after))
        output.table(rows, _LIST_COLUMNS, session.now)
        output.offer_more(rows, limit)
    else:
        rows = session.rows(filtered("archived_groups", filters, max_rows=limit))
        output.table(rows, _GROUP_COLUMNS, session.now)
        if output.is_table:
            show_contents(output, rows, err=True)


def _move(
    verb: str,
    session: CommandSession,
    output: Output,
    task_id: UUID | None,
    filter_: Arguments,
    listed: list[UUID] | None,
    everything: bool,
    confirmation: Confirmation,
) -> Exit | None:
    if listed is not None:
        refuse_other_options()
        return change_many(session, output, verb, listed, confirmation)[0]
    if task_id is not None:
        if filter_ or everything or confirmation.dry_run:
            raise click.UsageError("a TASK_ID cannot be combined with a filter, --all or --dry-run")
        session.call(verb, task_id=task_id, reason=confirmation.reason)
        output.answer({"task_id": task_id}, session.now, f"task {task_id} is {verb}d")
        return None

    def look(filters: Row) -> Preview:
        row = session.row(bulk(f"dlq_{verb}", filters, dry_run=True))
        movable, blocking = row["remaining"], row.get("blocking", 0)
        question = f"{verb.title()} {counted(movable)}?" if movable else None
        stay = [f"a strict lane waits for {blocking} of them, which stay until you skip them"]
        return Preview(row, movable + blocking, question, stay if blocking else ())

    def change(seen: Row, preview: Preview) -> Exit:
        batch = partial(next_batch, session, f"dlq_{verb}", seen)
        return in_batches(session, output, batch, f"{verb}d", preview.row["remaining"])

    return change_as_previewed(session, output, filter_, everything, confirmation, look, change)
