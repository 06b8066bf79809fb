"""``rdq-runner dlq`` archive, archived and restore: puts dead letters aside, and back."""

from typing import Final
from uuid import UUID

import click

from rdq_admin.cli.command import command
from rdq_admin.cli.exits import Exit
from rdq_admin.cli.flags import archive_options
from rdq_admin.cli.help_sections import OF_RUNS
from rdq_admin.cli.options import after_option, limit_option, optional_task_id
from rdq_admin.cli.output.results import Output
from rdq_admin.cli.redaction import mention_redaction
from rdq_admin.cli.runs.act import act
from rdq_admin.cli.runs.previews import show_contents
from rdq_admin.cli.runs.request import Request, request_options
from rdq_admin.cli.session import CommandSession
from rdq_admin.operations.statements import Arguments, filtered

_GROUP_COLUMNS: Final = (
    *("fingerprint", "count", "handler", "last_archived_at", "last_dead_at", "queues"),
    *("error_type", "sample_message"),
)
_LIST_COLUMNS: Final = (
    *("task_id", "archived_at", "handler", "lane", "queue", "dead_at"),
    *("dead_reason", "error_type", "message"),
)


@command(None, "archive", changes=True, sections=OF_RUNS)
@optional_task_id
@request_options("archive")
def archive(
    session: CommandSession, output: Output, task_id: UUID | None, request: Request
) -> Exit | None:
    """Put dead letters aside, without deleting them.

    They leave the counts, lists and alerts. A redrive or purge by a filter passes them by, unless
    it has --state archived; a purge by id deletes them. 'dlq archived' lists them, and 'dlq
    restore' brings them back.

    With a filter, it shows what matches and asks for confirmation. It leaves out the dead letters
    that an unfinished redrive has yet to send.

    \b
    Example:
      rdq-runner dlq archive 01980000-0000-7000-8000-000000000000
      rdq-runner dlq archive --queue payments --lane acme --reason 'closed'
    """
    return _move(session, output, task_id, request)


@command(None, "restore", changes=True, sections=OF_RUNS)
@optional_task_id
@request_options("restore")
def restore(
    session: CommandSession, output: Output, task_id: UUID | None, request: Request
) -> Exit | None:
    """Bring archived dead letters back.

    They are dead letters as before, with their causes and times of death. To run them, redrive
    them afterwards.

    With a filter, it shows what matches and asks for confirmation.

    \b
    Example:
      rdq-runner dlq restore --queue payments --lane acme
    """
    return _move(session, output, task_id, request)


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
    mention_redaction(session, output, filters, rows)


def _move(
    session: CommandSession, output: Output, task_id: UUID | None, request: Request
) -> Exit | None:
    if task_id is None:
        return act(session, output, request)
    session.call(request.verb, task_id=task_id, **request.for_one_task())
    output.answer({"task_id": task_id}, session.now, f"task {task_id} is {request.verb}d")
    return None
