"""The worker's jobs that put a moved folder in place without copying all of it while pods wait.

While the pods still run, `make` duplicates the copy that has arrived into a draft beside the
folder. After the switch, `put` brings the draft up to date and renames it. A copy never changes a
file that it has completed, but replaces it. So a file with the same inode and the same birth time
still has the same content and attributes. The inode alone may have been used again.

    DRAFT/data       the files
    DRAFT/listing    the source that they were made from, as `versions` lists it; it is written last

The pods wait for a copy of the whole folder only if that is or holds a mount point, is the granted
folder itself, or has a grant without `--keep-owners`.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from edgek.storage.worker import attributes, cp, host, listing
from edgek.storage.worker.folders import in_place
from edgek.storage.worker.folders.late_edits import Guard
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.wire import Failed
from edgek.util.birth import birth_ns

_PARENT = f"{host.SCRATCH}/parent"
_PATHS_MAX = 200  # in one command


def make(folder: str, source: str, draft: str) -> None:
    """Duplicate `source` as `draft`, beside the folder that it will replace by a rename."""
    if _must_stay(folder):
        raise Failed("a mount point or a link cannot be replaced", "")
    os.umask(0o022)
    os.makedirs(os.path.dirname(folder), exist_ok=True)
    host.confine(data=source, parent=os.path.dirname(folder))
    os.chdir(host.SCRATCH)
    place = f"{_PARENT}/{os.path.basename(draft)}"
    host.remove(f"{place}/listing")
    host.sync_file_system(_PARENT)
    host.remove(place)
    os.mkdir(place, 0o700)
    cp.archive({"data": f"{place}/data"}, "-t", place, "--", "data")
    listing.write(versions(), f"{place}/unfinished")
    host.sync_file_system(place)
    os.rename(f"{place}/unfinished", f"{place}/listing")


def put(
    folder: str, source: str, draft: str, entries: Sequence[str], since: float, **scope: Any
) -> None:
    """Do what `in_place.put` does for a whole folder, with the draft if that is complete."""
    is_complete = os.path.isfile(f"{draft}/listing") and os.path.isdir(f"{draft}/data")
    if not is_complete or _must_stay(folder):
        host.remove(draft)
        in_place.put(folder, source=source, entries=entries, since=since, **scope)
        return
    saved = in_place.saved_trees(entries)
    host.confine(data=source, parent=os.path.dirname(folder), **saved)
    os.chdir(host.SCRATCH)
    place = f"{_PARENT}/{os.path.basename(draft)}"
    update(place, listing.read(f"{place}/listing"))
    host.sync_file_system(place)
    guard = Guard(
        folder=f"{_PARENT}/{os.path.basename(folder)}",
        source=f"{host.SCRATCH}/data",
        saved=[f"{host.SCRATCH}/{tree}" for tree in saved],
        since=since,
    )
    for name, _ in in_place.walk(guard.folder, [""]):
        guard.check(f"{guard.folder}/{name}")
    in_place.remove(guard.folder, guard)
    os.rename(f"{place}/data", guard.folder)
    host.sync_file_system(_PARENT)


def _must_stay(folder: str) -> bool:
    """Return whether a folder is a symbolic link or a mount point, or holds a mount point."""
    if os.path.islink(folder):
        return True
    below = host.mounts_below(os.path.dirname(folder))
    real = os.path.realpath(folder)
    return os.path.ismount(folder) or any(f"{point}/".startswith(f"{real}/") for point in below)


def update(place: str, before: Iterable[Entry]) -> None:
    """Make `place`/data equal to ./data, of which it was a duplicate when that had the entries
    `before`. A changed file is copied whole. This can be repeated after a crash."""
    top = os.fsencode(f"{place}/")
    directories = list[Entry]()
    wanted = list[Entry]()
    first_names = dict[int, bytes]()  # by inode, of the files that have several names
    for old, new in listing.pairs(iter(before), versions()):
        if new is None:
            assert old is not None
            listing.delete(top + old.path)
        elif stat.S_ISDIR(new.mode):
            present = listing.lstat(top + new.path)
            if present is None or not stat.S_ISDIR(present.st_mode):
                listing.delete(top + new.path)
                os.mkdir(top + new.path, 0o700)
            directories.append(new)
        elif old is None or not old.is_same_version(new):
            listing.delete(top + new.path)
            wanted.append(new)
        elif new.linked:
            first_names[new.inode] = new.path
    _copy(place, wanted, first_names)
    for entry in reversed(directories):
        attributes.apply(top + entry.path, entry, attributes.extended(entry.path))


def versions() -> Iterator[Entry]:
    """List ./data with each file's birth time in place of its ctime, which changes whenever another
    generation links to the file. Without a birth time the ctime stays, and more is copied."""
    for entry in listing.walk():
        yield entry._replace(ctime_ns=birth_ns(entry.path) or entry.ctime_ns)


def _copy(place: str, wanted: Sequence[Entry], first_names: dict[int, bytes]) -> None:
    """Copy the files, and preserve hard links."""
    for entry in wanted:
        first_names.setdefault(entry.inode, entry.path)
    paths = [os.fsdecode(e.path) for e in wanted if first_names[e.inode] == e.path]
    for at in range(0, len(paths), _PATHS_MAX):
        batch = {path: f"{place}/{path}" for path in paths[at : at + _PATHS_MAX]}
        cp.archive(batch, "--parents", "-t", place, "--", *batch)
    top = os.fsencode(f"{place}/")
    for entry in wanted:
        if first_names[entry.inode] != entry.path:
            os.link(top + first_names[entry.inode], top + entry.path, follow_symlinks=False)
