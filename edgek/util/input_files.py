"""Opens the files that edgek finds by itself, or that another file names, without hanging.

Opening a pipe waits for its other end, and opening a device may have effects. /dev/null is the
usual way to name an empty file.
"""

from __future__ import annotations

import errno
import io
import os
import select
import stat
from typing import BinaryIO

WRITER_S = 1.0  # for a program to open the other end of a pipe
_KINDS = {stat.S_IFIFO: "a pipe", stat.S_IFSOCK: "a socket", stat.S_IFDIR: "a folder"}


class NotRegular(OSError):
    """The path is something that a program must not be left to open."""


def require_regular(path: str, *, or_pipe: bool = False) -> None:
    """Raise NotRegular unless the path is a regular file or /dev/null, or a pipe if that may be."""
    status = os.stat(path)
    kind = stat.S_IFMT(status.st_mode)
    if kind == stat.S_IFREG or (or_pipe and kind == stat.S_IFIFO):
        return
    if kind != stat.S_IFCHR or status.st_rdev != os.stat(os.devnull).st_rdev:
        message = f"it is {_KINDS.get(kind, 'a device')}, not a regular file"
        raise NotRegular(errno.EINVAL, message, path)


def open_if_fed(path: str, bytes_max: int) -> BinaryIO:
    """Open a file, or read a pipe that a program feeds, as password managers do for `.env`.

    A pipe is read to just past `bytes_max`. Raises OSError, also if it has no writer."""
    if not stat.S_ISFIFO(os.stat(path).st_mode):
        return open(path, "rb")
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as pipe:
        is_ready = select.select([pipe], [], [], WRITER_S)[0]
        first = pipe.read(1)  # It is None while a writer has not written yet.
        if first == b"" and not is_ready:
            message = "it is a pipe that no program writes to, not a regular file"
            raise NotRegular(errno.EINVAL, message, path)
        os.set_blocking(pipe.fileno(), True)
        return io.BytesIO((first or b"") + pipe.read(bytes_max))
