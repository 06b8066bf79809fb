"""``rdq-runner dlq purge``: deletes dead letters with their payloads and histories."""

from functools import partial
from uuid import UUID

import click

from rdq_runner.cli.batches import in_batches
from rdq_runner.cli.command import command
from rdq_runner.cli.dead_letters.filters import selection_options
from rdq_runner.cli.dead_letters.previews import (
    Preview,
    change_as_previewed,
    mention_archived,
    next_batch,
)
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.many import change_many, ids_option, refuse_other_options
from rdq_runner.cli.options import Confirmation, confirmation_options, optional_task_id
from rdq_runner.cli.output.results import Output, counted
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.operations import queries
from rdq_runner.operations.statements import Arguments, bulk, filtered

_MOST_GROUPS = 100
_BATCH = 10000


@command(None, "purge", changes=True)
@optional_task_id
@selection_options
@ids_option
@click.option("--all", "everything", is_flag=True, help="All dead letters that you may purge.")
@click.option(
    "--batch", type=click.IntRange(1, _BATCH), help="Tasks per transaction.  [default: 10000]"
)
@click.option("--background", is_flag=True, help="Start the purge, and let runners finish it.")
@click.option(
    "--expected", type=int, metavar="N", help="Delete nothing unless exactly N dead letters match."
)
@confirmation_options("Show what would be deleted, and delete nothing.")
def purge(
    session: CommandSession,
    output: Output,
    task_id: UUID | None,
    filter_: Arguments,
    listed: list[UUID] | None,
    everything: bool,
    batch: int | None,
    background: bool,
    expected: int | None,
    confirmation: Confirmation,
) -> Exit | None:
    """Delete dead letters with their payloads and histories.

    With a TASK_ID, it deletes that task at once, whether it is dead or has succeeded.

    With a filter, it shows what matches and asks for confirmation. Then it deletes in batches, each
    in a transaction of its own. Tasks that die after the preview are not deleted.

    \b
    Example:
      rdq-runner dlq purge 01980000-0000-7000-8000-000000000000 --reason 'a test'
      rdq-runner dlq purge --queue payments --until '30 days ago' --dry-run
    """
    if listed is not None:
        refuse_other_options()
        return change_many(session, output, "purge", listed, confirmation)[0]
    if background and (task_id or batch):
        raise click.UsageError("--background cannot be combined with a TASK_ID or --batch")
    if task_id is not None:
        if filter_ or everything or confirmation.dry_run or batch or expected is not None:
            raise click.UsageError(
                "a TASK_ID cannot be combined with a filter, --all, --dry-run, --batch"
                " or --expected"
            )
        session.call("purge", task_id=task_id, reason=confirmation.reason)
        if output.is_table:
            click.echo(f"task {task_id} was purged")
        else:
            output.record({"task_id": task_id}, session.now)
        return None

    def look(filters: Row) -> Preview:
        row = session.row(bulk("dlq_purge_batch", filters, expected=expected, dry_run=True))
        row["groups"] = session.rows(filtered("dlq_groups", filters, max_rows=_MOST_GROUPS))
        mention_archived(session, filters, matched := row["remaining"])
        return Preview(
            row, matched, f"Delete {counted(matched)} with their payloads and histories?"
        )

    def change(seen: Row, preview: Preview) -> Exit:
        if background:
            started = session.row(bulk("dlq_purge", seen, expected=expected))
            output.record(session.row(queries.purge_status(started["purge_id"])), session.now)
            return Exit.DONE
        delete = partial(next_batch, session, "dlq_purge_batch", seen | {"max_tasks": batch})
        return in_batches(session, output, delete, "purged", preview.matched)

    return change_as_previewed(session, output, filter_, everything, confirmation, look, change)
