"""Quantities such as "250m", "64Mi" and "1.5", kept exactly and with their original text.

The grammar is that of Kubernetes' resource.Quantity. Two quantities are equal when their values
are.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from decimal import Context, Decimal
from fractions import Fraction

from edgek.util.classes import field, frozen

_SUFFIX: dict[str, Decimal] = {
    "n": Decimal("1e-9"),
    "u": Decimal("1e-6"),
    "m": Decimal("1e-3"),
    "": Decimal(1),
    "k": Decimal(10**3),
    "M": Decimal(10**6),
    "G": Decimal(10**9),
    "T": Decimal(10**12),
    "P": Decimal(10**15),
    "E": Decimal(10**18),
    "Ki": Decimal(2**10),
    "Mi": Decimal(2**20),
    "Gi": Decimal(2**30),
    "Ti": Decimal(2**40),
    "Pi": Decimal(2**50),
    "Ei": Decimal(2**60),
}
GRAMMAR = (
    r"([+-]?(?:\d{1,24}(?:\.\d{0,24})?|\.\d{1,24}))(?:([eE][+-]?\d{1,2})|([numkMGTPE]|[KMGTPE]i)?)"
)
_GRAMMAR = re.compile(GRAMMAR, re.ASCII)
_EXACT = Context(prec=80)  # 24 digits before the point, 24 behind it, times 2**60: never rounded


@frozen(order=True)
class Quantity:
    """An exact amount. `text` is its original spelling, and `value` is in base units."""

    text: str = field(eq=False)
    value: Decimal = field(repr=False)

    @classmethod
    def parse(cls, text: str) -> Quantity:
        """Raises ValueError with what was expected."""
        found = _GRAMMAR.fullmatch(text)
        if found is None:
            raise ValueError(f"expected a quantity such as 250m, 64Mi or 1.5, got {text!r}")
        number, exponent, suffix = found.groups()
        if exponent:
            return cls(text, Decimal(number + exponent))
        return cls(text, _EXACT.multiply(Decimal(number), _SUFFIX[suffix or ""]))

    @property
    def milli(self) -> int:
        """Thousandths, rounded up (cpu "0.1" is 100)."""
        return math.ceil(_EXACT.multiply(self.value, Decimal(1000)))

    def canonical(self) -> str:
        """Kubernetes' spelling: a whole number with the largest suffix of the same family, so that
        "0.5" is "500m" and "1.5Gi" is "1536Mi". It rounds up to billionths."""
        nanos = math.ceil(abs(Fraction(self.value)) * 10**9)
        if not nanos:
            return "0"
        sign = "-" if self.value < 0 else ""
        if self.text.endswith("i") and nanos % 10**9 == 0 and nanos >= 1024 * 10**9:
            number, step, suffixes = nanos // 10**9, 1024, ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]
        elif re.search(r"[eE].", self.text) and not self.text.endswith("i"):
            number, step, suffixes = nanos, 1000, [f"e{n}" if n else "" for n in range(-9, 99, 3)]
        else:
            number, step, suffixes = nanos, 1000, ["n", "u", "m", "", *"kMGTPE"]
        while number % step == 0 and len(suffixes) > 1:
            number, suffixes = number // step, suffixes[1:]
        return f"{sign}{number}{suffixes[0]}"

    def __int__(self) -> int:
        """Whole units, rounded up (memory in bytes)."""
        return math.ceil(self.value)

    def __str__(self) -> str:
        return self.text


Resources = Mapping[str, Quantity]  # resource name -> amount
