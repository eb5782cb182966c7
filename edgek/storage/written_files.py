"""Finds the files that a running container has written outside its mounts."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from edgek.util import mountinfo

SEARCH_S = 3.0
_DEPTH_MAX = 64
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

    def counts(path: str) -> bool:
        is_passing = path in _PASSING_PATHS or path.endswith(_PASSING_ENDS)
        return not is_passing and path not in mounts and path.count("/") < _DEPTH_MAX

    for relative, folders, files, directory in os.fwalk(".", dir_fd=top):
        folder = relative.removeprefix(".")
        folders[:] = sorted(name for name in folders if counts(f"{folder}/{name}"))
        for name in files:
            if counts(path := f"{folder}/{name}"):
                with suppress(OSError):
                    found = os.lstat(name, dir_fd=directory)
                    if stat.S_ISREG(found.st_mode) and found.st_ctime > since:
                        yield found.st_ctime, path
        if time.monotonic() > deadline:
            return
