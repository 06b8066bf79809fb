"""What the lists of causes add about runners that fail where others succeed."""

from collections.abc import Sequence

from rdq_admin.cli.output.results import Output, warn
from rdq_admin.cli.session import CommandSession, Row
from rdq_admin.operations import recovery


def mention_failing_runners(session: CommandSession, output: Output, rows: Sequence[Row]) -> None:
    """Warn people, on stderr, of the runners to blame for these causes, groups or tasks."""
    if not (output.is_table and rows):
        return
    queues = (each for row in rows for each in row.get("queues") or [row["queue"]])
    shown = {each for row in rows for each in row.get("fingerprints") or [row["fingerprint"]]}
    for row in session.rows(recovery.failing_runners(queues)):
        if shown.intersection(row["fingerprints"]):
            warn(f"in queue {row['queue']}, {row['summary']}")
