"""Formats ages as kubectl does.

Source: Kubernetes' apimachinery, duration.HumanDuration.
"""

from __future__ import annotations

from datetime import datetime

MINUTE, HOUR, DAY, YEAR = 60, 3600, 86400, 86400 * 365


def seconds_of(text: str | None) -> float | None:
    """A wire time as seconds since the epoch; None when absent or unreadable."""
    if not text:
        return None
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError:
        return None


def age(text: str | None, now: float) -> str:
    """ "5d", "3m12s"; "<unknown>" when there is no time."""
    at = seconds_of(text)
    return "<unknown>" if at is None else human(now - at)


def human(seconds: float) -> str:
    s = int(seconds)
    if s < -1:
        return "<invalid>"
    if s < 2 * MINUTE:
        return f"{max(s, 0)}s"
    if s < 10 * MINUTE:
        return _two(s, MINUTE, "m", 1, "s")
    if s < 3 * HOUR:
        return f"{s // MINUTE}m"
    if s < 8 * HOUR:
        return _two(s, HOUR, "h", MINUTE, "m")
    if s < 2 * DAY:
        return f"{s // HOUR}h"
    if s < 8 * DAY:
        return _two(s, DAY, "d", HOUR, "h")
    if s < 2 * YEAR:
        return f"{s // DAY}d"
    if s < 8 * YEAR:
        return _two(s, YEAR, "y", DAY, "d")
    return f"{s // YEAR}y"


def _two(s: int, big: int, big_unit: str, small: int, small_unit: str) -> str:
    rest = s % big // small
    return f"{s // big}{big_unit}" + (f"{rest}{small_unit}" if rest else "")
