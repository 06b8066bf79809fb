"""Shows the progress of a bulk redrive until it ends."""

import time
from collections.abc import Callable
from datetime import datetime
from operator import methodcaller
from typing import Final
from uuid import UUID

import click

from rdq_runner.cli.exits import Exit
from rdq_runner.cli.output.progress import Progress
from rdq_runner.cli.output.results import Format, Output, wrapped
from rdq_runner.cli.session import CommandSession, Row
from rdq_runner.operations import queries
from rdq_runner.operations.wording.brokers import waits
from rdq_runner.operations.wording.redrives import (
    fate,
    retries_canary,
    setback,
    still_dead,
    succeeded,
    takes_along,
)
from rdq_runner.operations.wording.waiting import obstacle
from rdq_runner.text.terminal import visible

NO_PROGRESS_SECONDS: Final = 30.0
"""After so long without a change, a message says what the cause may be."""

_STOPPED: Final = frozenset({"HALTED", "PAUSED", "CANCELLED"})
_MOST_CAUSES: Final = 4
_MOST_TASKS: Final = 8


def watch(
    session: CommandSession, output: Output, redrive_id: UUID, interval_seconds: float
) -> Exit:
    """Show the progress of a redrive, then print its last status.

    It returns when every task that was sent has finished, or when the redrive is halted, paused or
    cancelled. Ctrl-C stops the watching, but not the redrive.
    """
    row = session.row(queries.redrive_progress(redrive_id))
    if output.format is Format.JSONL:
        output.record(row, session.now)
    try:
        for until in (_needs_telling, _has_ended):
            row = _follow(session, output, row, until, interval_seconds)
            show_failures(row)
            if _has_ended(row):
                break
    except KeyboardInterrupt:
        click.echo(
            f"the redrive continues; to watch it: rdq-runner redrive watch {redrive_id}", err=True
        )
        return Exit.INTERRUPTED
    if output.format is not Format.JSONL:
        output.answer(row, session.now, *summary(row, session.now))
    if not output.is_table and row["state"] in _STOPPED:
        click.echo(visible(_state(row)), err=True)
    return _conclude(row)


def show_failures(row: Row) -> None:
    """Print to stderr why tasks of a redrive have failed again, and name some of them."""
    shown = row["failures"][:_MOST_CAUSES]
    for failure in shown:
        error = " ".join(
            ": ".join(filter(None, (failure["error_type"], failure["message"]))).split()
        )
        named = failure["task_ids"][: _MOST_TASKS // len(shown)]
        more = f" and {rest} more" if (rest := failure["count"] - len(named)) else ""
        click.echo(wrapped(visible(f"{fate(failure)}: {error}"), 2, err=True), err=True)
        click.echo(f"  {wrapped(' '.join(named) + more, 2, err=True)}", err=True)
    if rest := sum(failure["count"] for failure in row["failures"][_MOST_CAUSES:]):
        click.echo(f"and {rest} of further causes", err=True)
    if shown:
        click.echo(err=True)


def summary(row: Row, now: datetime) -> list[str]:
    """Return lines with the state of a redrive, its counts, and the tasks that are failing."""
    counts = [f"{row['sent']} of {row['matched']} sent: {row['succeeded']} {succeeded(row)}"]
    counts.append(f"{row['died']} died again")
    counts += [f"{row[name]} {name}" for name in ("undecided", "cancelled", "skipped") if row[name]]
    cause = row["cause"] and f"redriving {row['cause']}"
    failing = row["retrying"] and setback(row, now)
    sentences = (cause, _state(row), ", ".join(counts), failing, waits(row, now))
    return [line for each in sentences if each for line in wrapped(visible(each), 2).splitlines()]


def _state(row: Row) -> str:
    reason = f": {row['state_reason']}" if row["state_reason"] else ""
    return f"the redrive is {row['state']}{reason}"


def _has_ended(row: Row) -> bool:
    return row["state"] in _STOPPED or (row["state"] == "DONE" and row["undecided"] == 0)


def _needs_telling(row: Row) -> bool:
    # Retries may take hours. But a slow start, or a canary that fails fast, may be about to halt.
    may_halt = retries_canary(row) or (takes_along(row) and not row["held_up_by"])
    return _has_ended(row) or (row["retrying"] > 0 and not may_halt)


def _follow(
    session: CommandSession,
    output: Output,
    row: Row,
    until: Callable[[Row], bool],
    interval_seconds: float,
) -> Row:
    query_status = methodcaller("row", queries.redrive_progress(row["redrive_id"]))
    changed_at = time.monotonic()

    def show_outage(reason: str) -> None:
        progress.update(_finished(row), f"the database is unavailable, trying again: {reason}")

    with Progress(row["matched"]) as progress:
        while True:
            progress.update(_finished(row), _progress(row, session.now))
            if until(row):
                return row
            time.sleep(interval_seconds)
            before, row = row, session.retry_outages(query_status, interval_seconds, show_outage)
            if row != before and output.format is Format.JSONL:
                output.record(row, session.now)
            if row != before or _backs_off(row, session.now) or waits(row, session.now):
                changed_at = time.monotonic()
            elif time.monotonic() - changed_at >= NO_PROGRESS_SECONDS:
                changed_at = time.monotonic()
                click.echo(f"no progress for {NO_PROGRESS_SECONDS:.0f} s. {_advice(row)}", err=True)


def _backs_off(row: Row, now: datetime) -> bool:
    """Whether every task that is left waits for its next attempt, which the progress says."""
    next_at = row["next_attempt_at"]
    return bool(row["retrying"] == row["undecided"] and next_at and next_at > now)


def _advice(row: Row) -> str:
    if row["held_up_by"]:
        return (
            f"The tasks are held up by {obstacle(row['held_up_by'])}; 'rdq-runner lane list"
            " --blocked' and 'rdq-runner queue list' show where."
        )
    if row["presumed"] == "ALL":
        return "An intake sends these letters; its log says whether the broker is down."
    return (
        "Runners send these tasks and work on them; 'rdq-runner top' shows whether any runner is"
        " alive."
    )


def _finished(row: Row) -> int:
    finished: int = row["sent"] - row["undecided"] + row["skipped"]
    return finished


def _progress(row: Row, now: datetime) -> str:
    parts = [f"{row['sent']} sent", f"{row['succeeded']} {succeeded(row)}"]
    parts += [f"{row[name]} {name}" for name in ("died", "skipped")]
    window = f"; {words}" if (words := waits(row, now)) else ""
    if row["canary_out"] and row["state"] == "RUNNING" and not (row["summary"] or window):
        parts.append("waiting for the canary")
    held_up = f", held up by {obstacle(row['held_up_by'])}" if row["held_up_by"] else ""
    is_failing = row["summary"] and row["undecided"] and row["state"] not in _STOPPED
    failing = f"; {setback(row, now)}" if is_failing else ""
    return f"{row['state']}{held_up}: {', '.join(parts)}{failing}{window}"


def offer_to_send_again(row: Row) -> None:
    """Say how to send the tasks that died again, unless a resume will."""
    if row["still_dead"] and not takes_along(row):
        click.echo(
            f"to send the {still_dead(row)} that died,"
            f" after a fix:\n  rdq-runner dlq redrive --redrive {row['redrive_id']}",
            err=True,
        )


def _conclude(row: Row) -> Exit:
    """Say what to do next, and return the exit status."""
    redrive_id = row["redrive_id"]
    if row["still_dead"]:
        click.echo(f"to list them: rdq-runner dlq list --redrive {redrive_id}", err=True)
    if row["state"] in {"HALTED", "PAUSED"}:
        click.echo(
            f"to continue it: rdq-runner redrive resume {redrive_id}\n"
            f"to cancel it: rdq-runner redrive cancel {redrive_id}",
            err=True,
        )
    if "edit" in row["filter"] and row["summary"]:
        click.echo(f"to undo its edits: rdq-runner redrive revert {redrive_id}", err=True)
    offer_to_send_again(row)
    if row["state"] in _STOPPED:
        return Exit.STOPPED
    return Exit.DIED_AGAIN if row["died"] else Exit.DONE
