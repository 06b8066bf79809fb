"""Shows the progress of a bulk redrive until it ends."""

import time
from operator import methodcaller
from typing import Final
from uuid import UUID

import click

from rdq_runner.cli.dead_letters.previews import GROUP_COLUMNS
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.output.progress import Progress
from rdq_runner.cli.output.results import Format, Output
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.database import statements
from rdq_runner.text.terminal import visible
from rdq_runner.text.waiting import obstacle

NO_PROGRESS_SECONDS: Final = 30.0
"""After so long without a change, a message says what the cause may be."""

_STOPPED: Final = frozenset({"HALTED", "PAUSED", "CANCELLED"})
_MOST_CAUSES: Final = 5


def watch(
    session: CommandSession, output: Output, redrive_id: UUID, interval_seconds: float
) -> Exit:
    """Show the progress of a redrive, then print its last status.

    It returns when every task that was sent has finished, or when the redrive is halted, paused or
    cancelled. Ctrl-C stops the watching, but not the redrive.
    """
    row = session.row(statements.redrive_status(redrive_id))
    try:
        with Progress(row["matched"]) as progress:
            row = _follow(session, output, row, progress, interval_seconds)
    except KeyboardInterrupt:
        click.echo(
            f"the redrive continues; to watch it: rdq-runner redrive watch {redrive_id}", err=True
        )
        return Exit.INTERRUPTED
    show_errors(session, row)
    if output.format is not Format.JSONL:
        output.answer(row, session.now, *summary(row))
    if not output.is_table and row["state"] in _STOPPED:
        click.echo(visible(summary(row)[0]), err=True)
    return _conclude(row)


def show_errors(session: CommandSession, row: Row) -> None:
    """Print to stderr why tasks of a redrive died again, if any of them are still dead."""
    query = statements.dead_letter_groups({"redrive_id": row["redrive_id"]}, _MOST_CAUSES + 1)
    if row["died"] and (groups := session.rows(query)):
        some = f" (the {_MOST_CAUSES} most frequent causes)" if len(groups) > _MOST_CAUSES else ""
        click.echo(f"why tasks died again{some}:", err=True)
        Output(Format.TABLE).show(groups[:_MOST_CAUSES], GROUP_COLUMNS, session.now, err=True)
        click.echo(err=True)


def summary(row: Row) -> tuple[str, str]:
    """Return the state of a redrive and its counts, a line each."""
    reason = f": {row['state_reason']}" if row["state_reason"] else ""
    counts = ["{sent} of {matched} sent: {succeeded} succeeded, {died} died again".format_map(row)]
    counts += [f"{row[name]} {name}" for name in ("undecided", "cancelled", "skipped") if row[name]]
    return f"the redrive is {row['state']}{reason}", ", ".join(counts)


def _follow(
    session: CommandSession, output: Output, row: Row, progress: Progress, interval_seconds: float
) -> Row:
    query_status = methodcaller("row", statements.redrive_status(row["redrive_id"]))
    changed_at = time.monotonic()

    def show_outage(reason: str) -> None:
        progress.update(_finished(row), f"the database is unavailable, trying again: {reason}")

    if output.format is Format.JSONL:
        output.record(row, session.now)
    while True:
        progress.update(_finished(row), _progress(row))
        if row["state"] in _STOPPED or (row["state"] == "DONE" and row["undecided"] == 0):
            return row
        time.sleep(interval_seconds)
        before, row = row, session.retry_outages(query_status, interval_seconds, show_outage)
        if row != before:
            changed_at = time.monotonic()
            if output.format is Format.JSONL:
                output.record(row, session.now)
        elif time.monotonic() - changed_at >= NO_PROGRESS_SECONDS:
            changed_at = time.monotonic()
            click.echo(f"no progress for {NO_PROGRESS_SECONDS:.0f} s. {_advice(row)}", err=True)


def _advice(row: Row) -> str:
    if row["held_up_by"]:
        return (
            f"The tasks are held up by {obstacle(row['held_up_by'])}; 'rdq-runner lane list"
            " --blocked' and 'rdq-runner queue list' show where."
        )
    return (
        "Runners send these tasks and work on them; 'rdq-runner top' shows whether any runner is"
        " alive."
    )


def _finished(row: Row) -> int:
    finished: int = row["sent"] - row["undecided"] + row["skipped"]
    return finished


def _progress(row: Row) -> str:
    parts = [f"{row[name]} {name}" for name in ("sent", "succeeded", "died", "skipped")]
    if row["canary_out"] and row["state"] == "RUNNING":
        parts.append("waiting for the canary")
    held_up = f", held up by {obstacle(row['held_up_by'])}" if row["held_up_by"] else ""
    return f"{row['state']}{held_up}: {', '.join(parts)}"


def _conclude(row: Row) -> Exit:
    """Say what to do next, and return the exit status."""
    redrive_id = row["redrive_id"]
    if row["died"]:
        click.echo(f"to list them: rdq-runner dlq list --redrive {redrive_id}", err=True)
    if row["state"] in {"HALTED", "PAUSED"}:
        click.echo(
            f"to continue it: rdq-runner redrive resume {redrive_id}\n"
            f"to cancel it: rdq-runner redrive cancel {redrive_id}",
            err=True,
        )
    if row["state"] in _STOPPED:
        return Exit.STOPPED
    return Exit.DIED_AGAIN if row["died"] else Exit.DONE
