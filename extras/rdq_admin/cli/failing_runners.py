"""What the lists of causes add about runners that fail where others succeed."""

from collections.abc import Iterable

from rdq_admin.cli.output.results import Output, warn
from rdq_admin.cli.session import CommandSession


def mention_failing_runners(
    session: CommandSession, output: Output, queue: object, fingerprints: Iterable[str]
) -> None:
    """Warn people, on stderr, of the runners that are to blame for any of these causes."""
    if output.is_table and (shown := set(fingerprints)):
        for row in session.query("failing_runners", queue=queue):
            if shown.intersection(row["fingerprints"]):
                warn(f"in queue {row['queue']}, {row['summary']}")
