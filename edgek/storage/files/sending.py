"""Sends a tree as records."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Container
from contextlib import ExitStack
from functools import partial

from edgek.storage.files.lookup import is_proc
from edgek.storage.files.records import CHUNK_BYTES, TYPES, Record, Records
from edgek.storage.trees.by_descriptor import children, joined, opened, walk
from edgek.storage.trees.errors import Refused, naming


def size_of(directory: int, name: str, path: str) -> int:
    """Return the number of bytes that a copy would transfer."""
    return sum(s.st_size for _, s, _ in walk(directory, name, path) if stat.S_ISREG(s.st_mode))


def used_bytes(status: os.stat_result) -> int:
    """Return a file's size without its holes."""
    return min(status.st_size, status.st_blocks * 512)


def send_tree(
    records: Records,
    directory: int,
    name: str,
    path: str,
    below: tuple[str, ...] = (),
    *,
    may_skip: bool = False,
    linked: dict[tuple[int, int], str] | None = None,
    left_out: Container[str] = (),
    describe: Callable[[int, int], Record] = lambda _fd, _mode: {},
) -> None:
    """Send a file, a link or a directory with its contents. Other files are reported as skipped,
    but at the top they are refused unless `may_skip`. `below` has the names from the top on.

    With `linked`, which collects the first path of each inode, hard links and the setuid, setgid
    and sticky bits are sent too, as in a tar archive. `describe` adds to a file's record."""
    with naming(path), ExitStack() as stack:
        try:
            fd = stack.enter_context(opened(name, os.O_PATH | os.O_NOFOLLOW, directory))
        except FileNotFoundError:
            if not below:
                raise
            records.send("skipped", path=path, reason="it was removed during the copy")
            return
        file_stat = os.fstat(fd)
        kind = TYPES[stat.S_IFMT(file_stat.st_mode)]
        if is_proc(fd):
            kind = "part of /proc"
        mode = file_stat.st_mode & (0o777 if linked is None else 0o7777)
        about = {"name": name, "mode": mode, "mtime": file_stat.st_mtime_ns}
        about |= {"uid": file_stat.st_uid, "gid": file_stat.st_gid}
        about |= describe(fd, mode) if kind in ("file", "directory") else {}
        inode = (file_stat.st_dev, file_stat.st_ino)
        if kind == "file" and linked is not None and file_stat.st_nlink > 1:
            if inode in linked:
                records.send("hardlink", target=linked[inode], **about)
                return
            linked[inode] = "/".join(below)
        if kind == "link":
            records.send(kind, target=os.readlink("", dir_fd=fd), path=path, **about)
        elif kind == "directory":
            records.send(kind, **about)
            send = partial(send_tree, linked=linked, left_out=left_out, describe=describe)
            for child in children(fd, path, len(below)):
                names = (*below, child)
                if "/".join(names) not in left_out:
                    send(records, fd, child, joined(path, child), names)
            records.send("end")
        elif kind == "file":
            file = stack.enter_context(opened(f"/proc/self/fd/{fd}", os.O_RDONLY | os.O_NONBLOCK))
            holes = {"sparse": True} if used_bytes(file_stat) < file_stat.st_size else {}
            records.send(kind, size=file_stat.st_size, **holes, **about)
            left = file_stat.st_size  # A file that keeps growing must not make the copy endless.
            while data := os.read(file, min(left, CHUNK_BYTES)):
                records.send_data(data)
                left -= len(data)
            records.send("end")
        elif below or may_skip:
            records.send("skipped", path=path, reason=f"it is a {kind}")
        else:
            raise Refused(f"{path} is a {kind}, not a file or a directory")
