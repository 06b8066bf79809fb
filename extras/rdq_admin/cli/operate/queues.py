"""``rdq-runner queue``: shows, creates, configures, pauses and drops queues."""

import json
import shlex
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from math import isfinite
from typing import Final

import click
from psycopg.types.json import Jsonb

from rdq_admin.cli.command import command
from rdq_admin.cli.exits import CommandError, Exit
from rdq_admin.cli.options import reason_option
from rdq_admin.cli.output.results import Output, say, warn, wrapped
from rdq_admin.cli.output.tables import console, is_screen
from rdq_admin.cli.output.times import length
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.cli.sources import mention_sources
from rdq_admin.operations import queries
from rdq_admin.operations.parsing.payloads import is_too_deep
from rdq_admin.operations.wording.policies import worded
from rdq_runner.text.storable import Json

# In a pipe, the columns keep their places.
COLUMNS: Final = (
    *("queue", "paused", "due", "scheduled", "in_flight", "expired", "dead"),
    *("oldest_due_age", "oldest_dead_age", "retrying", "succeeded_per_minute"),
    *("cancelled", "oldest_attempt_age", "hung"),
)
_SCREEN_COLUMNS: Final = (
    *("queue", "paused", "due", "scheduled", "retrying", "in_flight", "hung", "expired", "dead"),
    *("ok/min", "oldest_due_age", "running_for", "cancelled", "oldest_dead_age"),
)
_RARE: Final = ("paused", "hung", "expired", "cancelled", "running_for")
_MOST_NAMED: Final = 3

_queue = click.argument("queue")
settings_argument = click.argument("settings", nargs=-1, metavar="[SETTING=VALUE]...")


@click.group()
def queue() -> None:
    """Show, create, configure, pause and drop queues."""


@command(queue, "list")
def _list(session: CommandSession, output: Output) -> None:
    """List the queues, and count their tasks by state.

    'retrying' counts the due and scheduled tasks that have failed; 'rdq-runner retries' says why.
    'ok/min' counts the successes of the last minute. 'running_for' is the age of the oldest
    attempt, and 'hung' counts those that take far longer than usual; 'rdq-runner doctor' names
    them. On a screen, 'dead' leaves out the 'cancelled'.

    Where counting takes long, the table has the last count that was made for the metrics or the
    console, and says how old it is. 'queue show' always counts anew, and so do --json and --jsonl.

    \b
    Example:
      rdq-runner queue list
    """
    asked_at = session.now
    # A program may wait for a count to change, and does not read the remark on its age.
    rows = session.rows(queries.QUEUE_COUNTS if output.is_table else queries.QUEUES)
    output.table(*table(rows, output), session.now)
    if output.is_table:
        _mention_stored_counts(rows, asked_at, output)
        mention_sources(session)


def _mention_stored_counts(rows: Sequence[Row], asked_at: datetime, output: Output) -> None:
    if stored := [row for row in rows if row["counted_at"] < asked_at]:
        names = ", ".join(row["queue"] for row in stored[:_MOST_NAMED])
        more = f" and {len(stored) - _MOST_NAMED} more" if stored[_MOST_NAMED:] else ""
        age = length(asked_at - stored[0]["counted_at"])
        say(
            f"the tasks of {names}{more} were counted {age} ago;"
            " to count a queue now: rdq-runner queue show QUEUE",
            output.node,
        )


@command(queue, "show")
@_queue
def _show(session: CommandSession, output: Output, queue: str) -> None:
    """Show a queue with its settings and task counts.

    It also lists the retry policies of handlers, and where each value comes from.

    \b
    Example:
      rdq-runner queue show payments
    """
    show_queue(session, output, queue)


@command(queue, "create", changes=True)
@_queue
@settings_argument
def _create(session: CommandSession, output: Output, queue: str, settings: tuple[str, ...]) -> None:
    """Create a queue, or change the settings of an existing one.

    A value is JSON or plain text. 'queue show' prints all settings of a queue. The command says how
    often a failing task is now tried, and warns of a value that another setting cuts.

    \b
    Example:
      rdq-runner queue create payments max_attempts=4 backoff_base='30 seconds'
    """
    session.call("create_queue", queue=queue, settings=read_settings(settings))
    _confirm(session, output, queue, "is ready", settings)


@command(queue, "alter", changes=True)
@_queue
@settings_argument
def _alter(session: CommandSession, output: Output, queue: str, settings: tuple[str, ...]) -> None:
    """Change settings of a queue.

    They also apply to the tasks that are already in the queue. The value null resets a setting to
    its default. 'handlers' is merged by handler and key, and a null in it removes one.

    \b
    Example:
      rdq-runner queue alter payments lease='5 minutes' max_attempts=null
      rdq-runner queue alter payments lane_max_running=5 breaker='{"sample": 50}'
      rdq-runner queue alter payments handlers='{"refund": {"max_attempts": 30}}'
    """
    if not settings:
        raise click.UsageError("give at least one setting, such as max_attempts=6")
    session.call("alter_queue", queue=queue, settings=read_settings(settings))
    state = "is as it was" if session.is_unchanged else "was changed"
    _confirm(session, output, queue, state, settings)


@command(queue, "pause", changes=True)
@_queue
@click.option("--reason", help="Reason to show while the queue is paused.")
def _pause(session: CommandSession, output: Output, queue: str, reason: str | None) -> None:
    """Pause a queue, so that no worker claims tasks from it.

    Running tasks are completed, and new tasks can still be submitted.

    \b
    Example:
      rdq-runner queue pause payments --reason 'the bank is down'
    """
    session.call("pause_queue", queue=queue, reason=reason)
    row = _find(session, queue)
    why = f": {row['pause_reason']}" if row["pause_reason"] else ""
    undo = f"to resume it: rdq-runner queue resume {queue}"
    output.answer(row, session.now, f"queue {queue} is paused{why}", _counts(row), undo)


@command(queue, "resume", changes=True)
@_queue
@reason_option
def _resume(session: CommandSession, output: Output, queue: str, reason: str | None) -> None:
    """Resume a paused queue.

    \b
    Example:
      rdq-runner queue resume payments
    """
    session.call("resume_queue", queue=queue, reason=reason)
    row = _find(session, queue)
    output.answer(row, session.now, *session.if_changed(f"queue {queue} is resumed"), _counts(row))


@command(queue, "drop", changes=True)
@_queue
def _drop(session: CommandSession, output: Output, queue: str) -> None:
    """Delete an empty queue.

    A queue is empty if it has no tasks at all: none waiting, running, succeeded or dead. The
    endpoints of the queue are deleted too.

    \b
    Example:
      rdq-runner queue drop payments
    """
    session.call("drop_queue", queue=queue)
    for row in session.rows(queries.event_senders(queue)):
        warn(
            f"queue {row['queue']} still names {queue} in on_dead or on_event; change that setting"
        )
    if output.is_table:
        click.echo(f"queue {queue} was dropped")
    else:
        output.record({"queue": queue}, session.now)


@command(queue, "drop-policy", changes=True)
@_queue
@click.argument("handler")
def _drop_policy(session: CommandSession, output: Output, queue: str, handler: str) -> Exit:
    """Remove the retry policy that a handler's code has declared.

    Use it for a ban on repeats, which outlives its code, or for a handler that no worker has any
    more. A worker that still has the policy declares it again when it starts. Waiting tasks that
    have had more attempts than are then allowed become dead letters. The setting 'handlers' stays;
    change that with 'queue alter'.

    \b
    Example:
      rdq-runner queue drop-policy payments refund
    """
    dropped = session.call("drop_policy", queue=queue, handler=handler)
    said = (
        f"the policy that the code of handler {handler} has declared was dropped"
        if dropped
        else f"no code has declared a policy for handler {handler}; nothing was changed"
    )
    rest = []
    if handler in _find(session, queue)["handlers"]:
        removal = shlex.quote(f"handlers={json.dumps({handler: None})}")
        alter = f"rdq-runner queue alter {queue} {removal}"
        rest = [f"it still has values in the setting handlers; to remove them: {alter}"]
    output.answer(
        {"queue": queue, "handler": handler, "dropped": dropped}, session.now, said, *rest
    )
    return Exit.DONE if dropped else Exit.NOTHING


def table(rows: Sequence[Row], output: Output) -> tuple[Sequence[Row], Sequence[str]]:
    """Return the rows and columns of the table of queues; on a screen, those that fit in 80."""
    if not output.is_table or output.wide or not is_screen(console()):
        return rows, COLUMNS
    shown = [
        {
            **row,
            "retrying": f"~{row['retrying']}" if row["retrying_estimated"] else row["retrying"],
            "ok/min": row["succeeded_per_minute"],
            "running_for": row["oldest_attempt_age"],
            "dead": row["failed"],
            "oldest_dead_age": row["oldest_failed_age"],
        }
        for row in rows
    ]
    unused = [name for name in _RARE if not any(row[name] for row in shown)]
    columns = [name for name in _SCREEN_COLUMNS if name not in unused]
    if any((row["running_for"] or timedelta()) > timedelta(minutes=1) for row in shown):
        # A narrow screen has room for only the first age.
        columns.remove("running_for")
        columns.insert(columns.index("oldest_due_age"), "running_for")
    return shown, columns


def show_queue(session: CommandSession, output: Output, queue: str) -> None:
    """Print a queue, and the policies of its handlers.

    :raises CommandError: if it does not exist, or the role may not see it.
    """
    row = _find(session, queue)
    if since := row["paused_at"]:
        for pause in session.rows(queries.pauses(queue, since)):
            row["paused_by"] = pause["actor"]
    policies = session.query("handler_policies", queue=queue)
    if not output.is_table:
        output.record(row | {"policies": policies}, session.now)
        return
    output.record(row, session.now)
    if policies:
        click.echo("\nhandlers with a policy of their own:")
        rows = [worded(policy, length) for policy in policies]
        replace(output, wide=False).show(rows, [*rows[0]], session.now)
    mention_sources(session, queue)


def _confirm(
    session: CommandSession, output: Output, queue: str, state: str, settings: tuple[str, ...]
) -> None:
    """Print the settings that were given, as they are stored, and the schedule that results.

    Programs are given the whole queue.
    """
    shown = _find(session, queue)
    if output.is_table and not output.wide:
        click.echo(f"queue {queue} {state}; to see all settings: rdq-runner queue show {queue}")
        shown = {name: shown[name] for name, _, _ in (each.partition("=") for each in settings)}
    if shown:
        output.record(shown, session.now)
    if output.is_table:
        for row in session.query("describe_schedule", queue=queue):
            click.echo(wrapped(row["describe_schedule"], 2))


def _find(session: CommandSession, queue: str) -> Row:
    for row in session.rows(queries.queue(queue)):
        return row
    raise missing_queue(queue)


def _counts(row: Row) -> str:
    return "{in_flight} running, {due} due, {scheduled} scheduled, {dead} dead".format_map(row)


def missing_queue(queue: str) -> CommandError:
    """Return the error for a queue that does not exist."""
    return CommandError(
        f"queue {queue!r} does not exist",
        Exit.NOTHING,
        "To list the queues that you may see: rdq-runner queue list",
    )


def read_settings(settings: tuple[str, ...]) -> Jsonb | None:
    """Read settings: ``max_attempts=6``, ``lease='5 minutes'``, ``ladder='[10, 60]'``."""
    read: dict[str, Json] = {}
    for setting in settings:
        name, equals, text = setting.partition("=")
        if not equals:
            raise click.UsageError(f"{setting!r} is not a setting of the form NAME=VALUE")
        if name in read:
            raise click.UsageError(f"setting {name!r} is given twice")
        read[name] = _value(text)
    return Jsonb(read) if read else None


def _value(text: str) -> Json:
    if is_too_deep(text):
        return text
    try:
        value: Json = json.loads(text, parse_constant=str)
    except ValueError:
        return text
    return text if isinstance(value, float) and not isfinite(value) else value
