"""Reads the durations and times that people type: as they are meant, or not at all.

``rdq._duration`` has the same rules for settings, which the database reads. One table of cases
holds the two together.
"""

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Final

_UNITS: Final = {  # in seconds and months
    "us|usecs?|microseconds?": (1e-6, 0),
    "ms|msecs?|milliseconds?": (1e-3, 0),
    "s|secs?|seconds?": (1, 0),
    "m|mins?|minutes?": (60, 0),
    "h|hrs?|hours?": (3600, 0),
    "d|days?": (86400, 0),
    "w|weeks?": (604800, 0),
    "mons?|months?": (0, 1),
    "y|yrs?|years?": (0, 12),
    "decades?": (0, 120),
    "century|centuries": (0, 1200),
}
_AMOUNT: Final = r"(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)"
_TERM: Final = (
    r"((?<![^ ])[-+])?(?:([0-9]+):([0-5]?[0-9])(?::([0-5]?[0-9](?:\.[0-9]+)?))?(?![0-9.:])"
    rf"|({_AMOUNT}) ?({'|'.join(_UNITS)})(?![a-z]))[ ,]*"
)
_ISO_DURATION: Final = rf"P((?:{_AMOUNT}[YMWD])*)(?:T((?:{_AMOUNT}[HMS])+))?"
_LONGEST: Final = timedelta(days=36525)
_MOST_CHARACTERS: Final = 200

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


def duration(text: str) -> timedelta:
    """Read ``90s``, ``1h30m``, ``1.5 hours``, ``01:30:00`` or ``PT90M``.

    :raises ValueError: with the cause, if it is not a duration from 0 to 100 years.
    """
    words = " ".join(text[:_MOST_CHARACTERS].split()).strip(" @\"'")
    if re.search("[0-9],[0-9]", words):
        raise ValueError("a comma between digits is ambiguous; write 1.5 or 1500")
    if iso := re.fullmatch(_ISO_DURATION, words.upper()):
        words = iso[1].replace("M", "mon") + (iso[2] or "").replace("M", "min")
    elif _may_be_months(words):
        raise ValueError("M may mean minutes or months; write min or months")
    words = re.sub("^([0-9]+) ([0-9]+:)", r"\1d \2", words.lower().replace(" and ", " "))
    if re.search("[a-z][ ,]*[0-9.]+$", words):
        raise ValueError("the last number has no unit")
    if not words or len(text) > _MOST_CHARACTERS or re.sub(_TERM, "", words):
        raise ValueError("each number needs a unit, such as ms, s, min, h, d, w, months or years")
    seconds = months = 0.0
    for sign, hours, minutes, rest, number, unit in re.findall(_TERM, words):
        amount = float(number or int(hours) * 3600 + int(minutes) * 60 + float(rest or 0))
        size = next(size for names, size in _UNITS.items() if re.fullmatch(names, unit or "s"))
        seconds += float(f"{sign}1") * amount * size[0]
        months += float(f"{sign}1") * amount * size[1]
    # As PostgreSQL counts them: twelve months have 365.25 days, and each other month has 30.
    years = int(months / 12)
    seconds += (years * 365.25 + (months - 12 * years) * 30) * 86400
    if not 0 <= seconds <= _LONGEST.total_seconds():
        raise ValueError("it is negative, or longer than 100 years")
    return timedelta(seconds=seconds)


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
    except (OverflowError, OSError):
        raise ValueError("the year is out of range") from None


def _may_be_months(words: str) -> bool:
    """Whether M is a capital without hours or seconds beside it, or stands where months would."""
    is_capital = re.search("[0-9.] ?M(?![A-Za-z])", words) and not re.search(
        "[0-9.] ?[hHsS]", words
    )
    in_a_date = "[0-9.] ?y.*[0-9.] ?m(?![a-z])|[0-9.] ?m[ ,]*[0-9.]+ ?[dw]"
    return bool(is_capital or re.search(in_a_date, words.lower()))
