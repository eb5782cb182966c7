"""Finds the data folders that are still on this host, as when only the system's disk has died."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from edgek.client.failure import Failure
from edgek.host.install import project_home
from edgek.procedures.hosts import local_files
from edgek.storage.backup.new_host import Data
from edgek.storage.worker import listing
from edgek.util.atomic import sync_directory


class Survivor(NamedTuple):
    data: Data
    size_bytes: int
    written_at: float


def find(data: Sequence[Data]) -> list[Survivor]:
    """Return the folders that have files. Raises OSError."""
    found = []
    for each in (each for each in data if each.folder and each.claim):
        entries = [status for _, status in listing.tree(os.path.realpath(each.path()))]
        times = [entry.st_mtime for entry in entries if not stat.S_ISDIR(entry.st_mode)]
        if times:
            found.append(Survivor(each, sum(e.st_blocks * 512 for e in entries), max(times)))
    return found


def has_point_since(survivor: Survivor, claim_uid: str, moment: float) -> bool:
    """Return whether the folder's disk has a later snapshot of it, as each update leaves one."""
    kept = project_home.copies_beside(Path(survivor.data.path()))
    own = (copy for copy in kept if copy.name.startswith(f"snapshot-{claim_uid}-"))
    return any(copy.stat().st_mtime > moment for copy in own)


def aside_name(survivor: Survivor) -> str:
    """Return the path to which a folder is renamed. Raises Failure for a disk's own folder."""
    path = survivor.data.path()
    if os.path.ismount(path):
        hint = "move its files away yourself, or add --surviving keep"
        raise Failure(f"{path} has files and is a mount point, so it cannot be set aside", hint)
    stem = f"{path}.before-restore-{time.strftime('%Y-%m-%d')}"
    names = (stem if number == 1 else f"{stem}-{number}" for number in range(1, 1 << 20))
    return next(name for name in names if not os.path.lexists(name))


def set_aside(survivor: Survivor) -> None:
    """Raises Failure or OSError."""
    path = Path(survivor.data.path())
    aside = os.path.basename(aside_name(survivor))
    with local_files.folder(path.parent) as parent:
        os.rename(path.name, aside, src_dir_fd=parent, dst_dir_fd=parent)
    sync_directory(path.parent)
