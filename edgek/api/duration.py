"""Durations such as "30s", "1h30m" and "500ms", kept exactly and with their original text.

The grammar is Go's, as in Kubernetes' metav1.Duration, but without signs, fractions and units below
a millisecond. Two durations are equal when their lengths are.
"""

from __future__ import annotations

import re

from edgek.util.classes import field, frozen

_UNITS_MS = {"h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
_PART = re.compile(r"(\d{1,9})(ms|h|m|s)", re.ASCII)
_WHOLE = re.compile(rf"(?:{_PART.pattern}){{1,4}}", re.ASCII)


@frozen(order=True)
class Duration:
    text: str = field(eq=False)
    ms: int = field(repr=False)

    @classmethod
    def parse(cls, text: str) -> Duration:
        """Raises ValueError with what was expected."""
        if text == "0":
            return cls(text, 0)
        if _WHOLE.fullmatch(text) is None:
            raise ValueError(f"expected a duration such as 30s, 5m or 1h30m, got {text[:40]!r}")
        parts = ((int(number), unit) for number, unit in _PART.findall(text))
        return cls(text, sum(number * _UNITS_MS[unit] for number, unit in parts))

    @property
    def seconds(self) -> float:
        return self.ms / 1000

    def __str__(self) -> str:
        return self.text
