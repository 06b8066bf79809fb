"""A queue whose workers are in trouble, for the tests of whatever shows that."""

from typing import Any

import psycopg

_END = """
select rdq.report(array[task_id], array[claim_token], array[%s::jsonb])
from rdq.claim(array[%s], %s, 10)
"""
_NO_CERTIFICATE = (
    '{"type": "FileNotFoundError", "message": "the certificate is missing", "class": "PERMANENT"}'
)


def cause_trouble(db: psycopg.Connection[Any], queue: str) -> None:
    """Let pod-sick fail 20 tasks for good, 2 hang on pod-a for six hours, and 50 be cancelled."""
    db.execute("select rdq.submit(%s, 'upload', 'x') from generate_series(1, 52)", [queue])
    for runner in ("pod-a", "pod-sick", "pod-a", "pod-sick", "pod-a"):
        db.execute(_END, [_NO_CERTIFICATE if runner == "pod-sick" else None, queue, runner])
    db.execute("select rdq.claim(array[%s], 'pod-a', 2, '1 hour')", [queue])
    db.execute(
        "update rdq.lease set claimed_at = now() - '6.5h'::interval where queue = %s", [queue]
    )
    cancel = "select rdq.cancel(rdq.submit(%s, 'remind', 'x')) from generate_series(1, 50)"
    db.execute(cancel, [queue])
