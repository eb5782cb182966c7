"""Finds a path beneath a root that a pod may be changing, without leaving that root."""

from __future__ import annotations

import ctypes
import errno
import os
import stat
from collections.abc import Iterator
from contextlib import closing, contextmanager

from edgek.storage.files.records import Record
from edgek.storage.trees.by_descriptor import opened, status_of
from edgek.storage.trees.errors import FileError, Refused, naming
from edgek.util.open_directories import Directories

LINKS_MAX = 40  # As in the kernel.
_PROC_SUPER_MAGIC = 0x9FA0
_LIBC = ctypes.CDLL(None)


@contextmanager
def located(
    root: str, path: str, *, follow: bool = True, is_container: bool = False
) -> Iterator[tuple[int, str]]:
    """Yield a directory's descriptor and a name in it for `path`, which is beneath `root`.

    The name is "." if the path is a directory, and it need not exist. With `follow`, links are
    followed while they stay beneath `root`. In a container, "/" and "/.." are `root`, and the path
    may not enter /proc. Elsewhere only relative links are followed. Raises Refused or OSError.
    """
    with opened(root, os.O_PATH | os.O_DIRECTORY) as top, closing(Directories(top)) as parents:
        parts = parts_of(path)
        name = "."
        links = 0
        while parts:
            part = parts.pop(0)
            if part == "..":
                if parents.innermost != top:
                    os.close(parents.pop())
                elif not is_container:
                    raise Refused(f"{path} leads outside the volume")
                continue
            with naming(path):
                if not parts and status_of(parents.innermost, part) is None:
                    name = part
                    break
                with opened(part, os.O_PATH | os.O_NOFOLLOW, parents.innermost) as fd:
                    if is_container and is_proc(fd):
                        raise Refused(f"{path} leads into /proc, which has no files to copy")
                    mode = os.fstat(fd).st_mode
                    if stat.S_ISDIR(mode):
                        parents.push(os.dup(fd))
                        continue
                    target = os.readlink("", dir_fd=fd) if stat.S_ISLNK(mode) else ""
            if target:
                links = links + 1
                if not follow:
                    raise Refused(f"{path}: {part} is a symbolic link to {target}")
                if target.startswith("/") and is_container:
                    parents.close()
                elif target.startswith("/"):
                    raise Refused(f"{path} leads outside the volume: {part} is a link to {target}")
                if links > LINKS_MAX:
                    raise Refused(f"{path}: {os.strerror(errno.ELOOP)}")
                parts[:0] = parts_of(target)
            elif parts:
                raise Refused(f"{path}: {part} is not a directory")
            else:
                name = part
        yield parents.innermost, name


@contextmanager
def requested(job: Record, request: Record) -> Iterator[tuple[int, str]]:
    """Like `located`, for a request's path. If its `follow` is false, the last name stays as it is,
    also if it is a link or a directory."""
    path = request["path"]
    parent, name = os.path.split(path.rstrip("/"))
    follows = request.get("follow", True) or name in ("", ".", "..")
    is_container = job.get("isContainer", False)
    with located(job["root"], path if follows else parent, is_container=is_container) as place:
        directory, last = place
        if not follows and last != ".":
            code = errno.ENOTDIR if status_of(directory, last) else errno.ENOENT
            raise FileError(code, os.strerror(code), parent)
        yield directory, last if follows else name


def is_proc(fd: int) -> bool:
    """Return whether a file is in a proc file system, whose contents depend on who reads them."""
    status = (ctypes.c_ulong * 32)()  # a struct statfs, which begins with the type
    return _LIBC.fstatfs(fd, status) == 0 and status[0] == _PROC_SUPER_MAGIC


def parts_of(path: str) -> list[str]:
    """Split a path into its names, leaving out "" and "."."""
    return [part for part in path.split("/") if part not in ("", ".")]
