"""A CronJob's schedule: Kubernetes' cron syntax, evaluated by cronsim.

cronsim follows Debian's cron when daylight saving time changes. A run at a fixed time that is
skipped starts when the gap ends, and one at a repeated time starts once. Kubernetes loses the first
and doubles the second. In everything else, the line is rewritten to mean what it does there.
A line whose minute or hour begins with `*` has no fixed time, and follows elapsed time.

All times are seconds since the epoch.
"""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, tzinfo
from functools import lru_cache

from edgek.api.duration import Duration
from edgek.util.classes import frozen

_MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
_FIELDS = ("minute", "hour", "day of month", "month", "day of week")
_RANGES = ("0-59", "0-23", "1-31", "1-12 or JAN-DEC", "0-6 or SUN-SAT")
_VALUE = r"(?:[0-9]{1,2}|[A-Za-z]{3})"
_TERM = re.compile(rf"(?:\*|{_VALUE}(?:-{_VALUE})?)(?:/[0-9]{{1,4}})?")


@frozen
class Schedule:
    line: str  # for cronsim; empty if the schedule is an interval
    interval_s: float
    zone: tzinfo

    def next(self, after: float) -> float:
        """Return the first time later than `after`, which is also where an interval begins."""
        if self.interval_s:
            return after // 1 + self.interval_s
        from cronsim import CronSim

        found = CronSim(self.line, datetime.fromtimestamp(after // 1, self.zone))
        # From within a repeated hour, cronsim may first give a time in that hour's first pass.
        return next((at for moment in found if (at := moment.timestamp()) > after), math.inf)

    def latest(self, after: float, now: float) -> float | None:
        """Return the last time that is later than `after` and not later than `now`."""
        first = self.next(after)
        if first > now:
            return None
        if self.interval_s:
            return now // 1 - (now // 1 - first) % self.interval_s
        while (following := self.next(first)) <= now:  # Bisect: years may have been missed.
            middle = (following + now) // 2
            later = self.next(middle)
            first, now = (later, now) if later <= now else (following, middle)
        return first


@lru_cache(256)  # Every reconcile of a CronJob asks, and checking a line takes long.
def parse(text: str, zone: tzinfo = UTC) -> Schedule:
    """Raises ValueError with what is wrong."""
    words = _MACROS.get(text.strip(), text).replace("?", "*").split()
    if "TZ=" in text:
        raise ValueError("the time zone belongs in spec.timeZone")
    if len(words) == 2 and words[0] == "@every":
        interval_s = Duration.parse(words[1]).seconds // 1
        if interval_s < 60:  # A Job is named after its minute.
            raise ValueError("expected an interval of at least 1m")
        return Schedule("", interval_s, zone)
    if len(words) != len(_FIELDS):
        raise ValueError(f"expected five fields ({', '.join(_FIELDS)}) or a name such as @daily")
    for n, word in enumerate(words):
        alone = " ".join(word if i == n else "*" for i in range(len(words)))
        if not all(map(_TERM.fullmatch, word.split(","))) or not _fires(alone):
            raise ValueError(f"expected {_RANGES[n]} as the {_FIELDS[n]}")
    words[2], words[4] = _days(words[2], 1, 31), _days(words[4], 0, 6)
    line = " ".join(words)
    if not _fires(line):
        raise ValueError(f"it would never run, because month {words[3]} has no day {words[2]}")
    return Schedule(line, 0, zone)


def time_zone(name: str | None) -> tzinfo:
    """The default is UTC, because hosts may differ in their local zones. Raises ValueError."""
    if name is None:
        return UTC
    from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

    try:
        if name[:1].isupper():  # which excludes the host's own "localtime"
            return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        pass
    raise ValueError("expected a time zone such as Europe/Berlin or UTC")


def _days(word: str, first: int, last: int) -> str:
    """If both day fields are restricted, either may match. To Kubernetes "*/2" is a restriction."""
    terms = word.split(",")
    if "*" in terms or "*/1" in terms:
        return "*"
    ranges = (re.sub(r"^(\w+)/", rf"\1-{last}/", term.replace("*", str(first))) for term in terms)
    return ",".join(ranges)


def _fires(line: str) -> bool:
    from cronsim import CronSim, CronSimError

    try:
        return next(CronSim(line, datetime(2000, 1, 1, tzinfo=UTC)), None) is not None
    except CronSimError:
        return False
