"""How values become text. Whatever a template prints passes through `safe`, and is then escaped."""

import json
import re
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Any, Final

import msgspec
from markupsafe import Markup, escape

from rdq_admin.operations.parsing import times
from rdq_runner.text.terminal import visible
from rdq_server.console import zones

MOST_CHARACTERS: Final = 70_000
# As rdq._utc_minute writes it.
_UTC_MINUTE: Final = re.compile(r"(?<= )(\d{4}-\d\d-\d\d \d\d:\d\d) UTC\b")
_MINUTE, _HOUR, _DAY = 60, 3600, 86400
_UNITS: Final = (
    (2 * _DAY, "d", _DAY, "h", _HOUR),
    (_HOUR, "h", _HOUR, "min", _MINUTE),
    (_MINUTE, "min", _MINUTE, "s", 1),
)
"""From how many seconds on a unit is used, its name and size, and those of the next."""
_MOST_DROPPED: Final = 0.1
"""The next unit follows if whole units would drop this share of a span."""


def safe(value: object) -> object:
    """Bound a text, and spell out the characters that could hide or reorder a part of it."""
    if isinstance(value, Markup):
        return value
    return visible(clip(value, MOST_CHARACTERS), keep="\n\t")


def clip(value: object, most: int = 200) -> str:
    """Return the beginning of a text. None is empty."""
    text = "" if value is None else str(value)
    return text if len(text) <= most else f"{text[:most]}…"


def in_zone(text: str, zone: tzinfo) -> Markup:
    """Escape a sentence of the database, and write its times in a zone, each on one line."""

    def local(found: re.Match[str]) -> str:
        try:
            at = datetime.fromisoformat(f"{found[1]}Z")
        except ValueError:  # the sentence quotes somebody
            return found[0]
        return f'<span class="nowrap">{zones.written(at, zone, is_exact=True)}</span>'

    return Markup(_UTC_MINUTE.sub(local, str(escape(safe(text)))))


def quoted(text: str | None) -> str:
    """Return a stranger's text as one line of code for a chat, where it can mention nobody."""
    return "`" + " ".join(clip(text, 300).replace("`", "'").split()) + "`" if text else ""


def exact(text: str | None) -> Markup:
    """Only escape a text: for a field whose value is sent back."""
    return escape(text or "")


def number(value: float | None) -> str:
    """Return ``4,120``."""
    return "" if value is None else f"{value:,.3f}".rstrip("0").rstrip(".")


def plural(count: int, noun: str) -> str:
    """Return ``1 task`` or ``4,120 tasks``."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def percent(share: float) -> str:
    """Return ``12%``. Only nothing is 0%, and only everything is 100%."""
    return "<1%" if 0 < share < 0.01 else ">99%" if 0.99 < share < 1 else f"{share:.0%}"


def duration(span: timedelta | float | None) -> str:
    """Return a time span, or seconds: ``1.5 s``, ``12 min``, ``1 h 59 min``."""
    if span is None:
        return ""
    seconds = abs(span.total_seconds() if isinstance(span, timedelta) else span)
    if 2 * _MINUTE <= seconds < _HOUR:
        # A half is rounded up, as in console.js; round() would take the even number.
        return f"{int(seconds / _MINUTE + 0.5)} min"
    for least, unit, size, next_unit, next_size in _UNITS:
        if seconds >= least:
            whole, rest = divmod(int(seconds), size)
            more = f" {rest // next_size} {next_unit}" if rest >= seconds * _MOST_DROPPED else ""
            return f"{whole:,} {unit}{more}"
    if 0 < seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    return f"{int(seconds) if seconds % 1 < seconds * _MOST_DROPPED else round(seconds, 1):g} s"


def relative(moment: datetime, now: datetime) -> str:
    """Return ``5 min ago`` or ``in 2 h``, as console.js does."""
    age = int((now - moment).total_seconds())
    if -2 < age < 60:
        return "just now"
    return f"{duration(age)} ago" if age > 0 else f"in {duration(age)}"


def age(moment: datetime, now: datetime) -> str:
    """Return `relative`, but with the seconds of the last minute, as console.js does."""
    seconds = int((now - moment).total_seconds())
    return f"{seconds} s ago" if 2 <= seconds < _MINUTE else relative(moment, now)


def utc(moment: datetime) -> str:
    """Return a time in UTC."""
    return zones.written(moment, UTC)


def moment(text: str) -> datetime:
    """Read a time from JSON."""
    return datetime.fromisoformat(text)


def sentence(text: str) -> str:
    """Make a sentence of a message of the database."""
    return text[:1].upper() + text[1:].removesuffix(".") + "."


def decoded(column: object) -> Any:
    """Read a JSON column, unless it is read. Fractions are rounded, so this is not for payloads."""
    return msgspec.json.decode(column) if isinstance(column, msgspec.Raw) else column


def setting(value: object) -> str:
    """Return a setting or a JSON column without rounding it. An empty one is an empty text."""
    match value:
        case timedelta():
            seconds = value.total_seconds()
            whole = (
                f"{seconds / size:g} {unit}" for _, unit, size, _, _ in _UNITS if not seconds % size
            )
            return next(whole, f"{number(seconds)} s")
        case msgspec.Raw():
            return "" if bytes(value) in (b"{}", b"[]") else bytes(value).decode()
        case dict():
            return json.dumps(value, ensure_ascii=False)
        case list():
            return ", ".join(map(setting, value))
        case bool() | float():
            return str(value).lower().removesuffix(".0")
    return "" if value is None else str(value)


def interval(text: str) -> str:
    """Return an interval from JSON, such as ``72:00:00``, as `setting` does."""
    return setting(times.duration(text))


FILTERS: Final = (
    setting,
    age,
    interval,
    clip,
    in_zone,
    quoted,
    exact,
    number,
    plural,
    percent,
    duration,
    relative,
    utc,
    moment,
    sentence,
    decoded,
)
