"""Prints times for people. `rdq_admin.operations.parsing.times` reads them."""

from datetime import UTC, datetime, timedelta
from typing import Final

_UNITS: Final = {"d": 86400, "h": 3600, "m": 60, "s": 1}


def relative(at: datetime, now: datetime) -> str:
    """Write a time relative to now: ``3m 20s ago``, ``in 2h 5m``."""
    if abs(at - now) < timedelta(seconds=1):
        return "now"
    return f"in {length(at - now)}" if at > now else f"{length(now - at)} ago"


def length(span: timedelta) -> str:
    """Write a duration in its two largest units: ``45s``, ``3m 20s``, ``2d 4h``."""
    seconds = abs(span).total_seconds()
    if seconds < 1:
        return f"{seconds:.1g}s" if seconds else "0s"
    rest = int(seconds)
    parts: list[str] = []
    for unit, size in _UNITS.items():
        count, rest = divmod(rest, size)
        if count or parts:
            parts.append(f"{count}{unit}" if count else "")
    sign = "-" if span < timedelta() else ""
    return sign + " ".join(part for part in parts[:2] if part)


def absolute(at: datetime) -> str:
    """Write a time to the second, in UTC."""
    return f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S}Z"
