"""``rdq-runner dlq redrive``: runs dead letters again, one or many."""

from dataclasses import replace
from uuid import UUID

import click

from rdq_runner.cli.command import command, on_terminal
from rdq_runner.cli.dead_letters.filters import selection_options
from rdq_runner.cli.dead_letters.previews import Preview, change_as_previewed, mention_archived
from rdq_runner.cli.dead_letters.redrive_options import (
    Edit,
    Pace,
    Target,
    edit_options,
    pace_options,
    target_options,
)
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.many import change_many, ids_option, refuse_other_options
from rdq_runner.cli.operate.redrives import interval_option, show_redrive
from rdq_runner.cli.operate.watch_redrive import watch
from rdq_runner.cli.options import Confirmation, confirmation_options, optional_task_id
from rdq_runner.cli.output.results import Output, counted
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.cli.sources import mention_way_back
from rdq_runner.operations.statements import Arguments, bulk, query


@command(None, "redrive", changes=True)
@optional_task_id
@selection_options
@ids_option
@click.option("--all", "everything", is_flag=True, help="All dead letters that you may redrive.")
@pace_options
@click.option("--watch", "watching", is_flag=True, help="Show the progress until the end.")
@interval_option
@edit_options
@target_options
@click.option(
    "--if-life", type=int, metavar="N", help="Redrive one task only if its redrive_count is N."
)
@click.option(
    "--request-id", help="Start at most one bulk redrive with this text; give --until too."
)
@confirmation_options("Show what would be redriven, and redrive nothing.")
def redrive_dead_letters(
    session: CommandSession,
    output: Output,
    task_id: UUID | None,
    filter_: Arguments,
    listed: list[UUID] | None,
    everything: bool,
    pace: Pace,
    watching: bool,
    interval: float,
    edit: Edit,
    target: Target,
    if_life: int | None,
    request_id: str | None,
    confirmation: Confirmation,
) -> Exit | None:
    """Run dead letters again, with a fresh retry budget.

    With a TASK_ID, it redrives that task at once. --payload, --header and similar options change
    the task first; the audit keeps the old values.

    With a filter, it shows what matches, with warnings about tasks that would probably die again,
    and asks for confirmation. Tasks that die after the preview are not redriven. Cancelled tasks
    are left out, unless you ask for them with --dead-reason CANCELLED or --task.

    When it asks at a terminal, the redrive starts slowly, so a fix that did not work meets only ten
    tasks. With --yes, give --slow-start for that. --spread and --per-second set a ceiling, which
    protects a service that has just recovered.

    --patch edits each task when it is sent, and 'redrive revert' undoes that. With --patch or
    --ids-from, slow start is the default in scripts too.

    \b
    Example:
      rdq-runner dlq redrive 01980000-0000-7000-8000-000000000000 --run-at 2h
      rdq-runner dlq redrive --queue payments --slow-start --watch
      rdq-runner dlq redrive --queue payments --error-type '*Timeout*' --dry-run
    """
    if listed is not None:
        slow = ["slow_start"] if pace.slow_start else []
        refuse_other_options("patch", "per_second", "out_of_order", "watching", "interval", *slow)
        how = {
            "patch": edit.patch,
            "per_second": pace.per_second,
            "out_of_order": target.out_of_order,
        }
        status, row = change_many(session, output, "redrive", listed, confirmation, **how)
        run_id = row["redrive_id"]
        return watch(session, output, run_id, interval) if watching and run_id else status
    if (request_id if task_id else if_life) is not None:
        raise click.UsageError("--if-life needs a TASK_ID, and --request-id needs a filter")
    if task_id is not None:
        if filter_ or everything or pace or confirmation.dry_run or watching:
            raise click.UsageError(
                "a TASK_ID cannot be combined with a filter, --all, a pace, --dry-run or --watch"
            )
        if edit:
            envelope = session.call("envelope", task_id=task_id, brief=True)
            edit = edit.checked(envelope["content_type"])
        changes = {**edit.arguments(session), **vars(target), "reason": confirmation.reason}
        row = session.row(query("redrive", task_id=task_id, **changes, if_life=if_life))
        output.record({"task_id": task_id, **row}, session.now)
        if output.is_table:
            mention_way_back(session, task_id)
        return None
    if replace(edit, patch=None):
        raise click.UsageError("only one task can be edited so; give its TASK_ID, or use --patch")
    if edit or (not confirmation.yes and on_terminal()):
        pace = pace.guarded()
    options = {**vars(pace), **vars(target), "patch": edit.patch}

    def look(filters: Row) -> Preview:
        row = session.row(bulk("dlq_redrive", filters | options, dry_run=True))
        mention_archived(session, filters, matched := row["matched"])
        question = (
            f"{'Patch and redrive' if edit else 'Redrive'} {counted(matched)}, {pace}{target}?"
        )
        return Preview(row, matched, question, row["warnings"])

    def change(seen: Row, _: Preview) -> Exit | None:
        started = session.row(bulk("dlq_redrive", seen | options, request_id=request_id))
        if watching:
            return watch(session, output, started["redrive_id"], interval)
        show_redrive(session, output, started["redrive_id"], then="watch")
        return None

    return change_as_previewed(session, output, filter_, everything, confirmation, look, change)
