"""Reads the durations and times that people type: as they are meant, or not at all."""

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final

from rdq_runner.text.durations import duration as duration

_DATE: Final = r"[0-9]{4}-?(?:[0-9]{2}-?[0-9]{2}|W[0-9]{2}(?:-?[0-9])?)"
_CLOCK: Final = r"[0-9]{1,2}:[0-9]{2}(?::[0-9]{2}(?:[.,][0-9]+)?)?"
_BASIC_CLOCK: Final = r"[0-9]{2}(?:[0-9]{2}(?:[0-9]{2}(?:[.,][0-9]+)?)?)?"
_OFFSET: Final = r"[-+](?:0[0-9]|1[0-4])(?::?[0-9]{2}){0,2}"
_DAYS: Final = {"YESTERDAY": -1, "TODAY": 0, "TOMORROW": 1}
_TIME: Final = re.compile(
    rf"(?P<date>{_DATE}|{'|'.join(_DAYS)})"
    rf"(?:(?:[T_ ]|, | AT )(?P<clock>{_CLOCK}|{_BASIC_CLOCK}) ?(?P<offset>{_OFFSET})?)?"
    rf"|(?P<alone>{_CLOCK})"
)


@dataclass(frozen=True)
class Moment:
    """An absolute time `at`, a time of day `clock`, or a time relative to now.

    :param days: the day of `clock`, counted from today; None if none was named.
    :param ahead: whether a time of day without a day is the next one, and not the last one.
    :param is_zoned: whether `at` was typed with its zone.
    """

    at: datetime | None = None
    shift: timedelta = timedelta()
    clock: time | None = None
    days: int | None = None
    ahead: bool = False
    is_zoned: bool = True

    def resolve(self, now: datetime, since: datetime | None = None) -> datetime:
        """Return the absolute time.

        :param now: what a relative time is relative to, and what tells the day.
        :param since: the start of the span that this time ends. At noon, 09:00 to 17:00 is today.
        """
        if (clock := self.clock) is None:
            return self.at or now + self.shift
        today = now.astimezone(clock.tzinfo).date()

        def on(days: int) -> datetime:
            return datetime.combine(today + timedelta(days), clock).astimezone(UTC)

        days = self.days
        if days is None:
            days = 0 if on(0) <= now else -1
            if self.ahead or (since is not None and on(days) <= since):
                days += 1
        return on(days).astimezone(clock.tzinfo)


def seconds(text: str) -> float:
    """Read a `duration`, or a number of seconds."""
    try:
        return float(text)
    except ValueError:
        return duration(text).total_seconds()


def moment(text: str, *, ahead: bool = False, zone: tzinfo | None = None) -> Moment:
    """Read ``now``, ``2h``, ``3 days ago``, ``in 10m``, ``14:00``, or a day with a time.

    A day is a date, ``yesterday``, ``today`` or ``tomorrow``; without a time, it is its start.

    :param ahead: whether ``2h`` means in two hours, and not two hours ago.
    :param zone: of a time that names none; by default that of this machine.
    :raises ValueError: with the cause, if it is not a time.
    """
    words = " ".join(text.split())
    if words.lower() == "now":
        return Moment()
    if words.upper().startswith((*_DAYS,)):
        return _absolute(words.upper(), ahead, zone)
    if re.match(r"[0-9]{4}-|[0-9]{8}(?![0-9])(?! ?[a-su-z])|[0-9]{4}W[0-9]|[0-9]+[:/]", words):
        return _absolute(words.upper(), ahead, zone)
    if re.match(r"[0-9]+\.[0-9]+(\.|$)|[0-9]+ ?[ap]m$", words, re.IGNORECASE):
        raise ValueError("write the date as 2026-01-31, and the time of day as 18:00")
    if later := re.fullmatch("in (.*)", words, re.IGNORECASE):
        return Moment(shift=duration(later[1]))
    if earlier := re.fullmatch("(.*)ago", words, re.IGNORECASE):
        return Moment(shift=-duration(earlier[1]))
    return Moment(shift=duration(words) if ahead else -duration(words))


def _absolute(words: str, ahead: bool, zone: tzinfo | None) -> Moment:
    # As in 14:00 UTC, 14:00 UTC+2, and 14:00 +0200 CEST, where the offset says it all.
    words = re.sub(r"(?:UTC|GMT)([-+])([0-9])(?![0-9])", r"\g<1>0\2", words)
    words = re.sub(r"(?:UTC|GMT)(?=[-+])|(?<= [-+][0-9]{4}) [A-Z]{3,5}$", "", words)
    words, is_utc = re.subn(" ?(?:Z|UTC|GMT)$", "", words)
    if not (found := _TIME.fullmatch(words)):
        raise ValueError(
            "write the date as 2026-01-31, the time of day as 18:00, and the zone as UTC or +01:00"
        )
    digits = re.sub("^([0-9]:)", r"0\1", found["clock"] or found["alone"] or "00")
    clock = time.fromisoformat(digits + (found["offset"] or ""))
    is_zoned = bool(clock.tzinfo or is_utc)
    clock = clock.replace(tzinfo=clock.tzinfo or (UTC if is_utc else zone))
    if found["alone"] or found["date"] in _DAYS:
        return Moment(clock=clock, days=_DAYS.get(found["date"]), ahead=ahead, is_zoned=is_zoned)
    try:
        at = datetime.combine(date.fromisoformat(found["date"]), clock)
        at.astimezone(UTC)
        return Moment(at=at if at.tzinfo else at.astimezone(), is_zoned=is_zoned)
    except OverflowError, OSError:
        raise ValueError("the year is out of range") from None
