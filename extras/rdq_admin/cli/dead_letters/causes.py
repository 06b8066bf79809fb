"""``rdq-runner causes``, and ``dlq`` standing, in-common, trends, versions, note(s), regroup."""

from collections.abc import Iterator, Sequence
from datetime import timedelta
from math import ceil
from typing import Final, NamedTuple

import click

from rdq_admin.cli.all_nodes import for_all_nodes
from rdq_admin.cli.command import command
from rdq_admin.cli.dead_letters.browse import say_if_cut
from rdq_admin.cli.failing_runners import mention_failing_runners
from rdq_admin.cli.flags import filter_options, trend_options
from rdq_admin.cli.options import after_option, limit_option, reason_option
from rdq_admin.cli.output.results import Output, say, wrapped
from rdq_admin.cli.redaction import mention_redaction
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.cli.typed import Word, duration, past
from rdq_admin.operations import recovery
from rdq_admin.operations.parsing.times import Moment
from rdq_admin.operations.statements import Arguments, filtered, query
from rdq_admin.operations.wording.answers import error_title
from rdq_admin.operations.wording.excerpts import with_ellipsis
from rdq_runner.text.terminal import visible

_CAUSE_COLUMNS: Final = (
    *("fingerprint", "failing", "dead", "queue", "handler", "lanes", "last_failed_at"),
    *("error_type", "message"),
)
_STANDING_COLUMNS: Final = ("queue", "lane", "standing", "dead_letters", "retrying", "summary")
# The standing of a cause reads up to 10,000 of its tasks.
# Their reasons may warn that work has taken effect, so each cause has its own.
_CAUTIONING_CODES: Final = ("dead", "over")
_MOST_STANDINGS: Final = 3
_SHARES: Final = ("share", "usual_share")
_TREND_COLUMNS: Final = ("name", "count", "growing", "trend", "last_dead_at")
_VERSION_COLUMNS: Final = ("code_version", "attempts", "successes", "at_least", "looked_back_to")
_NOTE_COLUMNS: Final = ("fingerprint", "queue", "state", "resolved_in", "ticket_url", "note")
_BARS: Final = "·▁▂▃▄▅▆▇█"


@command(None, "causes")
@filter_options
@limit_option()
@after_option
def causes(
    session: CommandSession, output: Output, filter_: Arguments, limit: int, after: str | None
) -> None:
    """Show what is wrong: failing and dead tasks, by cause.

    A failing task waits for a retry. Failures that differ only by a name are one cause, whose
    message has <*>. To select a cause in 'retry-now' and the 'dlq' commands, give --queue, and
    its fingerprint as --cause. A warning names any runner that fails where others succeed.

    Below the table, it names each cause that needs a person, and then each that rdq is recovering,
    with its latest error if that is another. It also says how the three largest stand.

    \b
    Example:
      rdq-runner causes
      rdq-runner causes --queue payments --since 2h
    """
    which = session.resolved(filter_)
    if output.is_table:
        rows = session.rows(filtered("causes", which, max_rows=limit, after=after))
    else:
        rows = session.rows(recovery.advised_causes(which, max_rows=limit, after=after))
    is_marked = output.is_table and not all(row["exact"] for row in rows)
    if is_marked:
        rows = [{**r, "failing": f"{'~' * (not r['exact'])}{r['failing']}".rjust(8)} for r in rows]
    output.table(map(_for_people, rows) if output.is_table else rows, _CAUSE_COLUMNS, session.now)
    if output.is_table and any(row["cause"] not in row["fingerprints"] for row in rows):
        say("a cause with <*> folds several fingerprints; select it with --queue and --cause")
    if is_marked:
        click.echo("~ estimated from a sample, which may miss a rare cause", err=True)
    mention_redaction(session, output, which, rows)
    if output.is_table and rows:
        _explain(session, output, rows, filter_.get("lane"))
    mention_failing_runners(session, output, rows)
    output.offer_more(rows, limit)


def _for_people(cause: Row) -> Row:
    """Mark a cut message, and give the key ``cause`` the heading that it has in other tables."""
    cause = {**cause, "message": with_ellipsis(cause["message"])}
    return {"fingerprint" if name == "cause" else name: value for name, value in cause.items()}


class _Paragraph(NamedTuple):
    """What is said below the table of one cause, or of several that have only the same advice."""

    headings: list[str]
    advice: list[Row]
    facts: list[str]
    command: str | None


def _explain(session: CommandSession, output: Output, causes: Sequence[Row], lane: object) -> None:
    """Say on stderr what is left to a person, and how the causes stand and recover."""
    paragraphs = _paragraphs(session, output, causes, lane)
    reasons_given = set()
    for each in sorted(paragraphs, key=lambda each: not recovery.needs_person(each.advice)):
        texts = []
        for row in each.advice:
            is_known = row["reason"] in reasons_given and row["code"] not in _CAUTIONING_CODES
            reason = "" if is_known else f" {row['reason']}"
            reasons_given.add(row["reason"])
            texts.append(f"{'needs a person: ' * row['needs_person']}{row['action']}{reason}")
        lines = ["", *(wrapped(visible(text), 4, err=True) for text in each.headings)]
        lines += [f"  {wrapped(visible(text), 4, err=True)}" for text in texts + each.facts]
        if each.command:
            lines.append(f"  all lanes: {each.command}")
        click.echo("\n".join(lines), err=True)


def _paragraphs(
    session: CommandSession, output: Output, causes: Sequence[Row], lane: object
) -> list[_Paragraph]:
    recoveries = {row["place"]: row for row in session.rows(recovery.first_of_each(causes, lane))}
    advice = session.rows(recovery.advice(causes, lane))
    paragraphs: dict[object, _Paragraph] = {}
    for place, cause in enumerate(causes):
        which = {"queue": cause["queue"], "fingerprints": cause["fingerprints"], "lane": lane}
        lanes = session.rows(recovery.standing(which, 2)) if place < _MOST_STANDINGS else []
        rows = [*lanes[:1], *([recoveries[place]] if place in recoveries else [])]
        its_advice = [row for row in advice if row["place"] == place]
        facts = list(_facts(rows, its_advice))
        if not facts and not its_advice:
            continue
        words = "rdq-runner dlq standing --queue {queue} --cause {cause}".format_map(cause)
        words = for_all_nodes(words) if output.node else words
        key = place if facts else tuple((row["action"], row["reason"]) for row in its_advice)
        paragraphs.setdefault(key, _Paragraph([], its_advice, facts, words if lanes[1:] else None))
        paragraphs[key].headings.append(_heading(cause, causes, output.node))
    return list(paragraphs.values())


def _heading(cause: Row, causes: Sequence[Row], node: str | None) -> str:
    name = f"cause {cause['cause']}"
    if sum(other["cause"] == cause["cause"] for other in causes) > 1:
        name += f" in {cause['queue']}"
    if node:
        name += f" on {node}"
    return f"{name}: {error_title(cause['error_type'], cause['message'])} in {cause['handler']}"


def _facts(rows: Sequence[Row], advice: Sequence[Row]) -> Iterator[str]:
    """Yield a cause's latest errors, and the summaries of its first lanes."""
    for error in recovery.latest_errors(advice):
        yield f"latest error: {error}"
    for row in rows:
        where = f"lane {row['lane']!r}: " if row["lane"] else ""
        yield where + recovery.without_errors(row["summary"], advice)


@command(None, "standing")
@filter_options
@limit_option()
def standing(session: CommandSession, output: Output, filter_: Arguments, limit: int) -> None:
    """Say for each lane whether a cause goes on or is over.

    Give --queue and --cause, or --fingerprint. 'standing' is ONGOING, FIX_FAILED, UNKNOWN, or OVER
    if it is probably over. The worst lanes come first.

    \b
    Example:
      rdq-runner dlq standing --queue payments --cause 0123456789abcdef
    """
    rows = session.rows(recovery.standing(session.resolved(filter_), limit))
    output.table(rows, _STANDING_COLUMNS, session.now)
    mention_redaction(session, output, filter_, rows)
    output.offer_higher_limit(rows, limit)


@command(None, "in-common", needs="inspector")
@filter_options
def in_common(session: CommandSession, output: Output, filter_: Arguments) -> None:
    """Show what the payloads of failed tasks share.

    It lists what is frequent among them, and rare among the successes of their handler. Give a
    row to --where as FIELD=VALUE.

    \b
    Example:
      rdq-runner dlq in-common --queue payments
    """
    rows = session.rows(filtered("dlq_in_common", session.resolved(filter_)))
    for row in rows:
        row |= {name: float(row[name]) for name in _SHARES if row[name] is not None}
        if output.is_table:
            row |= {name: f"{row[name]:5.0%}" for name in _SHARES if row[name] is not None}
    if rows or not output.is_table:
        output.table(rows, ("field", "value", *_SHARES), session.now)
    else:
        click.echo("nothing stands out")


@command(None, "trends")
@trend_options
@click.option("--bucket", type=duration, metavar="DURATION", help="From 1h to 1d.  [default: 1h]")
@click.option(
    "--by", type=Word(["queue", "code-version"]), help="A row for each, not for each cause."
)
@limit_option()
def trends(
    session: CommandSession,
    output: Output,
    filter_: Arguments,
    bucket: timedelta | None,
    by: str | None,
    limit: int,
) -> None:
    """Count deaths by the hour, also redriven or purged ones.

    These counts have no lanes and messages; 'dlq timeline' can select by them.

    They are kept for 90 days. Cancels count only with --dead-reason CANCELLED.

    \b
    Example:
      rdq-runner dlq trends --queue payments --by code-version
    """
    filters = session.resolved(filter_)
    group_by = by and by.replace("-", "_")
    rows = session.rows(
        filtered("dead_letter_trends", filters, bucket=bucket, group_by=group_by, max_rows=limit)
    )
    if output.is_table:
        rows = [{**row, "trend": _sparkline(row["counts"])} for row in rows]
    output.table(rows, _TREND_COLUMNS + (() if by else ("handler", "error_type")), session.now)
    say_if_cut(rows)


@command(None, "versions")
@click.argument("queue")
@click.option("--handler", help="Handler name.")
@click.option("--since", type=past, metavar="TIME", help="Count from this time.  [default: 24h]")
def versions(
    session: CommandSession, output: Output, queue: str, handler: str | None, since: Moment | None
) -> None:
    """Count the attempts and successes of each code version.

    Only the latest tasks are read. If there are more, the figures are marked as 'at least'.

    \b
    Example:
      rdq-runner dlq versions payments --handler charge
    """
    rows = session.query(
        "code_versions", queue=queue, handler=handler, since=session.resolve(since)
    )
    output.table(rows, _VERSION_COLUMNS, session.now)


@command(None, "note", changes=True)
@click.argument("queue")
@click.argument("fingerprint")
@click.option(
    "--state",
    type=Word(["OPEN", "ACKNOWLEDGED", "RESOLVED"]),
    help="How far the cause has been dealt with.",
)
@click.option("--ticket-url", metavar="URL", help="Link to a ticket.")
@click.option("--note", help="What others should know.")
@click.option("--resolved-in", metavar="VERSION", help="Code version that has the fix.")
def note(
    session: CommandSession, output: Output, queue: str, fingerprint: str, **changes: str | None
) -> None:
    """Acknowledge or resolve a cause, or link it to a ticket.

    What you leave out stays as it is. An empty text removes the link or the note.

    \b
    Example:
      rdq-runner dlq note payments 0123456789abcdef --resolved-in v13
    """
    with session.transaction():
        session.call("note_cause", queue=queue, fingerprint=fingerprint, **changes)
        rows = session.query("cause_notes", queue=queue, fingerprints=[fingerprint])
    output.table(rows, _NOTE_COLUMNS, session.now)


@command(None, "notes")
@click.option("--queue", help="Queue name.")
@limit_option()
def notes(session: CommandSession, output: Output, queue: str | None, limit: int) -> None:
    """List the notes on causes, and show which causes have come back.

    \b
    Example:
      rdq-runner dlq notes --queue payments
    """
    rows = session.query("cause_notes", queue=queue, max_rows=limit)
    output.table(rows, _NOTE_COLUMNS, session.now)


@command(None, "regroup", changes=True)
@click.option("--queue", required=True, help="The queue whose dead letters to regroup.")
@reason_option
def regroup(session: CommandSession, output: Output, queue: str, reason: str | None) -> None:
    """Group old dead letters by today's rule for causes.

    Trends move along, and notes are copied. Each batch of 1,000 commits by itself, so it is safe to
    interrupt the command and to repeat it. Dead letters that are locked are skipped.

    \b
    Example:
      rdq-runner dlq regroup --queue payments --reason upgrade
    """
    totals = {"examined": 0, "regrouped": 0, "skipped": 0}
    after = None
    while True:
        row = session.row(query("regroup", queue=queue, after=after, reason=reason))
        totals = {name: total + row[name] for name, total in totals.items()}
        if (after := row["page"]) is None:
            break
    output.record({"queue": queue, **totals}, session.now)


def _sparkline(counts: list[int]) -> str:
    most = max(counts)
    return "".join(_BARS[ceil(count / most * (len(_BARS) - 1))] for count in counts)
