"""Reports the attempts that have ended with a `Snooze`."""

from collections.abc import Sequence
from dataclasses import replace
from typing import cast

import psycopg

from rdq_runner.database.configuration_errors import lacks_function, missing_function
from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import ReportResult
from rdq_runner.tasks.leases import Lease, ids_and_tokens
from rdq_runner.tasks.outcomes import Failure, Snooze, Snoozed, type_name


def report_snoozes(rdq: Functions, leases: Sequence[Lease]) -> list[ReportResult]:
    """Report snoozes, and return what became of each task, in the same order.

    If the role cannot snooze, return nothing. Each lease then has a failure to report instead,
    because a refused report would be repeated for ever.
    """
    snoozes = [cast(Snoozed, lease.outcome) for lease in leases]
    claims, delays = ids_and_tokens(leases), [snooze.delay for snooze in snoozes]
    try:
        try:
            return rdq.snooze(*claims, delays, [snooze.reason for snooze in snoozes])
        except psycopg.DataError:  # the database's encoding lacks a character
            return rdq.snooze(*claims, delays, [_in_ascii(snooze.reason) for snooze in snoozes])
    except psycopg.Error as error:
        if not lacks_function(error):
            raise
    failure = Failure(type_name(Snooze), missing_function("snooze_many"), error_class="TRANSIENT")
    for lease, delay in zip(leases, delays, strict=True):
        lease.outcome = replace(failure, retry_after=delay)
    return []


def _in_ascii(reason: str | None) -> str | None:
    return reason and reason.encode("ascii", "replace").decode()
