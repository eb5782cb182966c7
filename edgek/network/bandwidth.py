"""Reads a bandwidth limit, from a setting or a flag."""

from __future__ import annotations

from contextlib import suppress

from edgek.api.quantity import Quantity


def bandwidth(text: str) -> int:
    """Parses bytes a second, such as "10Mi". "" and "0" give 0, for no limit. Raises ValueError."""
    with suppress(ValueError):
        rate = int(Quantity.parse(text or "0"))
        if rate == 0 or rate >= 1000:
            return rate
    raise ValueError(f"expected at least 1k bytes a second, such as 500k or 10Mi, got {text!r}")
