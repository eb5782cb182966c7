"""Finds the OCI runtime of running containers, whose package may have been removed since.

A container stays with the runtime that created it, and runc often comes with Docker. The installer
uses this module too, so it must import no compiled library.
"""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

SPARE_DIRECTORY = "/opt/edgek/libexec"  # `edgek install` keeps a copy of runc here while needed.
DIRECTORIES = ("/usr/bin", "/usr/sbin", "/usr/local/bin", "/usr/local/sbin", SPARE_DIRECTORY)


def locate(runtime: str) -> str | None:
    """Return the path that a container was started with, or else another program of that name."""
    others = (os.path.join(directory, os.path.basename(runtime)) for directory in DIRECTORIES)
    return next((path for path in (runtime, *others) if os.access(path, os.X_OK)), None)


def has_only_spare_runc() -> bool:
    """Return whether runc's package is gone, and edgek's copy of it is left."""
    return locate("runc") == f"{SPARE_DIRECTORY}/runc"


def in_use(uid: int, proc: Path = Path("/proc")) -> set[str]:
    """Return the paths of the runtimes that this user's running containers were started with."""
    found = set()
    for process in proc.glob("[0-9]*"):
        with suppress(OSError):  # It has exited.
            if process.stat().st_uid == uid and (process / "comm").read_bytes() == b"conmon\n":
                argv = os.fsdecode((process / "cmdline").read_bytes()).split("\0")
                found.add(next((path for flag, path in pairwise(argv) if flag == "-r"), ""))
    return found - {""}
