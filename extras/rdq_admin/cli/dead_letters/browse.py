"""``rdq-runner dlq`` list, groups, timeline, show and history: what died, and why."""

import sys
from collections.abc import Iterable
from datetime import datetime, timedelta
from functools import partial
from typing import Final
from uuid import UUID

import click
import psycopg

from rdq_admin.cli import why
from rdq_admin.cli.command import command, shortened_id
from rdq_admin.cli.dead_letters.left_out import mention_archive
from rdq_admin.cli.exits import CommandError
from rdq_admin.cli.failing_runners import mention_failing_runners
from rdq_admin.cli.flags import filter_options
from rdq_admin.cli.on_demand import OnDemand
from rdq_admin.cli.operate import checkpoints
from rdq_admin.cli.options import after_option, limit_option
from rdq_admin.cli.output.differences import of_edit
from rdq_admin.cli.output.json_text import Verbatim
from rdq_admin.cli.output.results import Output
from rdq_admin.cli.output.tables import console
from rdq_admin.cli.output.times import relative
from rdq_admin.cli.redaction import mention_redacted_attempts, mention_redaction
from rdq_admin.cli.runs.previews import show_contents
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.cli.sources import mention_way_back
from rdq_admin.cli.typed import Word, duration
from rdq_admin.operations import queries
from rdq_admin.operations.parsing.payloads import unframed
from rdq_admin.operations.statements import Arguments, filtered
from rdq_admin.operations.wording import origins, redaction, snoozes, stacks
from rdq_admin.operations.wording.answers import blame, exchange_fields, extra_attempt, is_resent
from rdq_runner.text.terminal import visible

_MOST_COMPARED_BYTES: Final = 64 * 1024
LIST_COLUMNS: Final = (
    *("task_id", "dead_at", "queue", "handler", "lane"),
    *("attempts", "dead_reason", "error_type", "message"),
)
GROUP_COLUMNS: Final = (
    *("fingerprint", "count", "growing", "handler", "code_versions", "first_dead_at"),
    *("error_classes", "last_dead_at", "share", "dead_reasons", "error_type", "sample_message"),
)
TOTAL_COLUMNS: Final = ("count", "share", "causes", "handlers", "code_versions", "error_types")
TIMELINE_COLUMNS: Final = (
    *("bucket_at", "count", "fingerprint"),
    *("code_version", "handler", "error_type"),
)
HISTORY_COLUMNS: Final = (
    *("attempt_no", "life", "outcome", "error_class", "finished_at"),
    *("code_version", "started_at", "runner", "error_type", "message"),
)
_SHOWN_FIRST: Final = (
    *("id", "queue", "handler", "lane", "status", "archived_at", "dead_at", "reason"),
    *("error_class", "error_type", "message", "fingerprint", "code_version", "attempts"),
)
_FRAME_STYLES: Final = {"application": "bold", "library": "dim", "text": ""}
# The most that one call of rdq.dead_letters returns.
_PAGE_ROWS: Final = 1000
# A longer payload is cut when it is shown with its task.
_PAYLOAD_CHARACTERS: Final = 4000
_HIDDEN: Final = "(hidden: it needs the capability inspector)"

_task_id = click.argument("task_id", type=shortened_id("task"))


@click.group(
    commands=OnDemand(
        **{"in-common": "rdq_admin.cli.dead_letters.causes:in_common"},
        standing="rdq_admin.cli.dead_letters.causes:standing",
        trends="rdq_admin.cli.dead_letters.causes:trends",
        versions="rdq_admin.cli.dead_letters.causes:versions",
        note="rdq_admin.cli.dead_letters.causes:note",
        notes="rdq_admin.cli.dead_letters.causes:notes",
        redrive="rdq_admin.cli.dead_letters.redrive:redrive_dead_letters",
        edit="rdq_admin.cli.dead_letters.edit:edit_dead_letter",
        revert="rdq_admin.cli.dead_letters.edit:revert_dead_letter",
        run="rdq_admin.cli.dead_letters.rehearse:rehearse",
        regroup="rdq_admin.cli.dead_letters.causes:regroup",
        skip="rdq_admin.cli.operate.lanes:skip",
        archive="rdq_admin.cli.dead_letters.archive:archive",
        archived="rdq_admin.cli.dead_letters.archive:archived",
        restore="rdq_admin.cli.dead_letters.archive:restore",
        purge="rdq_admin.cli.dead_letters.purge:purge",
        export="rdq_admin.cli.dead_letters.export:export",
        **{"import": "rdq_admin.cli.dead_letters.import_:import_"},
    )
)
def dlq() -> None:
    """List, inspect, redrive, archive and purge dead letters."""


@command(dlq, "list")
@filter_options
@limit_option()
@after_option
def _list(
    session: CommandSession, output: Output, filter_: Arguments, limit: int, after: str | None
) -> None:
    """List dead letters, newest first.

    \b
    Example:
      rdq-runner dlq list --queue payments --error-type '*Timeout*' --since 2h
    """
    filters = session.resolved(filter_)
    read = partial(filtered, "dlq_list", filters)
    rows: Iterable[Row] = session.pages(read, "page", _PAGE_ROWS, limit, after)
    # The rows are streamed only where a high limit may make them too many for the memory.
    if output.is_table or output.node or limit <= _PAGE_ROWS:
        rows = list(rows)
    output.table(rows, LIST_COLUMNS, session.now)
    if isinstance(rows, list):
        mention_redaction(session, output, filters, rows)
        output.offer_more(rows, limit)
        if not after:
            _explain_none(session, output, filters, rows)


@command(dlq, "groups")
@filter_options
@limit_option()
@after_option
@click.option(
    "--by",
    type=Word(["error-type", "handler", "code-version", "lane", "runner"]),
    help="Add up the causes that have this in common.",
)
def _groups(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    limit: int,
    after: str | None,
    by: str | None,
) -> None:
    """Group dead letters by cause, largest group first.

    A group shows how many tasks died of one cause, since when, with which code versions, and
    whether it is still growing. Each handler has its own groups; --by error-type joins them.

    \b
    Example:
      rdq-runner dlq groups --queue payments
      rdq-runner dlq groups --since 2h --by error-type
    """
    filters = session.resolved(filter_)
    if by is None:
        rows = session.rows(filtered("dlq_groups", filters, max_rows=limit, after=after))
        output.table(rows, GROUP_COLUMNS, session.now)
        if output.is_table and not output.node:
            show_contents(output, rows, err=True)
            mention_failing_runners(session, output, rows)
        mention_redaction(session, output, filters, rows)
        output.offer_more(rows, limit)
        if not after:
            _explain_none(session, output, filters, rows)
        return
    if after is not None:
        raise click.UsageError("--after and --by cannot be used together; raise --limit instead")
    key = by.replace("-", "_")
    rows = session.rows(filtered("dlq_totals", filters, group_by=key, max_rows=limit))
    if output.is_table:
        nameless = f"(no {by})" if by in ("lane", "runner") else None
        rows = [{key: row.pop("name") or nameless, **row} for row in rows]
    output.table(rows, [key, *(name for name in TOTAL_COLUMNS if name != f"{key}s")], session.now)
    if output.node:
        output.offer_more(rows, limit)
    mention_redaction(session, output, filters, ())
    _explain_none(session, output, filters, rows)


@command(dlq, "timeline")
@filter_options
@click.option(
    "--bucket",
    type=duration,
    metavar="DURATION",
    help="Length of a bucket, from 1m to 1d.  [default: 1h]",
)
@limit_option(1000)
def _timeline(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    bucket: timedelta | None,
    limit: int,
) -> None:
    """Count dead letters by time and cause, newest first.

    If a cause first appears together with a new code version, a deploy has probably caused it.
    Without --since, it shows the last 24 hours, or 7 days if a bucket is longer than an hour.

    \b
    Example:
      rdq-runner dlq timeline --queue payments --bucket 5m --since 3h
    """
    filters = session.resolved(filter_)
    rows = session.rows(filtered("dlq_timeline", filters, bucket=bucket, max_rows=limit))
    output.table(rows, TIMELINE_COLUMNS, session.now)
    say_if_cut(rows)
    mention_redaction(session, output, filters, ())
    _explain_none(session, output, filters, rows)


@command(dlq, "show")
@_task_id
@click.option("--payload", is_flag=True, help="Print only the payload, byte for byte.")
def _show(session: CommandSession, output: Output, task_id: UUID, payload: bool) -> None:
    """Show a task with its payload, its last error and its last edit.

    \b
    Example:
      rdq-runner dlq show 01980000-0000-7000-8000-000000000000
      rdq-runner dlq show 01980000-0000-7000-8000-000000000000 --payload
    """
    if payload:
        _write(payload_of(envelope := without_history(session, task_id)))
        if envelope.get("redacted"):
            click.echo("this is not the whole payload: the queue redacts it", err=True)
    elif output.is_table:
        envelope = without_history(session, task_id)
        if pairs := origins.described(session.call("origin_of", task_id=task_id)):
            envelope["at_broker"] = "\n".join(visible(f"{name}: {value}") for name, value in pairs)
        envelope |= checkpoints.described(session, output, task_id)
        attempts = last_attempts(session, task_id)
        _describe(envelope, attempts, output, session.now)
        _describe_edit(session, task_id)
        mention_redacted_attempts(attempts)
        why.mention(session, task_id)
        mention_way_back(session, task_id)
    else:
        row = session.row(queries.envelope(task_id))
        saved = {name: Verbatim(row[name]) for name in ("checkpoint", "result") if row[name]}
        output.record(row["envelope"] | saved, session.now)


@command(dlq, "history")
@_task_id
def _history(session: CommandSession, output: Output, task_id: UUID) -> None:
    """List every attempt of a task, oldest first.

    Snoozes that follow each other share one row. With --wide, it lists each of them, and also
    shows the stack traces.

    \b
    Example:
      rdq-runner dlq history 01980000-0000-7000-8000-000000000000
    """
    rows = attempts = session.query("history", task_id=task_id)
    if output.is_table:
        rows = [*map(snoozes.named, rows)] if output.wide else snoozes.folded(rows)
        for row in rows:
            row["detail"] = redaction.unmarked(row["detail"])
            blamed = blame(row["outcome"], row["detail"])
            row["message"] = blamed or row["message"] or _presumption(row)
            if is_resent(row["detail"]):
                row["message"] = f"(sent twice) {row['message'] or ''}".rstrip()
            if extra := extra_attempt(row["detail"]):
                row["message"] = f"({extra}) {row['message'] or ''}"
            if row.get("times", 1) > 1:
                since = f"{row['times']} times, from attempt {row['first_no']}"
                row["message"] = f"({since}) {row['message'] or ''}"
    output.table(rows, HISTORY_COLUMNS, session.now)
    if output.is_table:
        mention_redacted_attempts(attempts)


def say_if_cut(rows: list[Row]) -> None:
    """Say so if the database has left rows out."""
    if rows and rows[0]["cut"]:
        click.echo("there are more rows; raise --limit, or narrow the filter", err=True)


def without_history(session: CommandSession, task_id: UUID) -> Row:
    """Return the brief envelope, with the payload as bytes if the role may see it."""
    # In this order, a redrive in between makes the life too old, and a precondition on it fails.
    envelope: Row = session.call("envelope", task_id=task_id, brief=True)
    try:
        [row] = session.query("payload", task_id=task_id)
    except psycopg.Error as error:
        if error.sqlstate not in ("RD007", "42501"):
            raise
        return envelope
    return envelope | {"payload": row["payload"]} | ({"redacted": True} if row["redacted"] else {})


def last_attempts(session: CommandSession, task_id: UUID) -> list[Row]:
    """Return the end of a history, back to an attempt that was not released, if there is one."""
    read = partial(session.query, "history", task_id=task_id, max_rows=20)
    attempts = page = read()
    while page and all(attempt["outcome"] == "RELEASED" for attempt in page):
        page = read(before=page[0]["attempt_no"])
        attempts = page + attempts
    return attempts


def payload_of(envelope: Row) -> bytes:
    """Return the payload of `without_history`; raise a `CommandError` if there is none."""
    if "payload" not in envelope:
        raise CommandError(
            f"your role may not see the payloads of queue {envelope['queue']!r}",
            hint="An admin can give it the capability inspector, with rdq.grant_access.",
        )
    return bytes(envelope["payload"])


def readable(payload: bytes) -> str:
    """Return a payload as text, cut if it is long; of a binary one, return the size."""
    try:
        text = unframed(payload).decode()
    except UnicodeDecodeError:
        return f"{len(payload)} bytes of binary data"
    if len(text) <= _PAYLOAD_CHARACTERS:
        return text
    return f"{text[:_PAYLOAD_CHARACTERS]}… ({len(payload)} bytes in total)"


def _explain_none(session: CommandSession, output: Output, filters: Row, rows: list[Row]) -> None:
    if output.is_table and not rows:
        mention_archive(session, filters, "see 'rdq-runner dlq archived'")


def _presumption(attempt: Row) -> str | None:
    """Say that a success is only presumed, and which task has proved it wrong."""
    detail = attempt["detail"] if attempt.get("outcome") == "SUCCEEDED" else None
    if not (isinstance(detail, dict) and detail.get("presumed")):
        return None
    if late := detail.get("came_back_as"):
        return f"presumed, but it failed later, as {late}"
    return "presumed: it did not come back"


def _describe(envelope: Row, attempts: list[Row], output: Output, now: datetime) -> None:
    """Print a task for people, and below it the stack of its last attempt."""
    from rich.text import Text

    # A release says nothing about the cause.
    ended = [attempt for attempt in attempts if attempt["outcome"] != "RELEASED"]
    last = ended[-1] if ended else {}
    shown = dict.fromkeys(_SHOWN_FIRST) | envelope | (envelope["dead"] or {})
    has_snoozed = bool(attempts) and snoozes.is_snooze(attempts[-1])
    died_waiting = has_snoozed and shown["error_type"] == snoozes.SNOOZED
    if has_snoozed and not died_waiting:
        shown["snoozed"] = snoozes.summary(attempts[-1])
    if last and (died_waiting or (has_snoozed and not envelope["dead"])):
        # That failure is not why it waits or has died, but the stack below belongs to it.
        error = filter(None, [last["error_type"] or last["outcome"], last["message"]])
        shown["last_failure"] = ": ".join([f"attempt {last['attempt_no']}", *error])
    elif last and shown["reason"] != "UNROUTABLE":
        # A task that waits has no dead letter, and a dead letter only the start of the message.
        shown |= {name: last[name] for name in ("error_class", "message")}
        shown["error_type"] = last["error_type"] or shown["error_type"]
    for name in ("dead", "payload", "envelope_version"):
        shown.pop(name, None)
    shown["message"] = shown["message"] or _presumption(last)
    shown |= exchange_fields(last.get("detail"))
    if why := blame(last.get("outcome"), last.get("detail")):
        shown["blame"] = why
    if not died_waiting and (extra := extra_attempt(last.get("detail"))):
        shown["last_attempt"] = extra
        if dead := envelope["dead"]:
            shown["died_of"] = ": ".join(filter(None, [dead["error_type"], dead["message"]]))
    if "withheld" in shown:  # errors are shown in part, and a line of its own says so
        shown["withheld"] = [key for key in envelope["withheld"] if key != "errors"]
    shown["attempts"] = attempts[-1]["attempt_no"] if attempts else 0
    shown["payload"] = readable(payload_of(envelope)) if "payload" in envelope else _HIDDEN
    shown |= {n: datetime.fromisoformat(v) for n, v in shown.items() if v and n.endswith("_at")}
    if not output.wide:
        shown["blocks"] = shown.get("blocks") and "its lane, until it is redriven or skipped"
        shown = {name: value for name, value in shown.items() if value and name != "seq"}
    stack = [
        (visible(part.text, keep="\n\t"), _FRAME_STYLES[part.kind])
        for part in stacks.parts((last.get("stack") or "").rstrip())
    ]
    output.record(shown, now, *([Text.assemble(*stack)] if stack else []))


def _describe_edit(session: CommandSession, task_id: UUID) -> None:
    """Print what the last edit of a task has changed, as far as the role may see it."""
    for row in session.rows(queries.shown_edit(task_id, None, _MOST_COMPARED_BYTES)):
        deed = "an edit was undone" if row["action"] == "revert" else "edited"
        who = f"{deed} by {row['actor']}, {relative(row['at'], session.now)}"
        click.echo("\n" + visible(": ".join(filter(None, [who, row["reason"]]))))
        for line in of_edit(row["before"], row["after"] or {}):
            console().print(line, soft_wrap=True)
        if row["is_long"]:
            click.echo(f"too long to compare; see rdq-runner audit --task {task_id} --wide")


def _write(payload: bytes) -> None:
    if sys.stdout.isatty():
        click.echo(visible(payload.decode(errors="backslashreplace"), keep="\n\t"))
    else:
        sys.stdout.buffer.write(payload)
