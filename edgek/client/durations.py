"""Reads a length of time as a person writes it on the command line."""

from __future__ import annotations

import re

from edgek.client.failure import Failure

LONGEST_S = 200 * 365 * 86400.0  # Timers overflow at 292 years.


def seconds(text: str) -> float:
    """Parse a time such as "90", "90s" or "1h30m", and cut it at LONGEST_S. Raises Failure."""
    if re.fullmatch(r"\d+(\.\d+)?", text):
        return min(float(text), LONGEST_S)
    import durationpy  # Most commands read no time.

    try:
        if not text.startswith("-") and "mm" not in text:  # The library reads that typo as months.
            return min(float(durationpy.from_str(text).total_seconds()), LONGEST_S)
    except durationpy.DurationError as error:
        if isinstance(error.__cause__, OverflowError):
            return LONGEST_S
    raise Failure(f"expected a time such as 90s, 5m or 1h30m, got {text!r}")
