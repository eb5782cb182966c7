"""Counts the bytes and commits that the store writes to disk each day.

The byte count is the kernel's figure for the writer thread (`wchar` in /proc/thread-self/io), which
is exact because LMDB and the journal use pwrite. Reading it costs 25 µs, so it is read only once
every REFRESH_COMMITS commits. On a kernel without task I/O accounting, no bytes are reported.
"""

from __future__ import annotations

import os
from contextlib import suppress

REFRESH_COMMITS = 16  # what a crash may leave out of today's figure


class WriteMeter:
    """Call `open` in the measured thread, and the rest in another thread, before or after it."""

    def __init__(self, day: tuple[int, int, int]) -> None:
        """`day`: day number, bytes, commits, as persisted."""
        self._day, self._bytes, self._commits = day
        self._fd = -1
        self._start = 0  # the thread's own figure when it was opened
        self._thread = 0  # bytes it has written since, as last read
        self._counted = 0  # the part of those that `_bytes` includes

    def open(self) -> None:
        with suppress(OSError):
            fd = os.open("/proc/thread-self/io", os.O_RDONLY | os.O_CLOEXEC)
            self._start = _written(fd)
            self._fd = fd

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def committed(self, now: float) -> tuple[int, int, int]:
        """Count one commit; the figures to persist with the next."""
        today = int(now // 86400)
        if today != self._day:  # bytes that were not read yet count for today
            self._day, self._bytes, self._commits = today, 0, 0
        self._commits += 1
        if self._commits % REFRESH_COMMITS == 1:
            total = self._total()
            self._bytes += total - self._counted
            self._counted = total
        return self._day, self._bytes, self._commits

    def today(self, now: float) -> tuple[int, int]:
        """Bytes and commits of the day of `now`."""
        if int(now // 86400) != self._day:
            return 0, 0
        return self._bytes + self._total() - self._counted, self._commits

    def _total(self) -> int:
        with suppress(OSError):  # not open yet; or that thread has ended
            self._thread = _written(self._fd) - self._start
        return self._thread


def _written(fd: int) -> int:
    text = os.pread(fd, 256, 0)
    at = text.index(b"wchar: ") + 7
    return int(text[at : text.index(b"\n", at)])
