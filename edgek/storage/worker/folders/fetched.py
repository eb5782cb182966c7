"""The worker's job that makes a copy of the files which were fetched from a backup or a replica.

A fetched file that equals the live one is listed with the live file's entry, as in a snapshot of
the volume. Any later change gives the live file another ctime. So the rewind, for which the pods
stop, reads only the files that differed, were in use, or have changed since.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from edgek.storage.layout import on_disk
from edgek.storage.worker import attributes, host, listing
from edgek.storage.worker.folders.rewind_plan import has_same_content, is_sparse
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer import stored
from edgek.storage.worker.transfer.generation import DIFFERING, LISTING, UNSURE, Records
from edgek.storage.worker.wire import Failed

GENERATION = 1
_LIVE = os.fsencode(host.SCRATCH) + b"/"  # It has the volume as ROOT.


def keep(
    directory: str, name: str, source: str, only: str, record: Mapping[str, Any], live: str
) -> None:
    """Move the synced tree `source`, in the class directory, into the new snapshot `name`. Its
    files are compared with those of the volume at `live`, unless that is "" or missing."""
    place = stored.lock(directory, name)
    if on_disk.read_copy(place):
        return
    host.remove(f"{place}/{on_disk.COPY_RECORD}")
    stored.keep_only(place)
    # Mounting the volume may hide these paths.
    place = f"/proc/self/fd/{os.open(place, os.O_PATH | os.O_DIRECTORY)}"
    os.chdir(os.path.dirname(source))
    generation = f"{place}/{GENERATION}"
    os.mkdir(generation, 0o700)
    on_disk.sync(place)
    fetched = _Fetched(_mount(live))
    listing.write(fetched.entries(listing.walk(only=os.fsencode(only))), f"{generation}/{LISTING}")
    on_disk.create_host_path(f"{generation}/{UNSURE}", file=True)
    Records(generation).mark(DIFFERING, fetched.differing)
    host.sync_file_system(".")
    on_disk.move(f"./{os.path.basename(source)}", f"{generation}/{ROOT.decode()}")
    sizes = {"size_bytes": fetched.size, "written_bytes": fetched.size}
    on_disk.write(f"{place}/{on_disk.COPY_RECORD}", {**record, **sizes, "generation": GENERATION})


def _mount(live: str) -> listing.Walker | None:
    """Mount the volume, and return what lists its files. Return None if it is not available."""
    with suppress(OSError, Failed):  # The rewind then compares the files, or explains the problem.
        if live:
            host.confine(data=live)
            return listing.Walker(_LIVE + ROOT, b"", ())
    return None


class _Fetched:
    """Compares the fetched files in the working directory with the live ones."""

    def __init__(self, live: listing.Walker | None) -> None:
        self._live = live
        self._linked = set[int]()
        self.size = 0  # of the files so far, in which hard links count once
        self.differing = set[bytes]()  # the live files that look the same, but have other contents

    def entries(self, fetched: Iterable[Entry]) -> Iterator[Entry]:
        """Yield each entry, or that of the live file in its place if the two are equal."""
        for entry in fetched:
            if entry.inode not in self._linked:
                self.size += entry.used
            if entry.linked:
                self._linked.add(entry.inode)
            equal = None
            with suppress(OSError):  # The service is running, and may have removed the file.
                equal = self._equal_live(entry)
            yield equal._replace(path=entry.path) if equal else entry

    def _equal_live(self, entry: Entry) -> Entry | None:
        """Return the live file's entry if that very version has the fetched file's contents and
        attributes, and cannot change without a new ctime."""
        live = self._live.look(_LIVE + entry.path) if self._live else None
        if live is None or live.unstable or live.linked or entry.linked:
            return None
        if _appearance(live) != _appearance(entry) or (is_sparse(entry) and not is_sparse(live)):
            return None
        if attributes.restorable(entry.path, live.path) != attributes.extended(live.path):
            return None
        is_equal = has_same_content(live.path, entry.path)
        if not listing.entry(live.path, os.lstat(live.path)).is_same_version(live):
            return None
        if not is_equal:
            self.differing.add(entry.path)
        return live if is_equal else None


def _appearance(entry: Entry) -> tuple[int, ...]:
    """Return the attributes that a file and its copy have in common."""
    return entry.mode, entry.uid, entry.gid, entry.mtime_ns
