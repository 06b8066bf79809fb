"""Snoozes in a history. SQL records one as a release with a mark; people read SNOOZED."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

SNOOZED: Final = "SNOOZED"

Attempt = Mapping[str, Any]
"""A row of ``rdq.history``."""


def is_snooze(attempt: Attempt) -> bool:
    """Whether an attempt ended with a snooze. A failure may have the same ``error_type``."""
    return (attempt["outcome"], attempt["error_type"]) == ("RELEASED", SNOOZED)


def named(attempt: Attempt) -> dict[str, Any]:
    """Return an attempt for people, to whom a snooze is an outcome and no error."""
    return (
        {**attempt, "outcome": SNOOZED, "error_type": None} if is_snooze(attempt) else {**attempt}
    )


def folded(attempts: Iterable[Attempt]) -> list[dict[str, Any]]:
    """Return `named` attempts, with only the last of the snoozes that follow each other in a life.

    Each row stands for ``times`` attempts, from the number ``first_no`` on.
    """
    rows: list[dict[str, Any]] = []
    for attempt in map(named, attempts):
        first_no = attempt["attempt_no"]
        if (
            rows
            and rows[-1]["outcome"] == attempt["outcome"] == SNOOZED
            and rows[-1]["life"] == attempt["life"]
        ):
            first_no = rows.pop()["first_no"]
        rows.append(attempt | {"first_no": first_no, "times": attempt["attempt_no"] - first_no + 1})
    return rows


def label(reason: str | None) -> str:
    """Say in a list that a task has snoozed."""
    return f"snoozed: {reason}" if reason else "snoozed"


def summary(snooze: Attempt) -> str:
    """Say what a snooze waits for, and which one of the task's life it is."""
    reason = snooze["message"] or "no reason given"
    match snooze["detail"]:
        case {"snoozes": int(count)} if count > 1:
            return f"{reason} (snooze {count})"
    return reason
