"""Checks the kind of a file that edgek finds by itself, or that another file names.

Opening a pipe waits for its other end, and opening a device may have effects. /dev/null is the
usual way to name an empty file.
"""

from __future__ import annotations

import errno
import os
import stat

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
