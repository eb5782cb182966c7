"""Replaces a file so that a reader, a crash or a full disk sees the old content or the new."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO


@contextmanager
def draft(
    path: Path, *, mode: int = 0o600, synced: bool = True, shared: bool = False
) -> Iterator[IO[bytes]]:
    """Yield a file that replaces `path` if the block succeeds. Raises OSError.

    It has `mode`, less the umask, from the start. A file on tmpfs, or one that is written often and
    can be made again, need not be `synced`. The next write removes a draft that a crash left.

    In a folder that is `shared` with a user's files and commands, the draft has a unique name, or
    none where the file system allows it.
    """
    temporary, unnamed = path.with_name(f".{path.name}.new"), None
    if shared:
        name = os.fsdecode(os.fsencode(path.name)[:200])
        temporary = path.with_name(f".{name}.{os.urandom(8).hex()}.unfinished")
        with suppress(OSError):
            unnamed = os.open(path.parent, os.O_TMPFILE | os.O_RDWR, mode)
    temporary.unlink(missing_ok=True)  # An old draft would keep its mode.
    try:
        fd = (
            os.open(temporary, os.O_CREAT | os.O_EXCL | os.O_RDWR, mode)
            if unnamed is None
            else unnamed
        )
        with open(fd, "r+b") as file:
            yield file
            file.flush()
            if unnamed is not None:  # Only with a dir_fd does Python follow the link in /proc.
                os.link(f"/proc/self/fd/{fd}", temporary, src_dir_fd=fd)
            if synced:
                os.fsync(fd)
        os.replace(temporary, path)
    except BaseException:
        with suppress(OSError):
            temporary.unlink()
        raise
    if synced:
        sync_directory(path.parent)


def write(path: Path, data: bytes, *, mode: int = 0o600, synced: bool = True) -> None:
    with draft(path, mode=mode, synced=synced) as file:
        file.write(data)


def sync_directory(path: Path) -> None:
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def sync_file_system(path: Path) -> None:
    """Make all that was written to this directory's file system durable, by any process."""
    import ctypes

    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(directory):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    finally:
        os.close(directory)
