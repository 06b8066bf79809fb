"""Reports the attempts that have ended with a `Release`."""

from collections.abc import Sequence
from datetime import timedelta

from rdq_runner.database.functions import Functions
from rdq_runner.database.rows import ReportResult
from rdq_runner.tasks.leases import Lease, ids_and_tokens
from rdq_runner.tasks.outcomes import Release


def report_releases(
    rdq: Functions, release: Release, leases: Sequence[Lease], *, has_begun: bool
) -> list[ReportResult]:
    """Report a release, and return for each task whether it was stale or has died, in order."""
    ids, tokens = ids_and_tokens(leases)
    delay = timedelta(seconds=release.delay)
    held = rdq.release(ids, tokens, release.reason, delay, has_begun=has_begun)
    return [
        ReportResult(
            task_id,
            status="DEAD" if held.get(task_id) else None,
            next_attempt_at=None,
            dead_reason=held.get(task_id),
            stale=task_id not in held,
            error_class=None,
            retry_in=None,
        )
        for task_id in ids
    ]
