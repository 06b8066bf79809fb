"""Options of the commands that redrive: changes to a task, its new queue or handler, the pace."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from math import isfinite
from typing import Any, Final
from uuid import UUID

import click
from psycopg.types.json import Jsonb

from rdq_runner.cli.command import option_group
from rdq_runner.cli.dead_letters.payloads import as_type, patch, read_payload
from rdq_runner.cli.exits import CommandError
from rdq_runner.cli.output.times import length
from rdq_runner.cli.session import CommandSession
from rdq_runner.cli.typed import duration, future, header
from rdq_runner.operations.limits import HALT_AT, HALT_MIN
from rdq_runner.operations.parsing.times import Moment
from rdq_runner.operations.statements import NULL, Null


@dataclass(frozen=True, kw_only=True)
class Edit:
    """What a redrive changes in one task; None leaves a value as it is."""

    payload: str | bytes | None = None
    patch: str | None = None  # as it was typed, because Python would round its numbers
    content_type: str | None = None
    headers: Mapping[str, str] | None = None
    run_at: Moment | None
    give_up_at: Moment | None

    def __bool__(self) -> bool:
        return any(value is not None for value in vars(self).values())

    def checked(self, old_content_type: str) -> "Edit":
        """Return the edit with its payload as its content type demands: UTF-8, or JSON.

        :param old_content_type: the type of the task; it counts unless the edit has a new one.
        :raises CommandError: if the payload is something else.
        """
        if self.payload is None:
            return self
        return replace(self, payload=as_type(self.payload, self.content_type or old_content_type))

    def arguments(self, session: CommandSession) -> dict[str, object]:
        """Return the arguments for ``rdq.redrive``."""
        headers = None if self.headers is None else Jsonb(self.headers)
        return session.resolved(vars(self)) | {"headers": headers}


@dataclass(frozen=True, kw_only=True)
class Target:
    """Where a redrive sends tasks; None keeps the queue, handler or version of the task."""

    to_queue: str | None
    to_handler: str | None
    to_handler_version: str | None
    out_of_order: bool | None

    def __str__(self) -> str:
        """Return how a question names it: ", to queue slow, handler charge"."""
        words = {"to_queue": "queue", "to_handler": "handler", "to_handler_version": "version"}
        values = vars(self)
        given = [f"{words[name]} {values[name]}" for name in words if values[name] is not None]
        place = f", to {', '.join(given)}" if given else ""
        return f"{place}, even out of order" if self.out_of_order else place


@dataclass(frozen=True, kw_only=True)
class Pace:
    """How fast a bulk redrive sends tasks, and when it halts; None is the default of rdq."""

    per_second: float | None
    spread: timedelta | None
    slow_start: bool | None
    canary: int | None
    fail_fast: bool | None
    halt_at: float | Null | None
    halt_min: int | None

    def __bool__(self) -> bool:
        return any(value is not None for value in vars(self).values())

    def guarded(self) -> "Pace":
        """Return the pace with slow start, unless it already says how to guard the redrive."""
        guards = (self.slow_start, self.canary, self.fail_fast, self.halt_at, self.halt_min)
        return replace(self, slow_start=True) if all(each is None for each in guards) else self

    def __str__(self) -> str:
        """Return how a question names it: "10 per second, 5 of them first as a canary"."""
        parts = ["with slow start"] if self.slow_start else []
        if self.per_second is not None:
            parts.append(f"{self.per_second:g} per second")
        if self.spread is not None:
            parts.append(f"spread over {length(self.spread)}")
        if self.canary:
            parts.append(f"{self.canary} of them first as a canary")
        return ", ".join(parts) or "all at once"


def require_unredacted(values: Mapping[str, object], task_id: UUID) -> None:
    """Raise a `CommandError` if an envelope, or a value of the audit, hides some of its payload."""
    if values.get("redacted") or values.get("payload", "") is None:
        raise CommandError(
            "you may not see the whole payload, so it cannot be written back; nothing was changed",
            hint=f"Change single values with: rdq-runner dlq redrive {task_id} --patch JSON",
        )


def _edit(
    payload: str | None = None,
    payload_file: str | None = None,
    headers: tuple[tuple[str, str], ...] = (),
    **others: Any,
) -> Edit:
    if payload_file is None:
        content: str | bytes | None = payload
    elif payload is None:
        content = read_payload(payload_file)
    else:
        raise click.UsageError("--payload and --payload-file cannot be used together")
    return Edit(payload=content, headers=dict(headers) or None, **others)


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


_payload_options: Final = (
    click.option("--payload", metavar="TEXT", help="New payload."),
    click.option(
        "--payload-file", type=click.Path(), help="File with the new payload; - reads stdin."
    ),
    click.option(
        "--patch",
        type=patch,
        metavar="JSON",
        help="Change only these members of a JSON payload; null removes one."
        " An array is replaced whole.",
    ),
)
_type_options: Final = (
    click.option(
        "--content-type", metavar="TEXT", help="Content type of the payload.  [default: unchanged]"
    ),
    click.option(
        "--header",
        "headers",
        type=header,
        multiple=True,
        metavar="NAME=VALUE",
        help="New header; repeatable. The new headers replace all old ones.",
    ),
)
_time_options: Final = (
    click.option("--run-at", type=future, metavar="TIME", help="Earliest start: 'in 2h'."),
    click.option(
        "--give-up-at",
        type=future,
        metavar="TIME",
        help="Deadline: no attempt starts after this time.",
    ),
)

edit_options = option_group("edit", _edit, *_payload_options, *_type_options, *_time_options)
editor_options = option_group("edit", _edit, *_type_options, *_time_options)
revert_options = option_group("edit", _edit, *_time_options)

out_of_order_option = click.option(
    "--out-of-order",
    is_flag=True,
    default=None,
    help="Redrive even if later tasks of a strict lane may have run already.",
)

target_options = option_group(
    "target",
    Target,
    click.option("--to-queue", metavar="TEXT", help="Move to this queue, permanently."),
    click.option("--to-handler", metavar="TEXT", help="Move to this handler, permanently."),
    click.option(
        "--to-version",
        "to_handler_version",
        metavar="TEXT",
        help="Run with this version of the handler.",
    ),
    out_of_order_option,
)

pace_options = option_group(
    "pace",
    Pace,
    click.option(
        "--slow-start/--no-slow-start",
        default=None,
        help="Send ten tasks first and more as they succeed; halt if half of them fail."
        "  [default: if it asks]",
    ),
    click.option("--per-second", type=float, metavar="N", help="Tasks to send per second."),
    click.option(
        "--spread", type=duration, metavar="DURATION", help="Send evenly over this time: '10m'."
    ),
    click.option(
        "--canary",
        type=int,
        metavar="N",
        help="Send N tasks first, and the rest only if all of those succeed.",
    ),
    click.option(
        "--fail-fast",
        is_flag=True,
        default=None,
        help="Halt at the canary's first failed attempt, not at its first death.",
    ),
    click.option(
        "--halt-at",
        type=_share,
        metavar="SHARE",
        help="Halt when this share of the finished tasks has died again: 10%, never."
        f"  [default: {HALT_AT:.0%}]",
    ),
    click.option(
        "--halt-min",
        type=int,
        metavar="N",
        help=f"Apply --halt-at only after N tasks have finished.  [default: {HALT_MIN}]",
    ),
)
