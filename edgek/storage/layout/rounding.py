"""Rounds measurements, so that small changes cause no write of the Node's status."""

from __future__ import annotations

SHARE = 0.05
USED_STEP_BYTES = 1 << 20


def free_bytes(free: int, reported: int | None = None) -> int:
    """Return at most `free`: the value `reported` earlier if it is still close, or else one that is
    rounded down by up to 3%."""
    if reported is not None and reported <= free <= reported * (1 + 2 * SHARE):
        return reported
    shift = max(0, free.bit_length() - 6)
    return free >> shift << shift


def used_bytes(used: int, reported: int | None, capacity: int) -> int:
    """Return the usage to report: the value `reported` earlier if that is close and on the same
    side of `capacity`, or else `used`. A change below 5% or 1 MiB counts as close."""
    if reported is None or (used > capacity) != (reported > capacity):
        return used
    return reported if abs(used - reported) < max(USED_STEP_BYTES, SHARE * reported) else used
