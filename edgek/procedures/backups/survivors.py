"""Finds the data folders that are still on this host, as when only the system's disk has died."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from edgek.client.failure import Failure
from edgek.host.install import project_home
from edgek.procedures.hosts import local_files
from edgek.storage.backup.new_host import Data
from edgek.util.atomic import sync_directory

SMALL_BYTES = 64 << 10  # A smaller difference in size says nothing.


class Survivor(NamedTuple):
    data: Data
    size_bytes: int
    written_at: float


def is_much_smaller(size_bytes: int, former_bytes: int) -> bool:
    """A fresh clone of the project, or a first start without data, leaves such a folder."""
    return size_bytes < min(former_bytes / 2, former_bytes - SMALL_BYTES)


def find(data: Sequence[Data]) -> list[Survivor]:
    """Return the folders that have files. Raises OSError."""
    found = []
    for each in (each for each in data if each.folder and each.claim):
        entries = list(_walk(each.path()))
        times = [entry.st_mtime for entry in entries if not stat.S_ISDIR(entry.st_mode)]
        if times:
            found.append(Survivor(each, sum(e.st_blocks * 512 for e in entries), max(times)))
    return found


def _walk(top: str) -> Iterator[os.stat_result]:
    def fail(error: OSError) -> None:
        raise error

    if os.path.exists(top):
        yield os.stat(top)
    if os.path.isdir(top):
        for directory, folders, files in os.walk(top, onerror=fail):
            yield from (os.lstat(f"{directory}/{name}") for name in (*folders, *files))


def to_keep(
    found: Sequence[Survivor], taken_at: Mapping[str, float], wish: str | None
) -> list[Survivor]:
    """Return the folders to go on with. If one of a project's was written after that project's
    backup, its disk has survived, and the folders beside it belong to the same moment."""
    if wish:
        return list(found) if wish == "keep" else []
    whole = [s for s in found if not is_much_smaller(s.size_bytes, s.data.size_bytes or 0)]
    newer = [each for each in whole if each.written_at > taken_at[each.data.project]]
    alive = {each.data.project for each in newer if not each.data.is_read_only}
    return [each for each in whole if each in newer or each.data.project in alive]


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
