"""``rdq-runner erase``: searches for a person's terms, shows what it has found, asks, and erases.

The terms are personal data, and a command's output ends up in mails and logs. So they and the
reason are sent as a `Secret`, no message repeats them, and only a terminal gets to see errors
and excerpts of payloads.
"""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final
from uuid import UUID

import click
import psycopg

from rdq_admin.cli.command import command, on_terminal
from rdq_admin.cli.exits import Exit
from rdq_admin.cli.operate.search import Search, masked
from rdq_admin.cli.options import Confirmation, confirmation_options
from rdq_admin.cli.output.results import Output, counted, say, wrapped
from rdq_admin.cli.output.tables import console, is_screen
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.cli.typed import whole_id
from rdq_admin.operations import limits, queries
from rdq_admin.operations.parsing import files
from rdq_admin.operations.statements import NO_TIME_LIMIT, Secret, query
from rdq_admin.operations.wording.erasures import doubts_first, fields, is_resuming, rarest_first

_MOST_SHOWN: Final = 10
_MOST_KEPT: Final = 100
_MOST_BYTES: Final = 2**20
_TABLE: Final = re.compile(r"""^(["'`]|# )|[,;]""")
_HEADING: Final = re.compile(
    r"(?i)((customer|user|full|e?-?mail|address|name|id|term)(e?s)?[ _]?)+$"
)
_ADDRESS_OR_NUMBER: Final = re.compile(r"[@\d]")
_OTHERS: Final = (
    "may be somebody else's: only an error quotes a term, or it is part of a longer word, number,"
    " text or address. Whole terms in errors are masked. To erase such a task too, add --id ID."
)
_KEPT: Final = (
    "these still have a term: it may be somebody else's, or to erase it would change what they do."
    " Look at each. Then change it, or erase again with --id or with the longer text as a term:"
)
_CHECKPOINTS: Final = (
    "these have a term in their checkpoint, and are left because they may still have work for"
    " other people. Erase again when they have moved on, or replace the checkpoint of a dead letter"
    " with 'rdq-runner task checkpoint ID --set JSON'. To erase the whole task, add --id ID:"
)
_BEYOND: Final = (
    "rdq cannot erase WAL, backups, exports, or what was already sent, and does not look into"
    " base64 or encrypted values."
)


@dataclass(frozen=True)
class _Found:
    """What the search has found.

    :param tasks: those to erase.
    :param others: the hits that do not carry a term.
    :param per_term: how many tasks carry each, which shows a typo, and a term that is too common.
    """

    tasks: list[Row]
    others: list[Row]
    per_term: list[int]


def _terms(_context: click.Context, _argument: click.Parameter, typed: Sequence[str]) -> list[str]:
    """Read the terms, and check them here, because SQL would read every task to accept them."""
    terms = [term for term in typed if term != "-"] + (_from_stdin() if "-" in typed else [])
    if len(set(terms)) > limits.MOST_TERMS:
        raise click.BadParameter(f"there are more than {limits.MOST_TERMS} terms")
    for number, term in enumerate(terms, 1):
        if not limits.SHORTEST_TERM <= len(term) <= limits.LONGEST_TERM or term != term.strip():
            raise click.BadParameter(
                f"term {number} must have {limits.SHORTEST_TERM} to {limits.LONGEST_TERM}"
                " characters, and no space at either end"
            )
        if re.search("[\0\ud800-\udfff]", term):
            raise click.BadParameter(f"term {number} is not valid text in this system's encoding")
    return [*dict.fromkeys(terms)]


def _from_stdin() -> list[str]:
    if on_terminal():
        click.echo("type the terms, one a line, and then Ctrl-D", err=True)
    try:
        with click.open_file("-", "rb") as file:
            text = files.decoded(files.read(file, _MOST_BYTES))
    except (OSError, RuntimeError, ValueError) as error:
        raise click.BadParameter(f"stdin: {error}") from error
    # Files that were joined have a byte order mark in the middle.
    lines = (line.removeprefix("\ufeff").strip() for line in re.split("[\r\n]", text))
    if not (terms := [line for line in lines if line]):
        raise click.BadParameter("stdin has no term")
    # Mere words above addresses or numbers are a heading or a title, in whatever language.
    is_titled = not _ADDRESS_OR_NUMBER.search(terms[0]) and any(
        map(_ADDRESS_OR_NUMBER.search, terms)
    )
    for number, term in enumerate(terms, 1):
        if is_titled or _TABLE.search(term) or not term.isprintable() or _HEADING.match(term):
            raise click.BadParameter(
                f"term {number} of stdin may be a heading or a comment, or has quotes, columns or"
                " an invisible character; give one bare term a line, or this one as an argument"
            )
    return terms


@command(None, "erase", changes=True)
@click.argument("terms", nargs=-1, metavar="[TERM]...", callback=_terms)
@click.option(
    "--id",
    "task_ids",
    type=whole_id,
    multiple=True,
    metavar="ID",
    help="Erase this task too, also if it was purged. Repeatable.",
)
@click.option(
    "--keep",
    type=whole_id,
    multiple=True,
    metavar="ID",
    help="Leave this task out, because it is somebody else's. Repeatable.",
)
@confirmation_options("Show what would be erased, and change nothing.")
def erase(
    session: CommandSession,
    output: Output,
    terms: list[str],
    task_ids: Sequence[UUID],
    keep: Sequence[UUID],
    confirmation: Confirmation,
) -> Exit | None:
    """Erase a person's tasks, and every copy of them.

    It searches all tasks for each TERM, such as an address, shows those that were submitted with
    one, and asks for confirmation. It deletes them whatever their status, with the events about
    them, and masks the terms in errors, notes, reasons and the audit. It needs an admin.

    In an address, upper and lower case are the same. A doubtful match, such as 4711 in 52.4711 or
    order-4711, is kept. If a term stays somewhere, or a queue or payload could not be read, the
    command says so, and exits with 8.

    The TERM - reads terms from stdin, one a line, which keeps them out of the shell's history and
    the list of processes. From a pipe or a file, that needs --yes.

    \b
    Example:
      rdq-runner erase kim@shop.example --reason 'ticket 4711'
    """
    if not terms and not task_ids:
        raise click.UsageError("give a TERM or --id")
    if set(keep) & set(task_ids):
        raise click.UsageError("--id and --keep name the same task")
    _unhurried(session, "erase_many", task_ids=[], dry_run=True)  # refuses who is no admin
    found = _find(session, terms, task_ids, {str(task_id) for task_id in keep})
    ids = [UUID(task["id"]) for task in found.tasks]
    result = _erase(session, ids, terms, confirmation.reason, dry_run=True)
    dry_run = confirmation.dry_run
    is_change = bool(result["erased"] or result["events"] or result["masked"])
    if output.is_table or not dry_run:
        _preview(session, output, found, result, terms, err=not dry_run)
    is_done = is_change and not dry_run
    if is_done:
        if not confirmation.ask(_question(result)):
            return Exit.REFUSED
        result = _erase(session, ids, terms, confirmation.reason, dry_run=False)
    record = result | {
        "dry_run": not is_done,
        "tasks": _without_errors(found.tasks),
        "others": _without_errors(found.others),
    }
    if is_done:
        caveat = ["may be incomplete: something was kept or not read"] if result["kept"] else []
        output.answer(record, session.now, *_counts(result, "erased", "masked"), *caveat)
        _show_kept(session, output, result["kept"], err=True)
        say(_BEYOND)
        return Exit.FOUND if result["kept"] else None
    if not output.is_table:
        output.record(record, session.now)
    return Exit.WOULD_CHANGE if is_change else Exit.FOUND if result["kept"] else Exit.NOTHING


def _unhurried(session: CommandSession, function: str, /, **arguments: object) -> Row:
    """Call a function that may read every task, whatever time limit the role has."""
    with session.transaction():
        session.rows(NO_TIME_LIMIT)
        return session.row(query(function, **arguments))


def _find(
    session: CommandSession, terms: Sequence[str], task_ids: Sequence[UUID], keep: set[str]
) -> _Found:
    hits: list[Row] = []
    per_term = []
    for term in terms:
        search = Search()
        search.read(partial(_unhurried, session, "search", term=Secret(term), status="ALL"))
        hits += [hit for hit in search.hits if hit["kind"] == "task"]
        per_term.append(sum(bool(hit.get("carries")) for hit in search.hits))
    # With a mistyped id, the task that was meant would be erased.
    if unknown := keep - {hit["id"] for hit in hits}:
        raise click.UsageError(f"--keep {min(unknown)} is none of the tasks that have a term")
    hits = _merged([hit for hit in hits if hit["id"] not in keep])
    named = session.rows(queries.statuses(task_ids)) if task_ids else []
    tasks = {row["id"]: row | {"found_in": "--id"} for row in named}
    tasks |= {hit["id"]: hit for hit in hits if hit["carries"] and hit["id"] not in tasks}
    others = {hit["id"]: hit for hit in hits if hit["id"] not in tasks}
    # An event is erased with the task that it is about, or else masked.
    others = {key: hit for key, hit in others.items() if hit["found_in"] != "event"}
    return _Found(_safe([*tasks.values()], terms), _safe([*others.values()], terms), per_term)


def _merged(hits: list[Row]) -> list[Row]:
    """Return one hit for each task, with the matches of all the terms that decide about it."""
    merged: dict[str, Row] = {}
    for hit in sorted(hits, key=lambda hit: not hit["carries"]):
        first = merged.setdefault(hit["id"], hit | {"matches": []})
        if first["carries"] == hit["carries"]:
            first["matches"] += hit.get("matches", [])
    return [*merged.values()]


def _erase(
    session: CommandSession, ids: list[UUID], terms: list[str], reason: str | None, *, dry_run: bool
) -> Row:
    """Call ``rdq.erase_many`` as often as the ids need, and return the sum of its answers."""
    secrets = {name: Secret(v) for name, v in (("terms", terms), ("reason", reason)) if v}
    counts = Counter(erased=0, events=0, unknown=0)
    masks: Counter[str] = Counter()
    for start in range(0, len(ids) or 1, limits.MOST_ERASED):
        some = ids[start : start + limits.MOST_ERASED]
        try:
            row = _unhurried(session, "erase_many", task_ids=some, **secrets, dry_run=dry_run)
        except KeyboardInterrupt, psycopg.Error:
            if not dry_run:
                say(f"stopped after {counted(counts['erased'], 'task')}; run it again to finish")
            raise
        counts.update({name: row[name] for name in counts})
        masks.update(row["masked"])
    # In a dry run, each call also lists the tasks of the other calls.
    gone = {str(task_id) for task_id in ids}
    kept = [each for each in row["kept"] if each["kind"] == "unread" or each["id"] not in gone]
    return {**counts, "masked": dict(masks), "kept": _safe(kept, terms)}


def _preview(
    session: CommandSession,
    output: Output,
    found: _Found,
    result: Row,
    terms: Sequence[str],
    *,
    err: bool,
) -> None:
    def tell(text: str) -> None:
        click.echo(wrapped(text, 0, err=err), err=err)

    def show(rows: list[Row], *columns: str) -> None:
        shown = rows[:_MOST_SHOWN]
        lines = [row | match for row in shown for match in row.get("matches") or [{"field": None}]]
        if any(line["field"] for line in lines):
            columns += ("field",)
        if is_screen(console(err=err)):
            columns += ("excerpt",)
            for line in lines:
                line["excerpt"] = masked(line.get("excerpt") or line.get("summary") or "", terms)
        output.show(lines, ("id", "queue", *columns), session.now, err=err)
        if more := len(rows) - len(shown):
            tell(f"and {more} more; --dry-run --json lists all")
        tell("")

    if len(terms) > 1:
        tell("; ".join(f"term {n}: {counted(c, 'task')}" for n, c in enumerate(found.per_term, 1)))
    if found.tasks:
        tell(f"{counted(len(found.tasks), 'task')} to erase:")
        groups = Counter(
            (task["queue"] or "", task["status"] or "", ", ".join(fields(task)))
            for task in found.tasks
        )
        names = ("queue", "status", "tasks", "fields")
        rows = [
            dict(zip(names, (queue, status, count, fields), strict=True))
            for (queue, status, fields), count in sorted(groups.items())
        ]
        output.show(rows, names, session.now, err=err)
        tell("")
        show(rarest_first(found.tasks), "status", "found_in")
        if terms:
            tell("To leave a task out, add --keep ID.")
            tell("")
    else:
        tell("no task to erase")
    others = doubts_first(found.others, result["kept"])
    if others:
        tell(f"{counted(len(others), 'task')} kept that {_OTHERS}")
        show(others, "found_in")
    for line in _counts(result, "to erase", "to mask"):
        tell(line)
    listed = {task["id"] for task in others[:_MOST_SHOWN]}
    rest = [k for k in result["kept"] if k["kind"] != "doubtful" or k["id"] not in listed]
    _show_kept(session, output, rest, err=err)


def _show_kept(session: CommandSession, output: Output, kept: list[Row], *, err: bool) -> None:
    for gap in kept:
        if gap["kind"] == "unread":
            click.echo(wrapped(f"not read: {_unread(gap)}", 0, err=err), err=err)
    resuming = [each for each in kept if is_resuming(each)]
    rest = [each for each in kept if each["kind"] != "unread" and not is_resuming(each)]
    for heading, things in ((_CHECKPOINTS, resuming), (_KEPT, rest)):
        if things:
            click.echo(f"\n{wrapped(heading, 0, err=err)}", err=err)
            output.show(things, ("kind", "id", "queue", "found_in"), session.now, err=err)
    if resuming or rest:
        click.echo("and perhaps more\n" if len(kept) >= _MOST_KEPT else "", err=err)


def _unread(gap: Row) -> str:
    if gap["found_in"] == "queues":
        return "the queues of which you are no admin. Ask an admin of all queues to erase too."
    return (
        f"{counted(gap['tasks'], 'payload')} in {gap['queue']}, such as that of {gap['id']}. A term"
        " can hide in what is compressed or binary. To erase such a task, add --id ID."
    )


def _counts(result: Row, erased: str, masked: str) -> list[str]:
    """Say what ``rdq.erase_many`` has answered, with these words for what happens."""
    tasks, events = counted(result["erased"], "task"), counted(result["events"], "event")
    places = counted(sum(result["masked"].values()), "other row")
    lines = [
        f"{erased}: {tasks}, and {events} about them",
        f"{masked}: {places}, such as errors, notes, reasons and the audit",
    ]
    if unknown := result["unknown"]:
        lines.append(
            f"skipped: {counted(unknown, 'task')}, gone or in a queue of which you are no admin"
        )
    return lines


def _question(result: Row) -> str:
    if result["erased"]:
        return f"Erase {counted(result['erased'], 'task')} for good?"
    return "Erase these traces for good?"


def _safe(rows: list[Row], terms: Sequence[str]) -> list[Row]:
    """Mask the terms in names: a queue, a handler or a field may be named after a customer."""
    return [
        row
        | {
            name: masked(row[name], terms)
            for name in ("queue", "handler", "field")
            if row.get(name)
        }
        | ({"matches": _safe(row["matches"], terms)} if "matches" in row else {})
        for row in rows
    ]


def _without_errors(rows: list[Row]) -> list[Row]:
    names = ("id", "queue", "status", "found_in")
    return [{name: row[name] for name in names} | {"fields": fields(row)} for row in rows]
