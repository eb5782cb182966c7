"""Tells what has changed in a tree since it was listed, so that it is walked only once.

Each entry gets an inotify watch before it is read. Watching only directories would not do: they
hear neither of a new hard link to one of their files, nor of what is written through that link.
A write through a mapping causes no event, but its file is either still open or has been closed.

Only another walk can tell after lost events or too many changes, on NFS, FUSE, FAT or an overlay,
with a mount inside the tree, and beyond the host's budget of watches. That budget is half of the
available memory and three quarters of `fs.inotify.max_user_watches`.

Source: inotify(7).
"""

from __future__ import annotations

import errno
import os
import socket
import stat
import threading
import time
from array import array
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from itertools import compress, islice
from pathlib import Path
from typing import Self

from edgek.host.mounts import table
from edgek.storage.worker import listing
from edgek.storage.worker.listing import ROOT, Changes, Entry, Walker, path_key
from edgek.util import inotify, mountinfo

CHANGES_MAX = 50_000  # With more, a walk is hardly slower.
_DRAIN_S = 0.01
_FULL_READ = inotify.READ_BYTES_MAX // 2048  # A read with fewer events has emptied the queue.
_READS_MAX = 1000  # in a row; more events than that come faster than they can be read
_WATCH_BYTES = 1300  # A watch keeps its inode in memory.
_SHARES = 128  # of the host's budget of watches
# Other file systems can change on a server or in a lower layer, without an event.
_LOCAL = ("bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "tmpfs", "xfs", "zfs")
_CONTENT = inotify.IN_MODIFY | inotify.IN_ATTRIB | inotify.IN_CLOSE_WRITE
_NAMES = inotify.IN_CREATE | inotify.IN_DELETE | inotify.IN_MOVED_FROM | inotify.IN_MOVED_TO
_SELF = inotify.IN_DELETE_SELF | inotify.IN_MOVE_SELF
# Without IN_MASK_ADD, watching an inode again clears its mask for a moment.
_MASK = _CONTENT | _NAMES | _SELF | inotify.IN_DONT_FOLLOW | inotify.IN_MASK_ADD
_NO_WATCH = 0  # The kernel counts watch descriptors from 1.


class _Listed:
    """The paths of a listing in its order, each with its inode and its watch descriptor."""

    def __init__(self) -> None:
        self.paths = list[bytes]()
        self.inodes = array("Q")
        self.watches = array("i")

    def append(self, entry: Entry, watch: int) -> None:
        self.paths.append(entry.path)
        self.inodes.append(entry.inode)
        self.watches.append(watch)

    def has_inode_of(self, entry: Entry) -> bool:
        """Return whether the entry's inode is the one that was listed at its path."""
        at = self._index(path_key(entry.path))
        if self.paths[at : at + 1] != [entry.path] or self.inodes[at] != entry.inode:
            return False
        # A file may have got the inode number of a deleted directory.
        following = self.paths[at + 1] if at + 1 < len(self.paths) else b""
        return stat.S_ISDIR(entry.mode) or not following.startswith(entry.path + b"/")

    def tree(self, top: bytes) -> list[bytes]:
        """Return the paths at and below `top`."""
        key = path_key(top)
        return self.paths[self._index(key) : self._index(key + b"\1")]

    def with_inodes(self, inodes: Collection[int]) -> Iterator[bytes]:
        return compress(self.paths, map(inodes.__contains__, self.inodes))

    def with_watches(self, watches: Collection[int]) -> Iterator[tuple[bytes, int]]:
        pairs = zip(self.paths, self.watches, strict=True)
        return compress(pairs, map(watches.__contains__, self.watches))

    def updated(self, changes: Changes, watches: Mapping[bytes, int]) -> _Listed:
        """Return the listing after the changes. A path that is not in `watches` keeps its watch."""
        result = _Listed()
        done = 0
        for path, entry in changes.items():
            at = self._index(path_key(path))
            result._extend(self, slice(done, at))
            was_listed = self.paths[at : at + 1] == [path]
            done = at + 1 if was_listed else at
            if entry:
                former = self.watches[at] if was_listed else _NO_WATCH
                result.append(entry, watches.get(path, former))
        result._extend(self, slice(done, None))
        return result

    def _extend(self, other: _Listed, part: slice) -> None:
        self.paths += other.paths[part]
        self.inodes += other.inodes[part]
        self.watches += other.watches[part]

    def _index(self, key: bytes) -> int:
        return bisect_left(self.paths, key, key=path_key)


class Watch:
    """One walk of a tree, and the changes since. The arguments are those of `listing.walk`."""

    def __init__(
        self, root: bytes = ROOT, only: bytes = b"", left_out: Collection[bytes] = ()
    ) -> None:
        self._root = root
        self._only = only
        self._left_out = left_out
        self.obstacle = ""  # why the tree cannot be watched, as a clause for the user
        self._is_sure = False
        self._is_walked = False
        self._watches_max = 0
        self._shares = list[socket.socket]()
        self._listed = _Listed()
        self._unstable = list[bytes]()
        self._denied = list[bytes]()  # the paths that may not be watched
        self._added = dict[bytes, int]()  # the watches of the paths that are being read
        self._lock = threading.Lock()  # for the following
        self._inotify: inotify.BlockingInotify | None = None
        self._touched = set[int]()
        self._replaced = set[tuple[int, str]]()  # a name in a directory, or "" for the inode itself

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the watches. That takes a while for a large tree, so no freeze should wait for it."""
        with self._lock:
            self._is_sure = False
            instance, self._inotify = self._inotify, None
        if instance:
            instance.close()
        for share in self._shares:
            share.close()

    def walk(self, expected: int = 0) -> Iterator[Entry]:
        """List the tree as `listing.walk` does, and watch it from then on. Call this once.

        If the `expected` number of entries exceeds the budget, no watch takes memory in vain."""
        try:
            self.obstacle = "" if self._only else _obstacle(self._root)
            if not (self._only or self.obstacle):
                self._watches_max = _watches_max()
                self._reserve(expected)
                self._inotify = inotify.BlockingInotify()
                self._is_sure = True
                threading.Thread(target=self._keep_draining, daemon=True).start()
        except OSError:  # The user may also have no inotify instance left.
            self._give_up()
            self.close()
        for entry in Walker(self._root, self._only, self._left_out).walk(self._root, self._add):
            if self._is_sure:
                self._listed.append(entry, self._added.pop(entry.path, _NO_WATCH))
                if entry.unstable:
                    self._unstable.append(entry.path)
            elif self._inotify:
                self.close()  # Its watches would only take memory.
            yield entry
        self._end_listing()
        self._is_walked = True

    @property
    def has_lost_track(self) -> bool:
        """Whether this watch cannot tell the changes, although a new one probably could."""
        return not (self._is_sure or self.obstacle or self._only)

    def changes(self, inodes: Collection[int] = ()) -> Changes | None:
        """Return every path that a new walk might list differently than the latest listing did, and
        every unstable one. Return None if only a walk can tell.

        Setting only an access time gives a file a new ctime unheard. All names of the `inodes`
        are therefore listed again in any case."""
        return self._changes(inodes, advances=False)

    def advance(self) -> Changes | None:
        """Return the `changes`, and make their result the latest listing, with watches on its new
        files. Once this has returned None, it always does."""
        changes = self._changes((), advances=True)
        if changes is None:
            self._distrust()
            return None
        self._listed = self._listed.updated(changes, self._added)
        self._unstable = [path for path, entry in changes.items() if entry and entry.unstable]
        self._end_listing()
        return changes

    def _changes(self, inodes: Collection[int], *, advances: bool) -> Changes | None:
        if not (self._is_walked and self._inotify) or _obstacle(self._root):
            return None
        # The open files come first, because one that is closed meanwhile then has its event.
        walker = Walker(self._root, self._only, self._left_out)
        touched, replaced = self._reported(forgets=advances)
        touched.update(self._listed.with_inodes(walker.writers.inodes.union(inodes)))
        if not self._is_sure:
            return None
        return self._list_again(walker, touched, replaced, self._add if advances else None)

    def _list_again(
        self,
        walker: Walker,
        touched: set[bytes],
        replaced: set[bytes],
        visit: Callable[[bytes], None] | None,
    ) -> Changes | None:
        """Look at the touched paths and walk the replaced ones. Return None if that is too much."""
        changes: Changes = {}
        for path in touched - replaced:
            entry = walker.look(path)
            if entry and self._listed.has_inode_of(entry):
                changes[path] = entry
            else:
                replaced.add(path)
        if self._root in replaced:
            return None
        for top in _topmost(replaced):
            changes |= dict.fromkeys(self._listed.tree(top))
            changes |= {entry.path: entry for entry in islice(walker.walk(top, visit), CHANGES_MAX)}
            if len(changes) >= CHANGES_MAX:
                return None
        return {path: changes[path] for path in sorted(changes, key=path_key)}

    def _end_listing(self) -> None:
        """A mount that has appeared during a listing may be in it, and can vanish unheard."""
        self._added.clear()
        if self._is_sure and _obstacle(self._root):
            self._distrust()

    def _add(self, path: bytes) -> None:
        """Watch a path that is about to be read."""
        if not (self._is_sure and self._inotify):
            return
        try:
            self._added[path] = self._inotify.add(path, _MASK)
            self._reserve(self._added[path])
        except OSError as error:
            self._added[path] = _NO_WATCH
            if error.errno == errno.EACCES:
                self._denied.append(path)
            elif not listing.is_gone(error):
                self._give_up()

    def _reserve(self, watches: int) -> None:
        """Take enough of the host's budget for so many watches, or raise OSError."""
        while watches * _SHARES > len(self._shares) * self._watches_max:
            self._shares.append(_take_share())

    def _give_up(self) -> None:
        self.obstacle = "the host has too little free memory or too few inotify watches for them"
        self._distrust()

    def _distrust(self) -> None:
        """Answer None from now on. Unlike `close`, this takes no time."""
        with self._lock:
            self._is_sure = False

    def _keep_draining(self) -> None:
        """Read events as they come, because a busy database would soon fill the kernel's queue."""
        while self._is_sure:
            time.sleep(_DRAIN_S)
            with self._lock:
                self._drain()

    def _drain(self) -> None:
        """Note the queued events, and whether any were lost. The caller has the lock."""
        is_complete = False
        try:
            is_complete = self._read_events()
        finally:
            self._is_sure &= is_complete

    def _read_events(self) -> bool:
        for _ in range(_READS_MAX):
            events = self._inotify.events_nowait() if self._inotify else []
            for number, mask, name, _ in events:
                if mask & (inotify.IN_Q_OVERFLOW | inotify.IN_UNMOUNT):
                    return False
                if not mask & _CONTENT:
                    self._replaced.add((number, name))
                    self._touched.add(number)
                elif not name:  # A directory repeats the events that its files have themselves.
                    self._touched.add(number)
            if len(events) < _FULL_READ:
                return len(self._touched) + len(self._replaced) < CHANGES_MAX
        return False

    def _reported(self, *, forgets: bool) -> tuple[set[bytes], set[bytes]]:
        """Return the paths whose inodes may have changed, and those that may lead to others.

        If it `forgets` the events, the caller must watch and read all of these paths afterwards."""
        touched = {self._root, *self._unstable}
        replaced = set(self._denied)
        names = defaultdict[int, list[str]](list, {_NO_WATCH: [""]})
        with self._lock:
            self._drain()
            watches = {_NO_WATCH, *self._touched}
            for number, name in self._replaced:
                names[number].append(name)
            if forgets:
                self._touched.clear()
                self._replaced.clear()
                self._denied.clear()
        for path, number in self._listed.with_watches(watches):
            touched.add(path)
            for name in names[number]:
                replaced.add(path + os.fsencode(f"/{name}") if name else path)
        return touched, replaced


def _topmost(paths: Collection[bytes]) -> Iterator[bytes]:
    """Yield the paths that are not below another one."""
    prefix = None
    for path in sorted(paths, key=path_key):
        if prefix is None or not path.startswith(prefix):
            prefix = path + b"/"
            yield path


def _obstacle(root: bytes) -> str:
    """Return why a tree can change without an event, or "" if it is on one local disk."""
    mounts = table.Table(mountinfo.entries())
    path = Path(os.fsdecode(os.path.realpath(root)))
    if (kind := mounts.holding(path).type) not in _LOCAL:
        return f"their file system ({kind}) does not report every change"
    return "another file system is mounted among them" if mounts.below(path) else ""


def _watches_max() -> int:
    """Return how many watches leave enough memory, and enough watches for the containers."""
    limit = int(Path("/proc/sys/fs/inotify/max_user_watches").read_text())
    words = Path("/proc/meminfo").read_text().split()
    available = int(words[words.index("MemAvailable:") + 1]) << 10
    return min(limit * 3 // 4, available // 2 // _WATCH_BYTES)


def _take_share() -> socket.socket:
    """Reserve a part of the budget that all workers have together, or raise OSError.

    Its lock is the name of an abstract socket, which needs no write and ends with its process."""
    share = socket.socket(socket.AF_UNIX)
    for number in range(_SHARES):
        with suppress(OSError):
            share.bind(f"\0edgek-watches-{number}")
            return share
    share.close()
    raise OSError(errno.ENOSPC, "the budget of watches is used up")
