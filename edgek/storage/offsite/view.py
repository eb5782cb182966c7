"""Shows restic a volume as it was in the freeze, while its containers run again.

A *whole* view is made in the directory of the copies. Each file without a copy is an empty
placeholder, whose content restic takes from the draft, and `check` proves that it has. Nothing is
read from the volume, but the view takes an inode for each entry.

A *live* view is the volume itself, with the recorded files and directories mounted over it. It
costs what has changed and needs no draft, but counts only if `is_intact` after restic has read it.

The mounts exist only below TOP in the worker's namespace, so removing the copies cannot reach them.
"""

from __future__ import annotations

import ctypes
import itertools
import json
import os
import stat
from collections.abc import Iterable

from edgek.storage.offsite import layout, set_aside
from edgek.storage.offsite.set_aside import Recorder
from edgek.storage.offsite.sizes import Tally
from edgek.storage.worker import attributes, host, listing
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.wire import Failed

TOP = f"{host.SCRATCH}/view"
_SCRATCH = os.fsencode(host.SCRATCH)
_MOUNTS_MAX = 5000
_CLOCK_LAG_S = 2.0  # by which a file's time may be earlier than its change
_MS_RDONLY, _MS_REMOUNT, _MS_NOSYMFOLLOW, _MS_BIND, _MS_REC = 0x1, 0x20, 0x100, 0x1000, 0x4000
_LOCKED_FLAGS = os.ST_NOSUID | os.ST_NODEV | os.ST_NOEXEC  # mount(2) has the same values.
_libc = ctypes.CDLL(None, use_errno=True)


class View:
    """The recorded instant at `data` in TOP, which becomes the working directory."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._changed = [entry for entry in recorder.changed.values() if entry is not None]
        self._copied = {set_aside.copy_path(e) for e in self._changed if stat.S_ISREG(e.mode)}
        self._moved = dict[str, bytes]()  # where a view has each copy or shared placeholder
        self._linked = set[str]()  # those of them that the present view has
        self._places = (os.fsencode(f"{set_aside.PLACE}/{n}") for n in itertools.count())
        self._made = dict[bytes, Entry]()  # what a live view does not take from the volume
        self.tally = Tally()
        os.makedirs(os.path.join(os.fsencode(TOP), listing.ROOT))
        os.chdir(TOP)

    def show_whole(self) -> None:
        """Make the view from copies and placeholders alone."""
        self._linked.clear()
        self.tally = Tally()
        top = next(self._places)
        directories = []
        for entry in self.tally.counting(self._recorder.entries()):
            place = top + entry.path.removeprefix(listing.ROOT)
            self._make(entry, place)
            if stat.S_ISDIR(entry.mode):
                directories.append((entry, place))
        self._finish_directories(reversed(directories))
        _mount(top, listing.ROOT)

    def show_live(self) -> bool:
        """Mount the recorded entries over the volume. Return False if that is not possible."""
        recorded = {entry.path for entry in self._changed}
        recorded |= {os.path.dirname(e.path) for e in self._changed if not _is_mountable(e)}
        mounts = {listing.ROOT: _live(listing.ROOT)}
        made = dict[bytes, tuple[Entry, bytes]]()
        for entry in self.tally.counting(self._recorder.entries()):
            parent, _, name = entry.path.rpartition(b"/")
            is_recorded = entry.path in recorded or (entry.linked and self._has_copy(entry))
            if parent in made:
                place = os.path.join(made[parent][1], name)
            elif is_recorded:
                place = mounts[entry.path] = next(self._places)
            else:
                continue
            if is_recorded or self._can_make(entry):
                self._make(entry, place)
                made[entry.path] = entry, place
            else:
                (os.mkdir if stat.S_ISDIR(entry.mode) else os.mknod)(place)
                mounts[entry.path] = _live(entry.path)
            if len(mounts) > _MOUNTS_MAX:
                return False
        self._finish_directories(reversed(made.values()))
        self._made = {e.path: listing.entry(e.path, os.lstat(at)) for e, at in made.values()}
        try:
            for path, source in mounts.items():
                _mount(source, path)
        except OSError:  # A path has been removed or replaced since the thaw.
            return False
        return True

    def is_intact(self, instant: float) -> bool:
        """Return whether a live view has shown the instant all the time. Raises Failed if it finds
        an earlier change that was not recorded, since a whole view would lack that too."""
        is_intact = True
        for old, new in listing.pairs(self._recorder.entries(), listing.walk()):
            if old is None or new is None:
                is_intact = False
            elif old.path in self._made:  # Replacing a file in the volume removes a mount over it.
                is_intact &= new.is_same_version(self._made[old.path])
            elif not set_aside.is_certainly_same(old, new):
                is_intact = False
                is_earlier = old.ctime_ns < new.ctime_ns < (instant - _CLOCK_LAG_S) * 1e9
                if is_earlier and old.inode == new.inode:
                    raise Failed(f"{os.fsdecode(new.path)!r} has changed unnoticed", "")
        return is_intact

    def check(self, differences: bytes) -> None:
        """Raise Failed unless the snapshot has the draft's content for each file without a copy.
        `differences` is the output of `restic diff --json` for the two."""
        changed = {_comparable("/" + e.path.decode(errors="replace")) for e in self._changed}
        changed.add(f"/{layout.ATTRIBUTES}")
        *changes, statistics = map(json.loads, differences.splitlines())
        if sum("M" in change["modifier"] for change in changes) != statistics["changed_files"]:
            raise Failed("restic has not listed all differences from the draft", "")
        for change in changes:
            path = change["path"]
            is_new = not set(change["modifier"]).isdisjoint("+MT")
            if is_new and not path.endswith("/") and _comparable(path) not in changed:
                raise Failed(f"the draft lacks {path!r}", "")

    def _has_copy(self, entry: Entry) -> bool:
        """Return whether the file was copied aside, perhaps under another of its names."""
        return set_aside.copy_path(entry) in self._copied

    def _can_make(self, entry: Entry) -> bool:
        """Return whether a live view needs nothing from the volume for an unchanged entry. All
        names of a hard link must come from one side, or restic would not see the link."""
        if stat.S_ISREG(entry.mode):
            return self._recorder.has_draft and not entry.linked
        return not stat.S_ISDIR(entry.mode)

    def _make(self, entry: Entry, place: bytes) -> None:
        """Create an entry. A directory gets its attributes later."""
        target, extended = self._recorder.extras_of(entry)
        if stat.S_ISDIR(entry.mode):
            os.mkdir(place)
            return
        if stat.S_ISLNK(entry.mode):
            os.symlink(target, place)
        elif not stat.S_ISREG(entry.mode):
            os.mknod(place, entry.mode)
        elif entry.linked or entry.path in self._recorder.changed:
            self._put_file(entry, place)
            if self._recorder.has_draft and self._has_copy(entry):
                # restic would skip it if it had the draft's size and time.
                entry = entry._replace(mtime_ns=entry.mtime_ns + 1)
        else:
            _make_placeholder(place, entry.size)
        attributes.apply(place, entry, extended)

    def _put_file(self, entry: Entry, place: bytes) -> None:
        """Put a copy, or a name of a hard link, into the view."""
        copy = set_aside.copy_path(entry)
        if copy in self._linked:
            os.link(self._moved[copy], place)
        elif copy in self._copied:
            os.rename(self._moved.get(copy, os.fsencode(copy)), place)
        else:
            _make_placeholder(place, entry.size)
        self._moved[copy] = place
        self._linked.add(copy)

    def _finish_directories(self, made: Iterable[tuple[Entry, bytes]]) -> None:
        """Give the directories among these entries their attributes."""
        for entry, place in made:
            if stat.S_ISDIR(entry.mode):
                attributes.apply(place, entry, self._recorder.extras_of(entry)[1])


def make_volume_read_only() -> bytes:
    """Keep walks from writing the access time of every directory. Return a directory in which the
    listing's paths stay writable."""
    root = _live(listing.ROOT)
    writable = os.path.join(_SCRATCH, b"writable")
    point = os.path.join(writable, listing.ROOT)
    os.makedirs(point)
    _mount(root, point)
    kept = os.statvfs(root).f_flag & _LOCKED_FLAGS
    _mount(b"none", root, _MS_REMOUNT | _MS_BIND | _MS_RDONLY | _MS_NOSYMFOLLOW | kept)
    return writable


def _live(path: bytes) -> bytes:
    """Return where the volume itself has a path of the listing."""
    return os.path.join(_SCRATCH, path)


def _is_mountable(entry: Entry) -> bool:
    return stat.S_ISREG(entry.mode) or stat.S_ISDIR(entry.mode)


def _mount(source: bytes, point: bytes, flags: int = _MS_BIND | _MS_REC) -> None:
    """Call mount(2). A bind mount keeps its source's options, so it follows no symlink either."""
    if _libc.mount(source, point, None, ctypes.c_ulong(flags), None):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), point)


def _make_placeholder(path: bytes, size: int) -> None:
    """Create a sparse file without any data."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        os.ftruncate(file, size)
    finally:
        os.close(file)


def _comparable(path: str) -> str:
    """Return a path without the bytes that are not UTF-8, which JSON garbles."""
    return path.replace("\ufffd", "")
