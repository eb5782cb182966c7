"""Finds where a follower left off. It names a line by its timestamp, which is only compared for
equality, because a clock that went back gives later lines earlier times."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

PIECE_BYTES = 256 << 10
OVERLAP_BYTES = 32 << 10  # more than two of conmon's lines


class Found(NamedTuple):
    offset: int  # of the first line with the stamp
    start: int  # of the line before that, which the line may continue
    stamp: bytes


def find(read: Callable[[int, int], bytes], size: int, stamps: Iterable[bytes]) -> Found | None:
    """Return the one of the stamps that begins last in the log. `read` takes length and offset."""
    missing, found = set(stamps), []
    for at in range(0, size, PIECE_BYTES):
        base = max(0, at - OVERLAP_BYTES)
        data = read(at + PIECE_BYTES - base, base)
        for stamp in tuple(missing):
            if base == 0 and data.startswith(stamp + b" "):
                found.append(Found(0, 0, stamp))
            elif (end := data.find(b"\n" + stamp + b" ")) >= 0:
                found.append(Found(base + end + 1, base + data.rfind(b"\n", 0, end) + 1, stamp))
            else:
                continue
            missing.remove(stamp)
    return max(found, default=None)
