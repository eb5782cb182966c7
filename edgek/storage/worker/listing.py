"""Lists a tree with enough detail to tell later, without reading them, which files have changed.

Any change of a file sets its ctime, which no program can set back, with two exceptions. A second
change in the same tick of the clock leaves it as it is, and so do some writes to a file that is
already open (`writers.py`). Files to which either may happen are listed as `unstable`.

Listings are streamed in the order of the walk, so their size does not matter.
"""

from __future__ import annotations

import gzip
import heapq
import io
import os
import stat
import struct
import time
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import IO, NamedTuple

from edgek.storage.trees import by_descriptor, by_path, limit
from edgek.storage.trees.by_path import is_gone as is_gone
from edgek.storage.trees.errors import shortened
from edgek.storage.trees.reserved import SNAPSHOTS as SNAPSHOTS
from edgek.storage.worker.wire import Failed
from edgek.storage.worker.writers import Writers

ROOT = b"data"  # the first part of every path
HEAD = struct.Struct(">HIIIQqqQ??Q")
_SECOND_NS = 10**9
_TICK_NS = _SECOND_NS // 20
_ROUNDING_NS_MAX = 2 * _SECOND_NS
_TIME_NS_MIN, _TIME_NS_MAX = -(2**63), 2**63 - 1
_new_tuple = tuple.__new__  # Pods are frozen during a walk, and `Entry(...)` takes twice as long.


class Entry(NamedTuple):
    path: bytes
    mode: int
    uid: int
    gid: int
    size: int
    mtime_ns: int
    ctime_ns: int
    inode: int
    linked: bool  # it has other names
    unstable: bool
    used: int  # the bytes of a regular file without its holes

    def is_same_version(self, other: Entry) -> bool:
        """Return whether both entries have the same path, attributes, times and inode."""
        return self[:8] == other[:8]

    def describes(self, status: os.stat_result) -> bool:
        """Return whether a copy of this file has its attributes."""
        if (status.st_mode, status.st_uid, status.st_gid) != (self.mode, self.uid, self.gid):
            return False
        return not stat.S_ISREG(self.mode) or (
            status.st_size == self.size
            and abs(status.st_mtime_ns - self.mtime_ns) <= _rounding_ns(status.st_mtime_ns)
        )


Changes = dict[bytes, Entry | None]  # by path, in the order of a listing; None if it is gone


def walk(
    root: bytes = ROOT, only: bytes = b"", left_out: Collection[bytes] = ()
) -> Iterator[Entry]:
    """List a tree whose files may be changing, parents first and in the order of `sort_key`.
    `only` limits it to one name in its root, and the paths in `left_out` are not entered."""
    yield from Walker(root, only, left_out).walk(root)


class Walker:
    """Lists any parts of a tree for one listing, which begins when this is made."""

    def __init__(self, root: bytes, only: bytes, left_out: Collection[bytes]) -> None:
        self._root = root
        self._only = only
        self._skipped = {*left_out, root + b"/" + SNAPSHOTS.encode()}
        self._began = time.time_ns()
        self.writers = Writers()

    def walk(self, top: bytes, visit: Callable[[bytes], None] | None = None) -> Iterator[Entry]:
        """List `top` and all that is below it. `visit` gets each path before it is read."""
        long_ago = self._began - _TICK_NS - _ROUNDING_NS_MAX
        in_use = self.writers.inodes
        found = by_path.walk(top, self._root, only=self._only, left_out=self._skipped, visit=visit)
        for path, status in found:
            is_in_doubt = status.st_ctime_ns >= long_ago or status.st_ino in in_use
            yield entry(path, status, is_in_doubt and self._is_unstable(path, status))

    def look(self, path: bytes) -> Entry | None:
        """Return the entry of one path, or None if it is gone."""
        status = lstat(path)
        return None if status is None else entry(path, status, self._is_unstable(path, status))

    def _is_unstable(self, path: bytes, status: os.stat_result) -> bool:
        is_recent = _is_recent(status.st_ctime_ns, self._began)
        return is_recent or self.writers.may_change_unnoticed(path, status)


def updated(entries: Iterable[Entry], changes: Changes) -> Iterator[Entry]:
    """Yield a listing with the changes applied."""
    kept = (entry for entry in entries if entry.path not in changes)
    yield from heapq.merge(kept, filter(None, changes.values()), key=sort_key)


def _is_recent(ctime_ns: int, began_ns: int) -> bool:
    """Return whether a change since `began_ns` could have left this ctime as it is."""
    margin = _TICK_NS + _rounding_ns(ctime_ns)
    return began_ns - margin <= ctime_ns <= time.time_ns() + margin


def entry(path: bytes, status: os.stat_result, unstable: bool = False) -> Entry:
    """Return the listing's entry for a file with this status."""
    mode = status.st_mode
    size = status.st_size
    mtime_ns = status.st_mtime_ns
    if not _TIME_NS_MIN <= mtime_ns <= _TIME_NS_MAX:
        mtime_ns = _TIME_NS_MAX if mtime_ns > 0 else _TIME_NS_MIN
    allocated = status.st_blocks * 512 if stat.S_ISREG(mode) else 0
    fields = (
        path,
        mode,
        status.st_uid,
        status.st_gid,
        size,
        mtime_ns,
        status.st_ctime_ns,
        status.st_ino,
        status.st_nlink > 1 and not stat.S_ISDIR(mode),
        unstable,
        size if size < allocated else allocated,
    )
    return _new_tuple(Entry, fields)


def path_of(name: str) -> bytes:
    """Return the listing's path for a path relative to the volume, where "" is its root."""
    return (ROOT + os.fsencode(os.path.normpath("/" + name.lstrip("/")))).rstrip(b"/")


def check(path: bytes) -> None:
    """Refuse a path from the other side that could leave the tree, or that exceeds the limit."""
    first, *parts = path.split(b"/")
    if first != ROOT or b"\0" in path or not {b"", b".", b".."}.isdisjoint(parts):
        raise Failed(f"the other side named the invalid path {path!r}", "")
    inner = path.removeprefix(ROOT + b"/")
    if not limit.fits(inner):
        raise Failed(f"{shortened(os.fsdecode(inner))!r}: {limit.PROBLEM}", limit.REMEDY)


def lstat(path: bytes | str) -> os.stat_result | None:
    """Return a file's status without following a symlink, or None if the file is gone."""
    try:
        return os.lstat(path)
    except OSError as error:
        if is_gone(error):
            return None
        raise


def tree(top: bytes | str) -> Iterator[tuple[bytes, os.stat_result]]:
    """Yield the path and status of a file, if it exists, and of all that is below it."""
    return by_path.walk(os.fsencode(top))


def delete(path: bytes) -> None:
    """Remove a file or a whole tree, if it exists."""
    if status := lstat(path):
        if stat.S_ISDIR(status.st_mode):
            by_descriptor.remove_path(os.fsdecode(path))
        else:
            os.unlink(path)


def write(entries: Iterable[Entry], path: str) -> None:
    """Write the entries to a file, as a compressed listing."""
    with gzip.open(path, "wb", compresslevel=1) as raw, io.BufferedWriter(raw, 1 << 16) as file:
        file.writelines(map(pack, entries))


def read(path: str) -> Iterator[Entry]:
    """Yield the entries of the listing in a file. Raises Failed if that is incomplete."""
    stream = zlib.decompressobj(16 + zlib.MAX_WBITS)  # gzip
    with open(path, "rb") as file:
        yield from unpack(map(stream.decompress, chunks_of(file)))
    if not stream.eof:
        raise Failed("a listing of the volume is incomplete", "")


def chunks_of(file: IO[bytes]) -> Iterator[bytes]:
    """Return an iterator over a file's content from its start."""
    file.seek(0)
    return iter(lambda: file.read(1 << 16), b"")


def pack(entry: Entry) -> bytes:
    """Encode an entry as it is stored and sent."""
    path, mode, uid, gid, size, mtime, ctime, inode, linked, unstable, used = entry
    head = HEAD.pack(len(path), mode, uid, gid, size, mtime, ctime, inode, linked, unstable, used)
    return head + path


def unpack(chunks: Iterable[bytes]) -> Iterator[Entry]:
    """Decode the entries that `pack` has encoded, from chunks that may end anywhere."""
    data = b""
    at = 0
    head_size = HEAD.size
    for chunk in chunks:
        data = data[at:] + chunk
        at = 0
        size = len(data)
        while at + head_size <= size:
            head = HEAD.unpack_from(data, at)
            start = at + head_size
            end = start + head[0]
            if end > size:
                break
            at = end
            yield _new_tuple(Entry, (data[start:end],) + head[1:])  # noqa: RUF005


def pairs(
    before: Iterator[Entry], after: Iterator[Entry]
) -> Iterator[tuple[Entry | None, Entry | None]]:
    """Match the entries of two listings by their paths."""
    old, new = next(before, None), next(after, None)
    while old or new:
        if old and new and old.path == new.path:
            yield old, new
            old, new = next(before, None), next(after, None)
        elif old and (not new or sort_key(old) < sort_key(new)):
            yield old, None
            old = next(before, None)
        else:
            yield None, new
            new = next(after, None)


def sort_key(entry: Entry) -> bytes:
    """Return the sort key that puts a directory's content directly after the directory."""
    return entry.path.replace(b"/", b"\0")


def path_key(path: bytes) -> bytes:
    """Return the `sort_key` of the entry at a path."""
    return path.replace(b"/", b"\0")


def _rounding_ns(time_ns: int) -> int:
    """Return how far a file system that keeps no nanoseconds may have rounded this time."""
    return 0 if time_ns % 100_000 else _ROUNDING_NS_MAX
