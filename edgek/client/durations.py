"""Reads a length of time as a person writes it on the command line."""

from __future__ import annotations

import re

from edgek.client.failure import Failure

LONGEST_S = 200 * 365 * 86400.0  # Timers overflow at 292 years.
_UNITS_S = {"d": 86400.0, "h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_DURATION = re.compile(r"(\d+(?:\.\d+)?)(ms|[dhms])")


def seconds(text: str) -> float:
    """Parse a time such as "90", "90s" or "1h30m", and cut it at LONGEST_S. Raises Failure."""
    if re.fullmatch(r"\d+(\.\d+)?", text):
        return min(float(text), LONGEST_S)
    parts = _DURATION.findall(text)
    if not parts or "".join(n + u for n, u in parts) != text:
        raise Failure(f"expected a time such as 90s, 5m or 1h30m, got {text!r}")
    return min(sum(float(n) * _UNITS_S[u] for n, u in parts), LONGEST_S)
