"""Reports the attempts that have ended with a `Snooze`."""

from collections.abc import Sequence
from typing import cast

import psycopg

from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import ReportResult
from rdq_runner.tasks.leases import Lease, ids_and_tokens
from rdq_runner.tasks.outcomes import Snoozed


def report_snoozes(rdq: Functions, leases: Sequence[Lease]) -> list[ReportResult]:
    """Report snoozes, and return what became of each task, in the same order."""
    snoozes = [cast(Snoozed, lease.outcome) for lease in leases]
    claims, delays = ids_and_tokens(leases), [snooze.delay for snooze in snoozes]
    try:
        return rdq.snooze(*claims, delays, [snooze.reason for snooze in snoozes])
    except psycopg.DataError:  # the database's encoding lacks a character
        return rdq.snooze(*claims, delays, [_in_ascii(snooze.reason) for snooze in snoozes])


def _in_ascii(reason: str | None) -> str | None:
    return reason and reason.encode("ascii", "replace").decode()
