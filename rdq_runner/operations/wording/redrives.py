"""Says in words how a bulk redrive is going, for the terminal and the console alike."""

from collections.abc import Mapping
from datetime import datetime
from math import ceil
from typing import Any


def setback(run: Mapping[str, Any], now: datetime) -> str | None:
    """Return "5 of 5 failed again: KeyError, the same cause; next attempt in 2 min", or None.

    :param run: a row of ``rdq.redrive_progress``, which leaves the time to its reader.
    """
    summary: str | None = run["summary"]
    if run["next_attempt_at"] is None:
        return summary
    minutes = (run["next_attempt_at"] - now).total_seconds() / 60
    if minutes <= 1:
        return f"{summary}; next attempt {'within a minute' if minutes > 0 else 'is due'}"
    span = f"{ceil(minutes)} min" if minutes <= 120 else f"{minutes / 60:.0f} h"
    return f"{summary}; next attempt in {span}"


def fate(failure: Mapping[str, Any]) -> str:
    """Describe an element of the column ``failures``: "5 retrying, the same cause"."""
    cause = "the same cause" if failure["same_cause"] else "another cause"
    return f"{failure['count']} {'dead' if failure['dead'] else 'retrying'}, {cause}"


def retries_canary(run: Mapping[str, Any]) -> bool:
    """Whether a halted redrive still waits for a canary when it is resumed, or does without.

    This only announces what ``rdq.resume_redrive`` will decide.
    """
    return bool(run["fail_fast"] and run["canary_out"])


def takes_along(run: Mapping[str, Any]) -> bool:
    """Whether a resume would send the tasks that died again, as that of a slow start does."""
    return bool(run["slow_start"] and run["finished_at"] is None)


def succeeded(run: Mapping[str, Any]) -> str:
    """Name the successes of a row of ``rdq.redrive_outlook``."""
    marks = {"ALL": " (presumed)", "SOME": " (some presumed)"}
    return f"succeeded{marks.get(run['presumed'], '')}"


def still_dead(run: Mapping[str, Any]) -> str:
    """Write how many of those that died again are left to redrive, which is counted up to 1,000."""
    return f"{run['still_dead']}{'+' * (1000 == run['still_dead'] < run['died'])}"


def unsent(run: Mapping[str, Any]) -> int:
    """Count the dead letters that a redrive has neither sent nor skipped."""
    return int(max(run["matched"] - run["sent"] - run["skipped"], 0))
