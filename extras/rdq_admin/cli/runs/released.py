"""What only released command lines need: their guards, and the keys of their JSON.

``--canary`` and its like are no options of ``rdq.start_run``, so a request with one of them is
started by the released function that has it. From then on it is a run like any other.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta
from math import inf, isfinite
from typing import Final, Literal
from uuid import UUID

import click

from rdq_admin.cli.exits import Exit
from rdq_admin.cli.runs.request import Request
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations import queries
from rdq_admin.operations.limits import HALT_AT, HALT_MIN
from rdq_admin.operations.statements import NULL, Null, Statement, bulk, filtered
from rdq_admin.operations.wording.runs import PAST
from rdq_admin.operations.wording.waiting import RELEASES

Form = Literal["batches", "ids", "redrive", "retries", "lane"]
"""The shapes that results had before there were runs."""

REDRIVE_COLUMNS: Final = (
    *("redrive_id", "state", "held_up_by", "matched", "sent", "succeeded"),
    *("died", "skipped", "undecided", "began_at", "actor", "cause"),
)
PURGE_COLUMNS: Final = ("purge_id", "state", "matched", "purged", "began_at", "actor", "reason")


def _share(text: str) -> float | Null:
    """Read ``0.1``, ``10%`` or ``never``."""
    if text.strip().lower() == "never":
        return NULL
    number, percent, rest = text.strip().partition("%")
    try:
        share = float(number) / (100 if percent else 1)
    except ValueError:
        share = float("nan")
    if rest or not isfinite(share):
        raise click.BadParameter(f"{text!r} is not a share; examples are 0.1, 10% and never")
    return share


# Slow start has superseded these. So the help hides them, and only the reference lists them.
REDRIVE_OPTIONS: Final = (
    click.option(
        "--canary",
        type=int,
        metavar="N",
        hidden=True,
        help="Send N tasks first, and the rest only if all of those succeed.",
    ),
    click.option(
        "--fail-fast",
        is_flag=True,
        default=None,
        hidden=True,
        help="Halt at the canary's first failed attempt, not at its first death.",
    ),
    click.option(
        "--halt-at",
        type=_share,
        metavar="SHARE",
        hidden=True,
        help="Halt when this share of the finished tasks has died again: 10%, never."
        f"  [default: {HALT_AT:.0%}]",
    ),
    click.option(
        "--halt-min",
        type=int,
        metavar="N",
        hidden=True,
        help=f"Apply --halt-at only after N tasks have finished.  [default: {HALT_MIN}]",
    ),
)
PURGE_OPTIONS: Final = (
    click.option(
        "--expected",
        type=int,
        metavar="N",
        help="Delete nothing unless exactly N dead letters match.",
    ),
)


def guards(request: Request) -> list[str]:
    """Return how a question names the released options."""
    first = request.released.get("canary")
    return [f"{first} of them first as a canary"] if first else []


def awaited(run: Row) -> str | None:
    """Name the first tasks of a redrive that waits for all of them to succeed."""
    is_on_trial = run["state"] == "RUNNING" and run["max_out"] and not run["options"]["slow_start"]
    return "waiting for the canary" if is_on_trial else None


def checked(session: CommandSession, request: Request) -> Row:
    """Let the released function refuse what it would not start, and return its warnings."""
    if not request.released:
        return {}
    if request.filters["states"] != ["dead"]:
        flag = next(iter(request.released)).replace("_", "-")
        raise click.UsageError(f"--{flag} cannot be combined with --state")
    row = session.row(_call(request, request.filters | request.options | {"dry_run": True}))
    return {"warnings": row["warnings"]} if "warnings" in row else {}


def start(request: Request, given: Row) -> Statement | None:
    """Return the statement that starts a request, if it has released options."""
    if not request.released:
        return None
    statement = _call(request, given)
    return replace(statement, text=statement.text.replace("*", f"{request.verb}_id as run_id", 1))


def _call(request: Request, given: Row) -> Statement:
    known = {name: value for name, value in given.items() if name != "states"}
    return bulk(f"dlq_{request.verb}", known | request.released)


def tells_nothing(request: Request, form: Form) -> bool:
    """Whether a program gets a result even if nothing matches."""
    return form == "ids" or request.verb == "cancel"


def of_preview(session: CommandSession, request: Request, form: Form, preview: Row) -> Row:
    """Return the keys that a dry run has beside those of ``rdq.preview_run``."""
    matched, left_out = preview["matched"], preview["left_out"]
    match form:
        case "ids":
            return _of_ids(request, preview, {"done": matched, "run_id": None, "skipped_why": {}})
        case "redrive":
            return {"redrive_id": None, "state": "DRY_RUN", "sent": 0, "skipped": 0}
        case "retries":
            groups = _groups(session, "retry_groups", request, preview)
            return {"estimated": False, "groups": groups}
        case "lane":
            return {}
    keys = {PAST[request.verb]: 0, "remaining": matched}
    if request.verb == "purge":
        return keys | {"groups": _groups(session, "dlq_groups", request, preview)}
    return keys | ({"blocking": left_out.get("blocking", 0)} if request.verb == "archive" else {})


def of_result(session: CommandSession, request: Request, form: Form, preview: Row, run: Row) -> Row:
    """Return the result of a command that has started a run. It has its id if that goes on."""
    if form == "redrive" or request.background:
        return status(session, run)
    going_on = {"run_id": run["run_id"]} if run["remaining"] else {}
    # A run that waits for its pace or a pause sends the rest without its command.
    to_send = 0 if run["is_over"] else run["remaining"]
    taken = run["done"] + to_send
    match form:
        case "ids":
            return _of_ids(request, preview, run) | going_on
        case "retries":
            paced = timedelta(seconds=(taken - 1) / run["options"].get("per_second", inf))
            holds = (run["held_up_by"] or {}).items()
            return {
                "retried": taken,
                "skipped": run["skipped"],
                "held": {hold: tasks for hold, tasks in holds if hold in RELEASES},
                "last_due_at": max(run["began_at"] + paced, session.now) if taken else None,
                **going_on,
            }
        case "lane":
            dead = session.row(queries.lane(request.filters["queue"], request.filters["lane"]))
            remaining = max(dead["dead"] - run["still_dead"] - to_send, 0)
            return {"redriven": taken, "remaining": remaining, **going_on}
    return {PAST[request.verb]: run["done"], "remaining": run["remaining"], **going_on}


def exit_status(form: Form, run: Row) -> Exit:
    """Return the exit status of a command that has started a run, and has not watched it."""
    if form != "redrive" and run["is_over"] and run["remaining"]:
        return Exit.STOPPED
    has_skipped_all = run["skipped"] == run["matched"]
    return Exit.NOTHING if form in ("ids", "lane") and has_skipped_all else Exit.DONE


def status(session: CommandSession, run: Row) -> Row:
    """Return a row of ``rdq.run_status`` with the keys that a redrive or purge had."""
    read = {"redrive": queries.redrive_progress, "purge": queries.purge_status}.get(run["verb"])
    return run | session.row(read(run["run_id"])) if read else run


def listing(
    verb: str | None, states: list[str], max_rows: int, after: UUID | None
) -> tuple[Statement, Sequence[str]] | None:
    """Return the statement and the columns of ``redrive list`` or ``purge list``."""
    if verb == "redrive":
        return queries.redrives(states, max_rows, after), REDRIVE_COLUMNS
    return (queries.purges(max_rows, after, states), PURGE_COLUMNS) if verb else None


def _of_ids(request: Request, preview: Row, run: Row) -> Row:
    why: Row = dict(Counter(preview["left_out"]) + Counter(run["skipped_why"]))
    skipped = {"skipped": sum(why.values()), "skipped_why": why}
    if request.verb != "redrive":
        return {PAST[request.verb]: run["done"], **skipped}
    retried = preview["states"].get("retrying", 0)
    redriving = preview["matched"] - retried
    return {"redrive_id": run["run_id"], "redriving": redriving, "retried": retried, **skipped}


def _groups(session: CommandSession, function: str, request: Request, preview: Row) -> list[Row]:
    """Return the groups of a preview with the further keys of the function that lists them."""
    filters = {name: value for name, value in request.filters.items() if name != "states"}
    listed = session.rows(filtered(function, filters, max_rows=100))
    more = {group["fingerprint"]: group for group in listed}
    return [more.get(group["fingerprint"], {}) | group for group in preview["groups"]]
