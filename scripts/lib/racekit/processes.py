"""What runs in a host's cgroup, which may be of version 1 or 2."""

from __future__ import annotations

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import usagekit

from racekit.images import REALM


class Server(NamedTuple):
    """A running container of the image."""

    tag: str
    httpd: int
    shell: int  # It is the container's first process.


def cpu_s(group: Path) -> float:
    """Return the processor time so far, with that of the processes that have ended."""
    usage = group / "cpuacct.usage"
    return int(usage.read_text()) / 1e9 if usage.exists() else usagekit.cgroup_cpu_s(group)


def pids(groups: Iterable[Path]) -> set[int]:
    found: set[int] = set()
    for group in groups:
        for folder, _, _ in os.walk(group):
            with suppress(OSError), open(f"{folder}/cgroup.procs") as file:
                found.update(map(int, file.read().split()))
    return found


def read(pid: int, name: str) -> str:
    """Return a file of a process, or nothing if the process has ended."""
    try:
        with open(f"/proc/{pid}/{name}", errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def program(pid: int) -> str:
    return read(pid, "comm").strip()


def servers(groups: Iterable[Path]) -> list[Server]:
    found = []
    for pid in pids(groups):
        command, _, tag = read(pid, "cmdline").rstrip("\0").rpartition(f"\0{REALM}")
        if command.startswith("httpd\0") and (stat := read(pid, "stat")):
            parent = int(stat.rpartition(")")[2].split()[1])
            if program(parent) == "entrypoint":  # httpd also forks for each request.
                found.append(Server(tag, pid, parent))
    return found
