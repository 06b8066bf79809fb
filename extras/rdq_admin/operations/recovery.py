"""How a cause stands, and its recovery: the calls of the command line and the server."""

from typing import Final

from rdq_admin.operations.statements import Arguments, Statement, call, filtered

FILTERS: Final = ("queue", "cause", "fingerprint", "fingerprints", "lane", "handler")
"""The keys of a filter that `listed` takes."""


def standing(filters: Arguments, max_rows: int) -> Statement:
    """Return how a cause stands in each of its lanes, the worst first."""
    return filtered("cause_standing", filters, max_rows=max_rows)


def listed(filters: Arguments, max_rows: int) -> Statement:
    """Return the recoveries that have not ended, one for each cause and lane."""
    return filtered("recoveries", filters, max_rows=max_rows)


def stop(queue: str, cause: str, reason: str | None = None) -> Statement:
    """Stop the recovery of a cause in all its lanes, until it is resumed."""
    return call("stop_recovery", queue=queue, cause=cause, reason=reason)


def resume(queue: str, cause: str, reason: str | None = None) -> Statement:
    """Let the recovery of a cause go on."""
    return call("resume_recovery", queue=queue, cause=cause, reason=reason)
