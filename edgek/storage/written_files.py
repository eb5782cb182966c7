"""Finds the files that a running container has written outside its mounts."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from edgek.storage.trees.by_descriptor import Found, walk
from edgek.util import mountinfo

SEARCH_S = 3.0
# Nobody expects these to last.
_PASSING_PATHS = ("/tmp", "/run", "/var/run", "/var/lock", "/var/tmp", "/var/cache", "/var/log")
_PASSING_ENDS = ("/__pycache__", "/.cache", ".pid", "sh_history")


def mount_points(pid: int) -> set[str]:
    """Return where a process has something mounted. Raises OSError."""
    return {str(entry.point) for entry in mountinfo.entries(str(pid))}


def start_of(pid: int) -> float:
    """Return when a process started, in seconds since 1970. Raises OSError."""
    ticks = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[19])
    booted = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    return booted + ticks / os.sysconf("SC_CLK_TCK")


def changed(top: int, mounts: Collection[str], since: float) -> Iterator[tuple[float, str]]:
    """Yield the time and path of each file below `top` that has changed, for at most SEARCH_S."""
    deadline = time.monotonic() + SEARCH_S

    def counts(found: Found) -> bool:
        is_passing = found.path in _PASSING_PATHS or found.path.endswith(_PASSING_ENDS)
        return not found.depth or not (is_passing or found.path in mounts)

    with suppress(OSError):  # The container has ended, or its disk fails.
        for found in walk(
            top, ".", "/", enters=counts, opens_files=False, crosses_mounts=True, skips_denied=True
        ):
            if time.monotonic() > deadline:
                return
            status = found.status
            if stat.S_ISREG(status.st_mode) and status.st_ctime > since and counts(found):
                yield status.st_ctime, found.path
