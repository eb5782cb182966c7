"""Converts times to and from the wire format: RFC 3339 in UTC, in whole seconds.

Like Kubernetes' metav1.Time, it also reads fractions and offsets. It never reads a clock.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime

SKEW_S = 90.0  # the clock skew that is tolerated; a time further ahead is not trusted
_RFC3339 = re.compile(
    r"\d{4}-\d{2}-\d{2}[Tt]\d{2}:\d{2}:\d{2}(?:[.,]\d{1,9})?(?:[Zz]|[+-]\d{2}:\d{2})"
)


def to_wire(moment: datetime) -> str:
    """An aware datetime as "2026-11-23T05:23:00Z". Fractions of a second are cut off."""
    return moment.astimezone(UTC).isoformat()[:19] + "Z"  # strftime would not pad a short year.


def from_wire(text: str) -> datetime:
    """RFC 3339 with any offset and up to nine fractional digits -> UTC, whole seconds.

    Raises ValueError with what was expected.
    """
    if _RFC3339.fullmatch(text) is None:
        raise ValueError(f"expected a time such as 2026-11-23T05:23:00Z, got {text[:40]!r}")
    try:
        return parse(text.upper())
    except (ValueError, OverflowError) as error:
        raise ValueError(f"expected a time that exists, got {text!r}: {error}") from None


def parse(text: str) -> datetime:
    """Like `from_wire`, but faster and unchecked, for text that edgek wrote itself."""
    moment = datetime.fromisoformat(text)
    if moment.microsecond:
        moment = moment.replace(microsecond=0)
    return moment if moment.tzinfo is UTC else moment.astimezone(UTC)


def from_epoch(seconds: float) -> datetime:
    """Seconds since 1970 -> UTC, whole seconds. Raises ValueError outside the years 1..9999."""
    try:
        return datetime.fromtimestamp(seconds // 1, UTC)
    except (OverflowError, OSError, ValueError) as error:
        raise ValueError(f"expected seconds since 1970, got {seconds!r}: {error}") from None


def to_epoch(moment: datetime) -> float:
    return moment.timestamp()


def epoch_to_wire(seconds: float) -> str:
    return to_wire(from_epoch(seconds))


def left_s(since: float, wait_s: float, now: float) -> float:
    """Returns the seconds left of a wait that began at `since`.

    A wait that begins far in the future counts as over. A clock must have been set, and the wait
    would otherwise never end."""
    age_s = now - since
    return 0.0 if age_s < -SKEW_S else min(max(0.0, wait_s - age_s), wait_s)
