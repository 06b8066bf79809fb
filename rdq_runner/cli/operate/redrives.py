"""``rdq-runner redrive``: shows, watches, pauses, resumes and cancels bulk redrives."""

from typing import Final
from uuid import UUID

import click

from rdq_runner.cli.command import ask, command, shortened_id
from rdq_runner.cli.exits import Exit
from rdq_runner.cli.operate.watch_redrive import offer_to_send_again, show_failures, summary, watch
from rdq_runner.cli.options import limit_option, reason_option, yes_option
from rdq_runner.cli.output.results import Output
from rdq_runner.cli.session import CommandSession
from rdq_runner.cli.sources import mention_sources
from rdq_runner.cli.typed import Seconds, Word, whole_id
from rdq_runner.database.enumerations import REDRIVE_STATES
from rdq_runner.operations import queries
from rdq_runner.operations.statements import NULL, as_seen
from rdq_runner.operations.wording.redrives import retries_canary, unsent

COLUMNS: Final = (
    *("redrive_id", "state", "held_up_by", "matched", "sent", "succeeded"),
    *("died", "skipped", "undecided", "began_at", "actor", "cause"),
)
_IN_SUMMARY: Final = frozenset(
    {"state", "state_reason", "matched", "sent", "succeeded", "died", "undecided", "skipped"}
    | {"cause", "summary", "retrying", "next_attempt_at", "failures"}
    | {"still_dead", "presumed", "sent_to", "window_ends_at", "intake_missing", "unheard"}
)

_id = click.argument("redrive_id", type=whole_id)
_shortened_id = click.argument("redrive_id", type=shortened_id("redrive"))

interval_option = click.option(
    "--interval",
    type=Seconds(min=0.05, max=3600),
    default=1.0,
    show_default=True,
    help="Seconds between two updates of the progress.",
)


@click.group()
def redrive() -> None:
    """Watch, pause, resume and cancel bulk redrives."""


@command(redrive, "list")
@click.option(
    "--state",
    "states",
    type=Word(REDRIVE_STATES),
    multiple=True,
    help="Only redrives in this state; repeatable.",
)
@limit_option()
@click.option(
    "--after",
    type=shortened_id("redrive"),
    metavar="ID",
    help="Continue a list: the id in its last row.",
)
def _list(
    session: CommandSession, output: Output, states: tuple[str, ...], limit: int, after: UUID | None
) -> None:
    """List bulk redrives, newest first.

    \b
    Example:
      rdq-runner redrive list --state RUNNING --state HALTED
    """
    rows = session.rows(queries.redrives([*states], limit, after))
    output.table(rows, COLUMNS, session.now)
    if output.is_table and rows:
        mention_sources(session)
    output.offer_more(rows, limit, "redrive_id")


@command(redrive, "show")
@_shortened_id
def _show(session: CommandSession, output: Output, redrive_id: UUID) -> None:
    """Show a bulk redrive with its filter, state and counts.

    If tasks have failed again, their errors and ids come first.

    \b
    Example:
      rdq-runner redrive show 01980000-0000-7000-8000-000000000000
    """
    row = session.row(queries.redrive_progress(redrive_id))
    if output.is_table:
        show_failures(row)
        offer_to_send_again(row)
    if output.is_table and not output.wide:
        # Says nothing twice and nothing that is empty, so that the errors stay on the screen.
        output.answer(row, session.now, *summary(row, session.now), "")
        row["skipped_why"] = {why: count for why, count in row["skipped_why"].items() if count}
        row = {name: value for name, value in row.items() if value and name not in _IN_SUMMARY}
    output.record(row, session.now)


@command(redrive, "watch")
@_shortened_id
@interval_option
def _watch(session: CommandSession, output: Output, redrive_id: UUID, interval: float) -> Exit:
    """Show the progress of a bulk redrive until it ends.

    The exit status is 0 if all tasks succeeded, 7 if some died again, and 6 if the redrive was
    halted, paused or cancelled. With --jsonl, it prints a line for each change.

    \b
    Example:
      rdq-runner redrive watch 01980000-0000-7000-8000-000000000000
    """
    return watch(session, output, redrive_id, interval)


@command(redrive, "pause", changes=True)
@_id
@reason_option
def _pause(session: CommandSession, output: Output, redrive_id: UUID, reason: str | None) -> None:
    """Pause a bulk redrive.

    Tasks that it has already sent are still worked on. 'redrive resume' sends the rest.

    \b
    Example:
      rdq-runner redrive pause 01980000-0000-7000-8000-000000000000 --reason slow
    """
    session.call("pause_redrive", redrive_id=redrive_id, reason=reason)
    show_redrive(session, output, redrive_id, then="resume")


@command(redrive, "resume", changes=True)
@_id
@reason_option
@yes_option
def _resume(
    session: CommandSession, output: Output, redrive_id: UUID, reason: str | None, yes: bool
) -> Exit | None:
    """Continue a bulk redrive that was paused or has halted.

    A slow start begins with ten tasks again, and takes along those that are failing or have died.

    Another halted redrive no longer waits for its canary, unless it was started with --fail-fast.
    Then the canary's tasks that wait for a retry are due now, a new canary joins them, and the rest
    waits for both. Tasks that died again stay dead; 'dlq redrive --redrive ID' sends them.

    \b
    Example:
      rdq-runner redrive resume 01980000-0000-7000-8000-000000000000 --yes
    """
    seen_at = session.query_clock()
    row = session.row(queries.redrive_progress(redrive_id))
    show_failures(row)
    click.echo("\n".join(summary(row, session.now)), err=True)
    remaining = unsent(row)
    offer_to_send_again(row)
    has_canary = remaining > 0 and row["state"] == "HALTED" and retries_canary(row)
    how = ", a new canary first" if has_canary else ""
    if row["slow_start"]:
        how = ", slowly, and those that failed again" if row["summary"] else ", slowly"
    if not ask(f"Continue this redrive, with {remaining} tasks still to send{how}?", yes=yes):
        return Exit.REFUSED
    session.rows(as_seen("resume_redrive", seen_at, redrive_id=redrive_id, reason=reason))
    show_redrive(session, output, redrive_id, then="watch")
    return None


@command(redrive, "alter", changes=True)
@_id
@click.option("--per-second", type=float, help="Send this many tasks per second.")
@click.option("--unpaced", is_flag=True, help="Send the rest as fast as possible.")
@reason_option
def _alter(
    session: CommandSession,
    output: Output,
    redrive_id: UUID,
    per_second: float | None,
    unpaced: bool,
    reason: str | None,
) -> None:
    """Change the pace of a bulk redrive.

    \b
    Example:
      rdq-runner redrive alter 01980000-0000-7000-8000-000000000000 --per-second 5
    """
    if unpaced == (per_second is not None):
        raise click.UsageError("give either --per-second or --unpaced")
    pace = NULL if unpaced else per_second
    session.call("alter_redrive", redrive_id=redrive_id, per_second=pace, reason=reason)
    show_redrive(session, output, redrive_id, then="watch")


@command(redrive, "cancel", changes=True)
@_id
@reason_option
def _cancel(session: CommandSession, output: Output, redrive_id: UUID, reason: str | None) -> None:
    """Cancel a bulk redrive for good.

    Tasks that it has already sent are still worked on. The rest stay dead letters.

    \b
    Example:
      rdq-runner redrive cancel 01980000-0000-7000-8000-000000000000
    """
    session.call("cancel_redrive", redrive_id=redrive_id, reason=reason)
    show_redrive(session, output, redrive_id)


@command(redrive, "revert", changes=True)
@_id
@reason_option
@yes_option
def _revert(
    session: CommandSession, output: Output, redrive_id: UUID, reason: str | None, yes: bool
) -> Exit | None:
    """Cancel a bulk redrive, and undo its patch.

    Its tasks that wait or have died are dead letters again, with their old payloads. If some were
    running, run it again.

    \b
    Example:
      rdq-runner redrive revert 01980000-0000-7000-8000-000000000000
    """
    session.query("redrive_status", redrive_id=redrive_id)  # refuses an unknown id before we ask
    if not ask("End this redrive, and give its tasks their old payloads?", yes=yes):
        return Exit.REFUSED
    [row] = session.query("revert_redrive", redrive_id=redrive_id, reason=reason)
    output.record(row, session.now)
    return None


def show_redrive(
    session: CommandSession, output: Output, redrive_id: UUID, then: str | None = None
) -> None:
    """Say briefly how far a redrive has come.

    :param then: the command that people probably need next, such as ``watch``.
    """
    row = session.row(queries.redrive_progress(redrive_id))
    output.answer(row, session.now, *summary(row, session.now))
    if then:
        click.echo(f"to {then} it: rdq-runner redrive {then} {redrive_id}", err=True)
