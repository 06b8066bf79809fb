"""The time that a chart of deaths spans, and the lines that it shows."""

from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

from rdq_admin.operations.filter_keys import OF_TRENDS
from rdq_admin.operations.statements import filtered
from rdq_server.console.page import Page
from rdq_server.core.database import Row

HOUR: Final = timedelta(hours=1)
DAY: Final = timedelta(days=1)
KEPT: Final = 90 * DAY
MOST_LINES: Final = 6
_BUCKETS: Final = [timedelta(minutes=each) for each in (1, 2, 10, 15, 60, 360, 1440)]
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


class Span(NamedTuple):
    """The filter and the bucket of a chart that ends now."""

    filters: dict[str, Any]
    bucket: timedelta

    @property
    def has_trends(self) -> bool:
        """Whether counts of deaths can answer. They are by the hour, and know no lane or text."""
        given = {name for name, value in self.filters.items() if value is not None}
        return self.bucket >= HOUR and given.issubset(OF_TRENDS)


def span(page: Page, since: datetime | None, shortest: timedelta = DAY) -> Span:
    """Return the span since a time, in at most 48 buckets unless these are days."""
    now = page.moment("0m")
    length = min(max(now - (since or now), shortest), KEPT)
    bucket = next((each for each in _BUCKETS if length <= 48 * each), DAY)
    times = {"since": now - length, "until": None, "redrive_id": None}
    return Span({**page.filters(), **times}, bucket)


async def by_version(page: Page, span: Span) -> list[Row]:
    """Return rows like those of ``rdq.dead_letter_trends``, the version that died first on top."""
    if span.has_trends:
        how = {"bucket": span.bucket, "group_by": "code_version", "max_rows": MOST_LINES}
        lines = await page.rows(filtered("dead_letter_trends", span.filters, **how))
    else:
        counted = await page.counted(
            filtered("dlq_timeline", span.filters, bucket=span.bucket, max_rows=10_000)
        )
        lines = _lines(counted.rows, span, counted.at)
    return sorted(lines, key=lambda line: line["first_dead_at"])


def _lines(points: list[Row], span: Span, now: datetime) -> list[Row]:
    first = span.filters["since"] - (span.filters["since"] - _EPOCH) % span.bucket
    now = max([now, *(point["bucket_at"] for point in points)])
    lines: dict[str | None, Row] = {}
    for point in reversed(points):
        name, at = point["code_version"], point["bucket_at"]
        if name not in lines:
            counts = [0] * ((now - first) // span.bucket + 1)
            lines[name] = {"name": name, "first_dead_at": at, "counts": counts, "count": 0}
        lines[name]["counts"][(at - first) // span.bucket] += point["count"]
        lines[name]["count"] += point["count"]
    largest = sorted(lines.values(), key=lambda line: -line["count"])
    shared = {"first_bucket_at": first, "growing": False, "cut": len(lines) > MOST_LINES}
    return [line | shared for line in largest[:MOST_LINES]]
