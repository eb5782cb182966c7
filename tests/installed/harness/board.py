"""The limits that make a rig resemble a small board, by the machine's cgroups of version 1.

The groups are new ones below the caller's own, so every limit of the caller still holds. Run as a
program, this file keeps a rig's /proc/meminfo current. It uses only the standard library.
"""

from __future__ import annotations

import errno
import json
import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TextIO

CORES = 0.5
MEMORY_BYTES = 1 << 30
DISK_BYTES_PER_S = 20_000_000
READ_AHEAD_KIB = 128  # This is usual for disks. A loop device may read 2.5 MiB for one page fault.
PERIOD_US = 20_000  # With the usual 100 ms, a short command would run at full speed.
SHARES = 65_536  # This is 64 times the default, so a busy machine still gives it its half core.
REFRESH_S = 0.5
# Each controller has this file in a group only if the kernel can enforce the limit.
CONTROLLERS = {
    "cpu": "cpu.cfs_quota_us",
    "memory": "memory.limit_in_bytes",
    "blkio": "blkio.throttle.read_bps_device",
}


class BoardError(Exception):
    """The limits cannot be applied."""


def own_groups() -> dict[str, Path]:
    """Return the folder of this process's group for each controller of version 1."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    own = {name: Path(path) for _, names, path in lines for name in names.split(",")}
    found = {}
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        _, _, _, root, place, *_, kind, _, options = line.split()
        for name in CONTROLLERS.keys() & options.split(","):
            if kind == "cgroup" and own[name].is_relative_to(root):
                found[name] = place / own[name].relative_to(root)
    return found


def lacking() -> str:
    """Return why this machine cannot limit a rig, or nothing if it can."""
    groups = own_groups()
    for name, file in CONTROLLERS.items():
        if name not in groups or not os.access(groups[name] / file, os.W_OK):
            return f"a board needs the cgroup controller {name} in version 1, with {file} writable"
    return ""


def counters(file: Path) -> dict[str, int]:
    """Read a group's file that has a name and a number on each line."""
    return {name: int(value) for name, value in map(str.split, file.read_text().splitlines())}


class Board:
    """The groups of the rig in `folder`. They last through boots, and so do their counters."""

    def __init__(self, folder: Path) -> None:
        self._record = folder / "board.json"
        self.meminfo = folder / "meminfo"

    @property
    def groups(self) -> dict[str, Path]:
        """The folder for each controller. A rig that is not a board has none."""
        if not self._record.exists():
            return {}
        return {name: Path(path) for name, path in json.loads(self._record.read_text()).items()}

    def choose_groups(self, name: str) -> None:
        chosen = {controller: str(own / name) for controller, own in own_groups().items()}
        self._record.write_text(json.dumps(chosen))

    def groups_to_join(self) -> list[Path]:
        """Return the groups, unless joining one would take the caller out of its own."""
        groups = self.groups
        for name, own in own_groups().items() if groups else ():
            if not groups[name].is_relative_to(own):
                raise BoardError(
                    f"the board's group {groups[name]} is not below this process's group {own}: "
                    "use the rig from where it was made, or take it down and make it again"
                )
        return list(groups.values())

    def limit(self, disk: Path) -> None:
        """Make the groups and set the limits. A disk may have another device at each boot."""
        for group in self.groups_to_join():
            group.mkdir(exist_ok=True)
        device = disk.stat().st_dev
        number = f"{os.major(device)}:{os.minor(device)}"
        Path(f"/sys/dev/block/{number}/queue/read_ahead_kb").write_text(str(READ_AHEAD_KIB))
        rate = f"{number} {DISK_BYTES_PER_S}"
        settings = {
            "cpu.cfs_period_us": PERIOD_US,
            "cpu.cfs_quota_us": int(PERIOD_US * CORES),
            "cpu.shares": SHARES,
            "memory.limit_in_bytes": MEMORY_BYTES,
            "memory.swappiness": 0,  # In a group, this forbids swapping.
            "blkio.throttle.read_bps_device": rate,
            "blkio.throttle.write_bps_device": rate,
        }
        for file, value in settings.items():
            (self.groups[file.partition(".")[0]] / file).write_text(str(value))
        self.meminfo.write_text(_meminfo(self.groups["memory"]))
        self.meminfo.chmod(0o644)

    def report_memory(self, rig: Path, log: TextIO) -> None:
        """Start a process outside the limits that updates `meminfo` until `rig` is empty."""
        program = [sys.executable, "-IS", __file__, self.groups["memory"], self.meminfo, rig]
        subprocess.run(
            ["setsid", "--fork", *program], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            check=True,
        )  # fmt: skip

    def remove(self) -> None:
        """Remove the groups, after the rig's processes have been killed."""
        for group in self.groups.values():
            deadline = time.monotonic() + 30
            while group.exists():
                try:
                    group.rmdir()
                except OSError as error:  # A killed process may take a moment to leave.
                    if error.errno != errno.EBUSY or time.monotonic() > deadline:
                        raise BoardError(f"cannot remove {group}: {error.strerror}") from error
                    time.sleep(0.05)


def _meminfo(group: Path) -> str:
    """Return /proc/meminfo for a memory group. The text always has the same length."""
    stat = counters(group / "memory.stat")
    free = max(0, MEMORY_BYTES - int((group / "memory.usage_in_bytes").read_text()))
    files = stat["total_active_file"] + stat["total_inactive_file"]
    figures = {
        "MemTotal": MEMORY_BYTES,
        "MemFree": free,
        "MemAvailable": min(MEMORY_BYTES, free + files),
        "Buffers": 0,
        "Cached": stat["total_cache"],
        "SwapTotal": 0,
        "SwapFree": 0,
        "Dirty": stat["total_dirty"],
        "AnonPages": stat["total_rss"],
        "Shmem": stat["total_shmem"],
        "SReclaimable": 0,
    }
    return "".join(f"{name + ':':16}{size >> 10:8} kB\n" for name, size in figures.items())


def _report_memory(group: Path, meminfo: Path, rig: Path) -> None:
    # Reading fails once a power cut or `down` has removed the rig's cgroup.
    with suppress(OSError), meminfo.open("r+b") as file, (rig / "cgroup.events").open() as events:
        while b"populated 1" in os.pread(events.fileno(), 100, 0):
            os.pwrite(file.fileno(), _meminfo(group).encode(), 0)
            time.sleep(REFRESH_S)


if __name__ == "__main__":
    _report_memory(*map(Path, sys.argv[1:]))
