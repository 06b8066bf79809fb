"""Previews of a bulk change, which guarantee that the change touches only what was shown.

A preview covers the tasks that died before the moment it was made, so tasks that die while somebody
reads it are left alone. A death may have happened before that moment and be committed after it.
The database then refuses the change, because more match than were shown, and a new preview follows.
It also refuses if somebody else has started on the same dead letters; that ends the command.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

import click
import psycopg

from rdq_runner.cli.batches import is_outdated
from rdq_runner.cli.dead_letters.left_out import mention_archive
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.options import Confirmation
from rdq_runner.cli.output.results import Output, counted, explain_no_match, warn, wrapped
from rdq_runner.cli.output.times import absolute
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.operations.statements import Arguments, bulk, until_at_most
from rdq_runner.operations.wording.groups import without_lane
from rdq_runner.text.terminal import visible

GROUP_COLUMNS: Final = ("fingerprint", "count", "handler", "error_type", "sample_message")

_COUNT_WIDTH: Final = 8


MOST_PREVIEWS: Final = 5
"""How often a command shows a new preview before it gives up."""


@dataclass(frozen=True)
class Preview:
    """The dead letters that a change will touch.

    :param row: the preview as programs get it, with its ``groups``.
    :param question: what to ask; None if nothing can be changed.
    """

    row: Row
    matched: int
    question: str | None
    warnings: Sequence[str] = ()


def change_as_previewed(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    everything: bool,
    confirmation: Confirmation,
    look: Callable[[Row], Preview],
    change: Callable[[Row, Preview], Exit | None],
) -> Exit | None:
    """Show a preview, ask, and make the change.

    :param look: makes the preview for a filter.
    :param change: is called with that filter, the preconditions and the reason.
    """
    if bool(filter_) == everything:
        raise click.UsageError("give a TASK_ID, a filter such as --queue, or --all for everything")
    typed = session.resolved(filter_)
    for _ in range(MOST_PREVIEWS):
        now = session.query_clock()
        preview = look(filters := until_at_most(typed, now))
        if confirmation.dry_run and not output.is_table:
            output.record(preview.row, session.now)
        else:
            _show(preview, filters["until"], output, session.now, err=not confirmation.dry_run)
        if confirmation.dry_run:
            return Exit.WOULD_CHANGE if preview.matched else Exit.NOTHING
        if not (preview.matched and preview.question):
            return Exit.NOTHING
        if not confirmation.ask(preview.question):
            return Exit.REFUSED
        seen = {"seen_at": now, "seen_count": preview.matched, "reason": confirmation.reason}
        try:
            return change(filters | seen, preview)
        except psycopg.Error as error:
            if not is_outdated(error):
                raise
            click.echo(error.diag.message_primary, err=True)
    return Exit.REFUSED


def next_batch(session: CommandSession, function: str, seen: Row, done: int) -> Row:
    """Change a batch of the dead letters of a preview, and never more than it has shown."""
    return session.row(bulk(function, seen, seen_count=seen["seen_count"] - done))


def mention_archived(session: CommandSession, filters: Row, matched: int) -> None:
    """Point to the archive if nothing matches, or not all that were named with ``--task``."""
    if not matched or matched < len(filters.get("task_ids", ())):
        mention_archive(session, filters, "see 'rdq-runner dlq restore'")


def _show(preview: Preview, until: datetime, output: Output, now: datetime, *, err: bool) -> None:
    click.echo(f"{counted(preview.matched)} that died before {absolute(until)}", err=err)
    if not preview.matched:
        explain_no_match()
    if groups := preview.row["groups"]:
        output.show(groups, GROUP_COLUMNS, now, err=err)
        show_contents(output, groups, err=err)
        if (others := preview.matched - sum(group["count"] for group in groups)) > 0:
            click.echo(f"and {counted(others)} of other causes", err=err)
    for warning in preview.warnings:
        warn(warning, err=err)


def show_contents(output: Output, groups: Sequence[Row], *, err: bool) -> None:
    """Print the messages and lanes of each group that has more to show than its row."""
    if output.wide:
        return
    shown = [g for g in groups if g.get("lanes") or _has_other_messages(g)]
    for group in shown:
        click.echo(f"\n{visible(group['fingerprint'])}: {counted(group['count'])}", err=err)
        for label, text in _contents(group):
            line = wrapped(visible(text.replace("\n", " ")), _COUNT_WIDTH + 2, err=err)
            click.echo(f"{label:>{_COUNT_WIDTH}}  {line}", err=err)
    if shown:
        click.echo(err=err)


def _has_other_messages(group: Row) -> bool:
    return any(entry["count"] < group["count"] for entry in group.get("messages", ()))


def _contents(group: Row) -> Iterator[tuple[int | str, str]]:
    for entry in group["messages"]:
        yield entry["count"], entry["message"] or "(no message)"
    if group["other_messages"]:
        yield group["other_messages"], "(other messages)"
    if unread := group["count"] - group["sampled"]:
        yield unread, f"(not read; the counts are of the oldest and newest {group['sampled']})"
    if lanes := [f"{entry['lane']} ({entry['count']})" for entry in group["lanes"]]:
        others = [f"other lanes ({group['other_lanes']})"] if group["other_lanes"] else []
        if rest := without_lane(group, group["lanes"]):
            others.append(f"and {rest} without a lane")
        yield "lanes", ", ".join(lanes + others)
