"""Sets of a Job's completion indexes, as bit masks and in their text form, such as "0,3-5"."""

from __future__ import annotations

import re
from collections.abc import Iterator

INDEXES_MAX = 100_000
FAILED_INDEXES_MAX = 10_000  # Each index that has failed takes room in the Job's record.
_INTERVAL = re.compile(r"([0-9]{1,6})(?:-([0-9]{1,6}))?")


def parse(text: str, limit: int = INDEXES_MAX) -> int:
    """Return the mask. Raises ValueError unless the indexes ascend and are below `limit`."""
    mask = 0
    for part in text.split(",") if text else ():
        found = _INTERVAL.fullmatch(part)
        if found is None:
            raise ValueError("expected indexes such as 0,3-5")
        first, last = int(found[1]), int(found[2] or found[1])
        if not mask.bit_length() <= first <= last < min(limit, INDEXES_MAX):
            raise ValueError(f"expected ascending indexes below {limit}")
        mask |= below(last + 1) ^ below(first)
    return mask


def to_text(mask: int) -> str:
    """Like Kubernetes, it writes two neighbours as "1,2" and three as "1-3"."""
    parts = []
    for run in re.finditer("1+", f"{mask:b}"[::-1]):
        first, last = run.start(), run.end() - 1
        parts.append(
            f"{first}-{last}" if last > first + 1 else ",".join(map(str, range(*run.span())))
        )
    return ",".join(parts)


def below(count: int) -> int:
    """Return the mask of the indexes from 0 to `count` - 1."""
    return (1 << count) - 1


def members(mask: int) -> Iterator[int]:
    return (found.start() for found in re.finditer("1", f"{mask:b}"[::-1]))
