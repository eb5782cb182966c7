"""Compares a volume with its snapshots, to find what a rewind or a new snapshot must write.

It runs in a worker whose working directory has the volume under `listing.ROOT`: see `enter`.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import zip_longest
from typing import NamedTuple

from edgek.storage.worker import attributes, host, listing
from edgek.storage.worker.attributes import ACL, DEVICE, Extended
from edgek.storage.worker.blocks import LARGE
from edgek.storage.worker.listing import ROOT, Entry, lstat, path_of
from edgek.storage.worker.transfer import damage, pages
from edgek.storage.worker.transfer.generation import DIFFERING, ROTTEN, Records
from edgek.storage.worker.transfer.skipped import Skipped


def enter(folder: str, **generations: str) -> None:
    """Enter a directory that has the volume as ROOT, and each given snapshot under its name. A
    missing volume looks empty."""
    trees = {name: path for name, path in generations.items() if path}
    if os.path.exists(folder):
        trees[ROOT.decode()] = folder
    host.confine(**trees)
    os.chdir(host.SCRATCH)
    with suppress(FileExistsError):
        os.mkdir(ROOT)


class Generation:
    """The files of a complete snapshot, and the listing of the volume that they came from."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._records = Records(directory)
        self._unsure = self._records.unsure()
        # A check has found other contents in these live files, although they look unchanged.
        self.differing = self._records.marked(DIFFERING)

    def entries(self) -> Iterator[Entry]:
        """Yield the listing. A file that changed while it was copied is described as stored."""
        for entry in self._records.entries():
            if entry.path in self._unsure:
                if status := lstat(self.file(entry.path)):
                    yield listing.entry(entry.path, status, unstable=True)
            elif entry.path in self.differing:
                yield entry._replace(unstable=True)
            else:
                yield entry

    def digests_of(self, paths: Collection[bytes]) -> dict[bytes, bytes]:
        """Return the digests of those of the files that have one."""
        return {path: digest for path, digest in self._records.digests() if path in paths}

    def damage_of(self, entry: Entry) -> str:
        """Return how the stored file differs from its entry, or "". This reads no contents."""
        status = lstat(self.file(entry.path))
        if entry.path in self._rotten and status:
            return damage.OTHER_CONTENTS
        if status and entry.describes(status):
            return ""
        return damage.difference(entry, status, self._skipped.get(entry.path, set()))

    def mark_rotten(self, path: bytes) -> None:
        with suppress(OSError):  # The check before the next restore finds the file again.
            self._records.mark(ROTTEN, {path, *self._records.marked(ROTTEN)})

    def beside(self, other: Generation) -> tuple[Iterator[Entry], Iterator[Entry]]:
        """Return both listings without most of their common entries. The root stays, and so do the
        files that are unstable or have several names."""
        if self._unsure or other._unsure or self.differing or other.differing:
            return self.entries(), other.entries()
        ours, theirs = self._records.pages(), other._records.pages()
        doubtful = [page for page in ours if page.has_unstable or page.linked]
        return pages.differing(ours, theirs, [ours[0], *doubtful])

    def file(self, path: bytes) -> bytes:
        """Return where the snapshot has its version of a path of the volume."""
        return os.fsencode(self._directory) + b"/" + path

    def has_skipped(self, path: bytes) -> bool:
        """Return whether the path is listed as a device node that the snapshot could not make."""
        return DEVICE in self._skipped.get(path, ())

    def for_kept_file(self, entry: Entry) -> tuple[Entry, Extended]:
        """Return the attributes for a file that stays in the volume, and keeps what was skipped.
        Only with an ACL may it have the listed mode. The stored one is for a file without."""
        path = entry.path
        skipped = self._skipped.get(path, ())
        wanted = attributes.restorable(self.file(path), path, skipped)
        if ACL in skipped:
            stored_mode = os.lstat(self.file(path)).st_mode
            entry = entry._replace(mode=self._listed_modes[path] if ACL in wanted else stored_mode)
        elif ACL in wanted:  # A fetched copy has no record, but only the narrower mode.
            live_mode = os.lstat(path).st_mode
            if entry.mode == live_mode & attributes.mode_limit(path):
                entry = entry._replace(mode=live_mode)
        return entry, wanted

    def for_new_file(self, path: bytes) -> tuple[Entry, Extended]:
        """Return the attributes for a file that is written anew. Of those that were skipped, it
        takes over from the volume's file what can be set. It gets no right that a lost ACL
        has denied."""
        entry = listing.entry(path, os.lstat(self.file(path)))
        wanted = attributes.extended(self.file(path))
        if live := lstat(path):
            skipped = self._skipped.get(path, set()) - attributes.irreplaceable(path, live)
            kept = {k: value for k, value in attributes.extended(path).items() if k in skipped}
            mode = entry.mode & ~0o77 | live.st_mode & 0o77 if ACL in kept else entry.mode
            return entry._replace(mode=mode & attributes.mode_limit(path)), wanted | kept
        return entry, wanted

    def needs_live_file(self, path: bytes) -> bool:
        """Return whether `for_new_file` would answer otherwise without the volume's file."""
        stored = self.file(path)
        entry, wanted = self.for_new_file(path)
        return (entry.mode, wanted) != (os.lstat(stored).st_mode, attributes.extended(stored))

    @cached_property
    def _skipped(self) -> Skipped:
        """Only a restore needs this record, so a damaged one must not hinder a new snapshot."""
        return self._records.skipped()

    @cached_property
    def _rotten(self) -> set[bytes]:
        return self._records.marked(ROTTEN)

    @cached_property
    def _listed_modes(self) -> dict[bytes, int]:
        return {entry.path: entry.mode for entry in self.entries() if entry.path in self._skipped}


class Scope:
    """The paths that a rewind replaces: the `parts`, without the `spared` and `left_out` ones.

    A part can lie in a spared path, but not in one that is left out.
    """

    def __init__(
        self, parts: Sequence[str], spared: Sequence[str], left_out: Sequence[str]
    ) -> None:
        self.left_out = {path_of(name) for name in left_out}
        self.parts = {
            path
            for path in map(path_of, parts)
            if self.left_out.isdisjoint((path, *_ancestors(path)))
        }
        untouched = {*self.left_out, *map(path_of, spared)}
        untouched.update(part + b"/lost+found" for part in self.parts)
        self._is_replaced = dict.fromkeys(self.parts, True) | dict.fromkeys(untouched, False)
        below = host.mounts_below(ROOT.decode())
        self.mount_points = {os.fsencode(os.path.relpath(point)) for point in below}
        self.above_parts = {above for part in self.parts for above in _ancestors(part)}
        self.above_untouched = {
            above for path in untouched if lstat(path) for above in _ancestors(path)
        }

    def __contains__(self, path: bytes) -> bool:
        while path and path not in self._is_replaced:
            path = parent_of(path)
        return self._is_replaced.get(path, False)

    def concerns(self, path: bytes, live: Entry | None) -> bool:
        """Return whether a path is replaced, or is a missing directory above one that is."""
        return path in self or (live is None and path in self.above_parts)


class Row(NamedTuple):
    """One path's entries in the volume and in two snapshots' listings. None means absent."""

    path: bytes
    live: Entry | None
    wanted: Entry | None  # in the snapshot that is restored
    saved: Entry | None  # in the snapshot of the present


def rows(
    scope: Scope, present: Iterator[Entry], target: Generation, saved: Generation | None
) -> Iterator[Row]:
    """Yield each path in the scope that the volume or the target has, parents first. `present` is
    a walk of the volume."""
    saved_entries = saved.entries() if saved else iter(())
    ahead = next(saved_entries, None)
    for live, wanted in listing.pairs(present, target.entries()):
        entry = live or wanted
        assert entry is not None
        path = entry.path
        while ahead and listing.sort_key(ahead) < listing.sort_key(entry):
            ahead = next(saved_entries, None)
        if scope.concerns(path, live):
            yield Row(path, live, wanted, ahead if ahead and ahead.path == path else None)


class ChangedSinceSaved(Exception):
    """The volume is no longer as its newest snapshot lists it."""


def differing_rows(scope: Scope, target: Generation, saved: Generation) -> Iterator[Row]:
    """Yield those of `rows` that may need a change, for a volume that is as `saved` lists it.

    Raises ChangedSinceSaved if the volume's root or one of these paths is not."""
    for listed, wanted in listing.pairs(*saved.beside(target)):
        entry = listed or wanted
        assert entry is not None
        path = entry.path
        if listed == wanted and not (entry.unstable or entry.linked or path == ROOT):
            continue
        is_concerned = scope.concerns(path, listed)
        if (is_concerned or path == ROOT) and not _is_as_listed(path, listed):
            raise ChangedSinceSaved
        if is_concerned:
            yield Row(path, listed, wanted, listed)


def _is_as_listed(path: bytes, listed: Entry | None) -> bool:
    status = lstat(path)
    if status is None or listed is None:
        return status is None and listed is None
    return listing.entry(path, status).is_same_version(listed)


class Total:
    """The total size of some files, in which hard links count once."""

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.bytes = 0
        self.directories = 0
        self._linked = set[int]()
        for entry in entries:
            self.add(entry)

    def add(self, entry: Entry | None) -> None:
        """Count a file, if there is one."""
        if entry is None or entry.inode in self._linked:
            return
        if entry.linked:
            self._linked.add(entry.inode)
        if stat.S_ISDIR(entry.mode):
            self.directories += 1
        self.bytes += entry.used


class Plan:
    """The changes that make a volume equal to a snapshot."""

    def __init__(
        self, scope: Scope, compared: Iterable[Row], target: Generation, saved: Generation | None
    ) -> None:
        self._scope = scope
        self._target = target
        self._saved = saved
        self.to_remove = list[Row]()  # parents first
        self.to_create = list[Entry]()  # parents first
        self.to_describe = set[bytes]()  # the paths that need only the snapshot's attributes
        self.with_other_attributes = list[Entry]()  # the snapshot's entries of the kept ones
        # For files with several names: one name that stays, by the inode in the snapshot.
        self.kept_names = dict[int, bytes]()
        self._kept_inodes = dict[int, int]()  # from the volume's inode to the snapshot's
        self.above_devices = set[bytes]()  # the directories that stay because of a device node
        self._become_files = set[bytes]()  # the directories in whose place the snapshot has a file
        for row in compared:
            self._add(row._replace(wanted=None) if target.has_skipped(row.path) else row)

    def _add(self, row: Row) -> None:
        """Decide whether a path stays, is removed, is created, or both."""
        if row.live and row.wanted and self._keeps(row, row.live, row.wanted):
            return
        if row.live and not row.wanted and self._keeps_device(row.live):
            return
        if row.live and stat.S_ISDIR(row.live.mode):
            if row.wanted:
                self._become_files.add(row.path)
            is_mount_source = row.path in self._scope.parts and not row.wanted
            if is_mount_source or (row.path in self._scope.above_untouched and not row.wanted):
                return
        if row.live:
            self.to_remove.append(row)
        if row.wanted:
            self.to_create.append(row.wanted)
        if parent_of(row.path) in self._scope:
            self.to_describe.add(parent_of(row.path))

    def _keeps_device(self, live: Entry) -> bool:
        """Return whether this is a device node that is in no file's way. No snapshot has one."""
        if stat.S_ISREG(live.mode) or not attributes.is_device(os.lstat(live.path)):
            return False
        if not self._become_files.isdisjoint(_ancestors(live.path)):
            return False
        self.above_devices.update(_ancestors(live.path))
        return True

    def _keeps(self, row: Row, live: Entry, wanted: Entry) -> bool:
        """Return whether the volume's file stays, and note it if only its attributes differ."""
        stored = self._target.file(row.path)
        is_described = True
        if not is_unchanged(live, wanted) and not self._is_shared(row, live):
            has_lost_holes = is_sparse(wanted) and not is_sparse(live)
            if has_lost_holes or not has_same_content(row.path, stored):
                return False
            is_described = attributes.match(os.lstat(row.path), *self._target.for_kept_file(wanted))
        if live.linked or wanted.linked:  # New attributes would also reach its other names.
            return is_described and self._keeps_links(live, os.lstat(stored).st_ino)
        if not is_described:
            self.to_describe.add(row.path)
            self.with_other_attributes.append(wanted)
        return True

    def _is_shared(self, row: Row, live: Entry) -> bool:
        """Return whether the file is as it was saved, and both snapshots share that version."""
        if self._saved is None or not is_unchanged(live, row.saved):
            return False
        if row.path in self._target.differing:
            return False
        saved = os.lstat(self._saved.file(row.path))
        return os.path.samestat(saved, os.lstat(self._target.file(row.path)))

    def _keeps_links(self, live: Entry, stored_inode: int) -> bool:
        """Return whether the file's hard links among the kept files match those in the snapshot."""
        if live.inode not in self._kept_inodes and stored_inode not in self.kept_names:
            self._kept_inodes[live.inode] = stored_inode
            self.kept_names[stored_inode] = live.path
        return self._kept_inodes.get(live.inode) == stored_inode


def is_unchanged(live: Entry, listed: Entry | None) -> bool:
    """Return whether a file is certain to be as it was listed, without reading it."""
    if listed is None or listed.unstable or live.unstable:
        return False
    return live.is_same_version(listed)


def looks_unchanged(live: Entry | None, listed: Entry | None) -> bool:
    """Return whether a file is probably as it was listed. This is only good for estimates."""
    if live is None or listed is None or live.unstable:
        return False
    has_same_access = (live.mode, live.uid, live.gid) == (listed.mode, listed.uid, listed.gid)
    return has_same_access and (live.size, live.mtime_ns) == (listed.size, listed.mtime_ns)


def change_of(row: Row, target: Generation) -> str:
    """Return whether a rewind brings a file "back", or it is then "changed" or "gone", or else "".
    A directory is no file, and a new time alone is no change."""
    entries = row.live, row.wanted
    live, wanted = (it if it and not stat.S_ISDIR(it.mode) else None for it in entries)
    is_same = looks_unchanged(live, wanted) and row.path not in target.differing
    if is_same or target.has_skipped(row.path):
        return ""
    if not (live and wanted):
        return "back" if wanted else "gone" if live else ""
    has_same_access = (live.mode, live.uid, live.gid) == (wanted.mode, wanted.uid, wanted.gid)
    with suppress(OSError):  # The service is running, and may have removed it.
        if has_same_access and has_same_content(row.path, target.file(row.path)):
            return ""
    return "changed"


def is_sparse(entry: Entry) -> bool:
    """Return whether a regular file has holes of a size that matters."""
    return stat.S_ISREG(entry.mode) and entry.size - entry.used >= LARGE


def has_same_content(one: bytes, other: bytes) -> bool:
    """Return whether two paths have the same type, and the same bytes, target or device."""
    first = lstat(one)
    second = lstat(other)
    if not first or not second or stat.S_IFMT(first.st_mode) != stat.S_IFMT(second.st_mode):
        return False
    if stat.S_ISLNK(first.st_mode):
        return os.readlink(one) == os.readlink(other)
    if not stat.S_ISREG(first.st_mode):
        return first.st_rdev == second.st_rdev
    if first.st_size != second.st_size:
        return False
    with open(one, "rb", opener=_without_waiting) as left, open(other, "rb") as right:
        chunks = zip_longest(listing.chunks_of(left), listing.chunks_of(right))
        return all(ours == theirs for ours, theirs in chunks)


def _without_waiting(path: str | bytes, flags: int) -> int:
    """Open a live file, which a running service may have just replaced with a FIFO."""
    return os.open(path, flags | os.O_NONBLOCK | os.O_NOCTTY)


def parent_of(path: bytes) -> bytes:
    return path.rpartition(b"/")[0]


def name_of(path: bytes) -> str:
    """Return a path relative to the volume, for a message."""
    return os.fsdecode(path.removeprefix(ROOT + b"/"))


def _ancestors(path: bytes) -> Iterator[bytes]:
    """Yield the directories above a path, up to the volume's root."""
    while path != ROOT:
        path = parent_of(path)
        yield path
