"""Sends a tree as records."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Container

from edgek.storage.files.lookup import is_proc
from edgek.storage.files.records import CHUNK_BYTES, TYPES, Record, Records
from edgek.storage.trees import limit
from edgek.storage.trees.by_descriptor import Found, joined, opened, walk
from edgek.storage.trees.errors import Refused, naming


def size_of(directory: int, name: str, path: str) -> int:
    """Return the number of bytes that a copy would transfer."""
    statuses = (found.status for found in walk(directory, name, path, opens_files=False))
    return sum(status.st_size for status in statuses if stat.S_ISREG(status.st_mode))


def used_bytes(status: os.stat_result) -> int:
    """Return a file's size without its holes."""
    return min(status.st_size, status.st_blocks * 512)


def send_tree(
    records: Records,
    directory: int,
    name: str,
    path: str,
    *,
    may_skip: bool = False,
    linked: dict[tuple[int, int], str] | None = None,
    left_out: Container[str] = (),
    describe: Callable[[int, int], Record] = lambda _fd, _mode: {},
) -> None:
    """Send a file, a link or a directory with its contents. Other files are reported as skipped,
    but at the top they are refused unless `may_skip`. `left_out` has paths from the top.

    With `linked`, which collects the first path of each inode, hard links and the setuid, setgid
    and sticky bits are sent too, as in a tar archive. `describe` adds to a file's record."""
    begun = list[int]()  # the depths of the directories that have not ended

    def is_begun(found: Found) -> bool:
        return begun[-1:] == [found.depth]

    def end(found: Found) -> None:
        if is_begun(found):
            begun.pop()
            records.send("end")

    for found in walk(directory, name, path, enters=is_begun, leave=end, crosses_mounts=True):
        inner = found.path.removeprefix(joined(path, "")) if found.depth else ""
        if found.depth and inner in left_out:
            continue
        limit.check(inner)
        kind = "part of /proc" if is_proc(found.fd) else TYPES[stat.S_IFMT(found.status.st_mode)]
        if kind not in ("file", "directory", "link"):
            if not (found.depth or may_skip):
                raise Refused(f"{path} is a {kind}, not a file or a directory")
            records.send("skipped", path=found.path, reason=f"it is a {kind}")
            continue
        with naming(found.path):
            about = _about(found, 0o777 if linked is None else 0o7777)
            if kind == "link":
                target = os.readlink("", dir_fd=found.fd)
                records.send(kind, target=target, path=found.path, **about)
                continue
            about |= describe(found.fd, about["mode"])
            first = inner
            if kind == "file" and linked is not None and found.status.st_nlink > 1:
                first = linked.setdefault((found.status.st_dev, found.status.st_ino), inner)
            if kind == "directory":
                records.send(kind, **about)
                begun.append(found.depth)
            elif first != inner:
                records.send("hardlink", target=first, **about)
            else:
                _send_file(records, found, about)


def _about(found: Found, mode_bits: int) -> Record:
    """Return the fields that the records of all kinds of files have."""
    status = found.status
    return {
        "name": found.name,
        "mode": status.st_mode & mode_bits,
        "mtime": status.st_mtime_ns,
        "uid": status.st_uid,
        "gid": status.st_gid,
    }


def _send_file(records: Records, found: Found, about: Record) -> None:
    left = found.status.st_size  # A file that keeps growing must not make the copy endless.
    with opened(f"/proc/self/fd/{found.fd}", os.O_RDONLY | os.O_NONBLOCK) as file:
        holes = {"sparse": True} if used_bytes(found.status) < left else {}
        records.send("file", size=left, **holes, **about)
        while data := os.read(file, min(left, CHUNK_BYTES)):
            records.send_data(data)
            left -= len(data)
    records.send("end")
