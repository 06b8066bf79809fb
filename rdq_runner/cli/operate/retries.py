"""``rdq-runner retries`` and ``retry-now``: the tasks that have failed and wait for a retry."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Final
from uuid import UUID

import click
import psycopg

from rdq_runner.cli.command import command
from rdq_runner.cli.dead_letters.filters import (
    LETTER_FILTERS,
    TEXT_FILTERS,
    filter_group,
    text_option,
)
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.failing_runners import mention_failing_runners
from rdq_runner.cli.options import (
    Confirmation,
    confirmation_options,
    limit_option,
    optional_task_id,
)
from rdq_runner.cli.output.progress import Progress
from rdq_runner.cli.output.results import Output, counted, explain_no_match, warn, wrapped
from rdq_runner.cli.output.times import relative
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.operations import queries
from rdq_runner.operations.limits import LEAST_PER_SECOND, MOST_PER_SECOND
from rdq_runner.operations.statements import Arguments, bulk, filtered, query
from rdq_runner.operations.wording.groups import without_lane
from rdq_runner.operations.wording.retries import last_attempts
from rdq_runner.operations.wording.waiting import OBSTACLES
from rdq_runner.text.terminal import visible

_FILTERS: Final = {
    **{name: TEXT_FILTERS[name] for name in ("queue", "handler", "error_type")},
    "fingerprint": "Fingerprint, as 'retries' prints it. To look, 4 digits are enough.",
    "cause": LETTER_FILTERS["cause"],
    "where": LETTER_FILTERS["where"],
    "lane": "Lane name.",
    "message": "A part of the message of the last error.",
}
_TASK_COLUMNS: Final = ("task_id", "attempts", "next_attempt_at", "lane", "held_by", "message")
_RELEASES: Final = {
    "queue_paused": "queue resume",
    "paused": "lane resume",
    "breaker": "lane resume",
}
_MOST_GROUPS: Final = 10000

_counted = partial(counted, noun="task")
_filter_options = filter_group(*(text_option(name, text) for name, text in _FILTERS.items()))


@command(None, "retries")
@_filter_options
@click.option("--tasks", is_flag=True, help="List the tasks, not their causes.")
@limit_option(most=10000)
@click.option("--after", metavar="PAGE", help="With --tasks: continue after this value of 'page'.")
def retries(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    tasks: bool,
    limit: int,
    after: str | None,
) -> None:
    """Show why tasks have failed and wait for a retry.

    The causes are those of dead letters. Beyond 1,000 tasks, counts may come from a sample, and are
    then marked with ~.

    \b
    Example:
      rdq-runner retries
      rdq-runner retries --tasks --fingerprint 0123456789abcdef
    """
    if after and not tasks:
        raise click.UsageError("--after needs --tasks")
    if tasks:
        rows = session.rows(filtered("retry_list", filter_, max_rows=limit, after=after))
        _show_tasks(rows, output, session.now)
        output.offer_more(rows, limit)
    else:
        rows = session.rows(filtered("retry_groups", filter_, max_rows=limit))
        if output.is_table and rows and not output.wide:
            _show_groups(rows, session.now, err=False)
        else:
            output.table(rows, (), session.now)
        if output.is_table and len(rows) == limit:
            click.echo("there may be more causes; raise --limit to see them", err=True)
    fingerprints = (row["fingerprint"] for row in rows)
    mention_failing_runners(session, output, filter_.get("queue"), fingerprints)
    if not rows and not after:
        _say_if_sampled(session, filter_)


@command(None, "retry-now", changes=True)
@optional_task_id
@_filter_options
@click.option("--all", "everything", is_flag=True, help="All retrying tasks that you may operate.")
@click.option(
    "--per-second",
    type=click.FloatRange(LEAST_PER_SECOND, MOST_PER_SECOND),
    metavar="N",
    help="Tasks due per second.",
)
@confirmation_options("Show what matches, and change nothing.")
def retry_now(
    session: CommandSession,
    output: Output,
    task_id: UUID | None,
    filter_: Arguments,
    everything: bool,
    per_second: float | None,
    confirmation: Confirmation,
) -> Exit | None:
    """End the backoff of tasks that wait for a retry.

    No budget is reset, so a task that fails again is one attempt closer to its death. Try one task
    first.

    With a filter, it shows what matches and asks for confirmation. Tasks that fail after the
    preview are left alone.

    It examines every waiting task, and warns of those with only one attempt left. It overrides no
    pause, breaker or strict order. A pace spreads the due times, so it outlasts the command.

    \b
    Example:
      rdq-runner retry-now 01980000-0000-7000-8000-000000000000
      rdq-runner retry-now --fingerprint 0123456789abcdef --per-second 20
    """
    dry_run, reason = confirmation.dry_run, confirmation.reason
    if (task_id is not None) + bool(filter_) + everything != 1:
        raise click.UsageError("give either a TASK_ID, a filter such as --queue, or --all")
    if task_id is not None:
        if dry_run or per_second:
            raise click.UsageError("a TASK_ID cannot be combined with --dry-run or --per-second")
        # Read first, because a runner may start the task at once.
        before = session.rows(queries.task(task_id))
        row = session.row(query("retry_now", task_id=task_id, reason=reason))
        output.answer({"task_id": task_id, **row}, session.now, f"task {task_id} is due")
        _warn_of_holds({row["held_by"]: 1} if row["held_by"] else {})
        if any(task["attempt_count"] + 1 >= task["attempt_limit"] for task in before):
            warn("this is its last attempt: it dies if that fails too")
        return None
    filter_ = {**session.resolved(filter_), "until": session.query_clock()}
    groups = session.rows(filtered("retry_groups", filter_, max_rows=_MOST_GROUPS))
    matched = sum(group["count"] for group in groups)
    estimated = any(group["estimated"] for group in groups)
    if dry_run and not output.is_table:
        output.record({"matched": matched, "estimated": estimated, "groups": groups}, session.now)
    elif groups:
        _show_groups(groups, session.now, err=not dry_run)
    if not groups:
        click.echo("no retrying task matches", err=True)
        explain_no_match()
        _say_if_sampled(session, filter_)
        return Exit.NOTHING
    if warning := last_attempts(session.row(queries.last_attempts(filter_))):
        warn(warning)
    if dry_run:
        return Exit.WOULD_CHANGE
    pace = f", {per_second:g} per second" if per_second else ""
    if not confirmation.ask(f"Retry {'about ' * estimated}{_counted(matched)} now{pace}?"):
        return Exit.REFUSED
    total = _retry_batches(
        session, {**filter_, "per_second": per_second, "reason": reason}, matched
    )
    last = (
        f", the last one {relative(total['last_due_at'], session.now)}" if total["retried"] else ""
    )
    lines = [f"{_counted(total['retried'])} made due{last if per_second else ''}"]
    if total["skipped"]:
        lines.append(f"{_counted(total['skipped'])} skipped, which somebody else was changing")
    output.answer(total, session.now, *lines)
    _warn_of_holds(total["held"])
    return None


def _retry_batches(session: CommandSession, given: Arguments, matched: int) -> Row:
    """Call ``rdq.retry_now_batch`` until it is done, and add up its results."""
    total: Row = {"retried": 0, "skipped": 0, "held": Counter(), "last_due_at": None}
    after = None
    try:
        with Progress(matched) as progress:
            while True:
                row = session.row(bulk("retry_now_batch", given, after=after))
                total["retried"] += row["retried"]
                total["skipped"] += row["skipped"]
                total["held"].update(row["held"])
                total["last_due_at"] = row["last_due_at"] or total["last_due_at"]
                progress.update(total["retried"], "made due")
                if not (after := row["page"]):
                    return total
    except (KeyboardInterrupt, psycopg.Error):
        if after:
            click.echo(f"stopped: {total['retried']} made due, the others wait on", err=True)
        raise


def _show_groups(groups: Sequence[Row], now: datetime, *, err: bool) -> None:
    paragraphs = ["\n".join(_group_lines(group, now, err=err)) for group in groups]
    click.echo("\n\n".join(paragraphs), err=err)
    if any(group["estimated"] for group in groups):
        click.echo("\n~ estimated from a sample, which may miss a rare cause", err=err)


def _group_lines(group: Row, now: datetime, *, err: bool) -> Iterator[str]:
    about = "~" * group["estimated"]

    def line(label: str, text: str) -> str:
        return f"  {label:<9} {wrapped(visible(' '.join(text.split())), 12, err=err)}"

    what = f"{group['error_type'] or 'an error'} in {group['handler']}"
    title = f"{group['fingerprint']}  {about}{_counted(group['count'])}: {what}"
    yield click.style(wrapped(visible(title), 0, err=err), bold=True)
    for each in group["messages"]:
        yield line("message", f"{each['message'] or '-'} ({about}{each['count']})")
    if group["other_messages"]:
        yield line("message", f"others ({about}{group['other_messages']})")
    lanes = [f"{each['lane']} ({about}{each['count']})" for each in group["lanes"]]
    if group["other_lanes"]:
        lanes.append(f"others ({about}{group['other_lanes']})")
    if lanes and (rest := without_lane(group, group["lanes"])):
        lanes.append(f"and {about}{rest} without a lane")
    if lanes:
        yield line("lanes", ", ".join(lanes))
    yield line("queues", ", ".join(group["queues"]))
    since = relative(group["first_failed_at"], now)
    due = relative(group["next_attempt_at"], now) if group["next_attempt_at"] > now else "is due"
    yield line("attempts", f"the first failed {since}, the next {due}")
    if group["held"]:
        holds = (f"{OBSTACLES[hold]} ({about}{tasks})" for hold, tasks in group["held"].items())
        yield line("held by", ", ".join(holds))


def _show_tasks(rows: Sequence[Row], output: Output, now: datetime) -> None:
    if not output.is_table:
        output.table(rows, (), now)
        return
    rows = [
        {**row, "attempts": "{attempt_count} of {attempt_limit}".format_map(row)} for row in rows
    ]
    columns = [name for name in _TASK_COLUMNS if any(row[name] for row in rows)]
    output.table(rows, columns, now)
    if any(row["sampled"] for row in rows):
        click.echo("these are a sample; 'rdq-runner task list QUEUE PENDING' has all", err=True)


def _say_if_sampled(session: CommandSession, filter_: Arguments) -> None:
    """An empty result is no proof if it comes from a sample."""
    for stats in session.query("queue_overview"):
        if stats["retrying_estimated"] and filter_.get("queue") in (None, stats["queue"]):
            click.echo("so many tasks wait that a sample may have missed a few", err=True)
            return


def _warn_of_holds(held: Mapping[str, int]) -> None:
    for hold, tasks in held.items():
        release = f"'rdq-runner {_RELEASES[hold]}' ends that"
        warn(f"{OBSTACLES[hold]} still holds {_counted(tasks)}; {release}")
