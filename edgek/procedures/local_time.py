"""Reads times as people write them, and shows times, both in this machine's time zone."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta

from edgek.api import schedule
from edgek.client import durations
from edgek.client.failure import Failure

_EXAMPLES = '"yesterday 18:00", "monday 9am", "3 hours ago" or "2027-01-31 18:00"'
_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_UNITS_S = {"second": 1, "min": 60, "minute": 60, "hour": 3600, "day": 86400, "week": 604800}
_COUNTED = re.compile(rf"(an?|\d+) ?({'|'.join(_UNITS_S)})s?")
_DAY_AND_CLOCK = re.compile(r"(?:(.*?) )??(?:at )?(\d+(?::\d+)* ?[ap]m|\d+(?::\d+)+|noon)")
_CLOCK_FORMATS = ("%H:%M", "%H:%M:%S", "%I%p", "%I:%M%p", "%I:%M:%S%p")
_DAY_FORMATS = ("%Y-%m-%d", "%d %b %Y", "%d %B %Y", "%b %d %Y", "%B %d %Y")
_END_OF_DAY = time(23, 59, 59)


def zone_name() -> str:
    """Return the name of this machine's time zone, or UTC if it has none that a schedule takes."""
    path = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    with suppress(OSError):
        path = os.readlink(path)
    name = path.rpartition("zoneinfo/")[2].removeprefix("posix/")
    with suppress(ValueError):
        return str(schedule.time_zone(name)).replace("Etc/UTC", "UTC")
    return "UTC"


def show(moment: str | float | datetime) -> str:
    """Return a time with its zone, in a form that `parse` reads."""
    if isinstance(moment, str):
        moment = datetime.fromisoformat(moment)
    elif not isinstance(moment, datetime):
        moment = datetime.fromtimestamp(moment, UTC)
    return f"{moment.astimezone():%Y-%m-%d %H:%M:%S %Z}"


def parse(text: str, now: datetime, *, day_begins: bool = False) -> datetime:
    """Return the past moment that a text names. Raises Failure.

    A day alone means its end, or with `day_begins` its start."""
    words = " ".join(text.lower().replace(",", " ").split())
    try:
        # In the first and the last year, a moment may not exist in the local zone.
        moment = _moment(words, now.astimezone(), day_begins).astimezone()
    except Failure, OverflowError, OSError, ValueError:
        raise Failure(f"cannot read the time {text!r}", f"write it like {_EXAMPLES}") from None
    if moment > now:
        raise Failure(f"{show(moment)} is in the future", f"it is now {show(now)}")
    return moment


def _moment(words: str, now: datetime, day_begins: bool) -> datetime:
    if words == "now":
        return now
    if words.endswith(" ago"):
        return now - timedelta(seconds=_seconds(words.removesuffix(" ago")))
    if re.match(r"\d{4}-\d\d-\d\d[ t]\d\d:\d\d(?!.*[ap]m$)", words):
        return _timestamp(words.upper())
    parts = _DAY_AND_CLOCK.fullmatch(words)
    if parts is None:
        day = _day(words, now.date())
        if day_begins:
            return datetime.combine(day, time.min).astimezone()
        return now if day == now.date() else datetime.combine(day, _END_OF_DAY).astimezone()
    local = datetime.combine(_day(parts[1] or "today", now.date()), _clock(parts[2]))
    if not parts[1] and local.astimezone() > now:
        local -= timedelta(days=1)
    return local.astimezone()


def _seconds(span: str) -> float:
    """Return the length of a span such as "an hour", "3 days" or "1h30m"."""
    if counted := _COUNTED.fullmatch(span):
        count = int(counted[1]) if counted[1].isdigit() else 1
        return count * _UNITS_S[counted[2]]
    if not span[-1].isalpha():
        raise ValueError("the span has no unit")
    seconds = durations.seconds(span)
    if seconds == durations.LONGEST_S:
        raise ValueError("the span is too long")
    return seconds


def _timestamp(text: str) -> datetime:
    """Read a time in ISO 8601, which may end in UTC or in the name of the local zone."""
    stamp, _, zone = text.rpartition(" ")
    if zone == "UTC":
        return datetime.fromisoformat(f"{stamp}Z")
    if not zone.isalpha():
        return datetime.fromisoformat(text).astimezone()
    for fold in (0, 1):  # An hour occurs twice when summer time ends.
        moment = datetime.fromisoformat(stamp).replace(fold=fold).astimezone()
        if str(moment.tzname()).upper() == zone:
            return moment
    raise ValueError("the zone is not the local one")


def _clock(text: str) -> time:
    if text == "noon":
        return time(12)
    for form in _CLOCK_FORMATS:
        with suppress(ValueError):
            return datetime.strptime(text.replace(" ", ""), form).time()
    raise ValueError("no time of day")


def _day(text: str, today: date) -> date:
    """Return the day that a text names. A weekday or a date without a year is the latest one."""
    if text == "today":
        return today
    if text == "yesterday":
        return today - timedelta(days=1)
    first_back = 1 if text.startswith("last ") else 0
    for days_back in range(first_back, first_back + 7):
        day = today - timedelta(days=days_back)
        weekday = _WEEKDAYS[day.weekday()]
        if text.removeprefix("last ") in (weekday, weekday[:3]):
            return day
    for form in _DAY_FORMATS:
        with suppress(ValueError):
            return datetime.strptime(text, form).date()
        with suppress(ValueError):
            day = datetime.strptime(f"{text} {today.year}", form).date()
            return day if day <= today else day.replace(year=today.year - 1)
    raise ValueError("no day")
