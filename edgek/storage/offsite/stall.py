"""Tells whether a restic process still makes progress, from the kernel's counters for it.

restic reports no progress for most commands, and waits for ever on a server whose disk hangs. But
whatever it uploads, downloads or compares, it reads first. So a transfer of any size or speed is
alive while it reads, computes, or waits for the other end of its own input or output.

On a kernel without /proc/PID/io, no stall is detected.
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

STALL_S = 180.0  # A router's reboot, or a NAS that wakes its disks, takes less.
_NOISE_BYTES_PER_S = 32  # An idle Go program reads a few bytes whenever its timers wake it.
_PROGRESS_BYTES_MIN = 128
_BURST_BYTES = 5 * (32 << 20)  # what restic's connections download before they pause, at most
_COMPUTING_SHARE = 0.1  # of the limit; an idle Go program only collects its garbage


class Counters(NamedTuple):
    read_bytes: int
    written_bytes: int
    processor_s: float


class Detector:
    """Decides from samples of the counters. It is pure.

    To keep a download at `bytes_per_s`, restic reads much at once, and then pauses for as long."""

    def __init__(self, limit_s: float, now: float, bytes_per_s: int = 0) -> None:
        self._limit_s = limit_s
        self._bytes_per_s = bytes_per_s
        self._paused_until = now
        self._last = Counters(0, 0, 0.0)  # at the last progress
        self._progress_at = now

    def is_stalled(self, counters: Counters, now: float, *, has_retried: bool) -> bool:
        """Take a sample. If restic `has_retried` since the last one, it has only read an error."""
        if has_retried:
            self._last = self._last._replace(read_bytes=counters.read_bytes)
        needed_bytes = max(_PROGRESS_BYTES_MIN, _NOISE_BYTES_PER_S * (now - self._progress_at))
        read_bytes = counters.read_bytes - self._last.read_bytes
        has_read = read_bytes >= needed_bytes
        computed_s = counters.processor_s - self._last.processor_s
        if has_read and self._bytes_per_s:
            unpaid_bytes = max(0.0, self._paused_until - now) * self._bytes_per_s + read_bytes
            self._paused_until = now + min(unpaid_bytes, _BURST_BYTES) / self._bytes_per_s
        if has_read or computed_s >= _COMPUTING_SHARE * self._limit_s:
            self.excuse(counters, now)
        return now - max(self._progress_at, self._paused_until) >= self._limit_s

    def excuse(self, counters: Counters, now: float) -> None:
        """Restart the timeout, as after progress."""
        self._last = counters
        self._progress_at = now


def counters_of(pid: int) -> Counters | None:
    """Return a process's counters, or None if it has ended or its reads are not counted."""
    try:
        io = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
        fields = _stat_fields(pid)
    except OSError:
        return None
    processor_s = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return Counters(int(io["rchar"]), int(io["wchar"]), processor_s)


def kill_tree(pid: int) -> None:
    """Kill a process and its descendants. An ssh would otherwise wait for its server for ever."""
    children = []
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with suppress(OSError):
            if int(_stat_fields(int(name))[1]) == pid:
                children.append(int(name))
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    for child in children:
        kill_tree(child)


def _stat_fields(pid: int) -> list[bytes]:
    """Return the fields of /proc/PID/stat from the third on, as proc_pid_stat(5) lists them."""
    return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
