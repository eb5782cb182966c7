"""Walks a tree by the descriptors of its directories, so that no change can lead the walk out.

Order   A directory comes directly before its contents, and names are sorted.
Links   None is followed.
Mounts  A directory on another file system is left out, unless the walk `crosses_mounts`.
Depth   Any depth and any length of path work, with a limited number of open files. A path of
        more than twice the kernel's limit is reported with "..." in the place of some names.
Errors  Below the top, a file that is gone is left out. So is what may not be read, if the walk
        `skips_denied`. Every other error is raised as a FileError that names the place.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import NamedTuple

from edgek.storage.trees.errors import FileError, Refused, named, naming, shortened
from edgek.util.open_directories import Directories

_EXACT_CHARS_MAX = 8192  # Whole paths would take memory with the square of the depth.


class Found(NamedTuple):
    """A file of a walk. Its descriptors are valid until the walk goes on."""

    directory: int
    name: str
    path: str
    status: os.stat_result
    depth: int  # The top has 0.
    fd: int  # opened with O_PATH, or -1


def walk(
    directory: int,
    name: str,
    path: str,
    *,
    enters: Callable[[Found], bool] = lambda _found: True,
    leave: Callable[[Found], None] = lambda _found: None,
    opens_files: bool = True,
    crosses_mounts: bool = False,
    skips_denied: bool = False,
) -> Iterator[Found]:
    """Yield the file `name` in `directory`, which the user knows as `path`, and all below it.

    `enters` is asked about each directory after it was yielded. `leave` gets each file after its
    contents, without its `fd`, and also gets the mounts that are left out. Unless the walk
    `opens_files`, only directories have an `fd`, and the others take one system call each."""
    levels = list[_Level]()
    ignored = (FileNotFoundError, PermissionError) if skips_denied else FileNotFoundError
    with closing(Directories(directory)) as directories:
        while name:
            fd = -1
            try:
                try:
                    fd, status = _look(directories.innermost, name, opens_files)
                except ignored:
                    if not levels:
                        raise
                else:
                    found = Found(directories.innermost, name, path, status, len(levels), fd)
                    is_directory = stat.S_ISDIR(status.st_mode)
                    is_mount = bool(is_directory and levels) and _is_mount(found, levels[0].found)
                    is_walked = crosses_mounts or not is_mount
                    if is_walked:
                        yield found
                    if is_directory and is_walked and enters(found):
                        levels.append(_level(found, levels, skips_denied))
                        directories.push(os.dup(fd))
                    else:
                        leave(found._replace(fd=-1))
            except OSError as error:
                raise named(error, path) from None
            finally:
                if fd != -1:
                    os.close(fd)
            name, path = _advance(levels, directories, leave)


class _Level(NamedTuple):
    """A directory that a walk is in."""

    found: Found  # Below the top, its path is left empty.
    prefix: str  # of the paths of its files
    names: Iterator[str]  # that are yet to be visited


def _look(directory: int, name: str, opens_files: bool) -> tuple[int, os.stat_result]:
    """Return a file's descriptor, or -1 if it needs none, and its status."""
    if not opens_files:
        status = os.lstat(name, dir_fd=directory)
        if not stat.S_ISDIR(status.st_mode):
            return -1, status
    fd = os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=directory)
    try:
        return fd, os.fstat(fd)
    except OSError:
        os.close(fd)
        raise


def _is_mount(directory: Found, top: Found) -> bool:
    return directory.status.st_dev != top.status.st_dev


def _level(found: Found, above: list[_Level], skips_denied: bool) -> _Level:
    """List a directory that is entered."""
    names = list[str]()
    try:
        names = children(found.fd)
    except FileNotFoundError:
        pass
    except PermissionError:
        if not (skips_denied and above):
            raise
    if not above or len(found.path) <= _EXACT_CHARS_MAX:
        prefix = joined(found.path, "")
    elif len(above[-1].prefix) > _EXACT_CHARS_MAX + 1:
        prefix = above[-1].prefix
    else:
        prefix = f"{found.path}/.../"
    return _Level(found._replace(path="") if above else found, prefix, iter(names))


def _advance(
    levels: list[_Level], directories: Directories, leave: Callable[[Found], None]
) -> tuple[str, str]:
    """Leave the finished directories. Return the next name and its path, or "" at the end."""
    while levels:
        if name := next(levels[-1].names, ""):
            return name, levels[-1].prefix + name
        done = levels.pop().found
        path = levels[-1].prefix + done.name if levels else done.path
        with naming(path):
            os.close(directories.pop())
            leave(done._replace(directory=directories.innermost, path=path, fd=-1))
    return "", ""


def remove_tree(directory: int, name: str, path: str) -> None:
    """Remove a file, a link or a directory with its contents. Raises Refused at a directory that is
    on another file system."""
    device = os.fstat(directory).st_dev

    def check(found: Found) -> None:
        if stat.S_ISDIR(found.status.st_mode) and found.status.st_dev != device:
            raise Refused(f"{shortened(found.path)} is another file system, so it is not removed")

    def remove(found: Found) -> None:
        check(found)
        with suppress(FileNotFoundError):  # A pod has just removed it.
            if stat.S_ISDIR(found.status.st_mode):
                os.rmdir(found.name, dir_fd=found.directory)
            else:
                os.unlink(found.name, dir_fd=found.directory)

    for found in walk(directory, name, path, leave=remove, opens_files=False):
        check(found)


def remove_path(path: str) -> None:
    """Like `remove_tree`, for a path whose parents can be trusted. It raises only OSError."""
    parent, name = os.path.split(path.rstrip("/"))
    try:
        with opened(parent or ".", os.O_PATH | os.O_DIRECTORY) as directory:
            remove_tree(directory, name, path)
    except Refused as refused:
        raise FileError(errno.EBUSY, str(refused), shortened(path)) from None


def survey(
    path: str, *, enters: Callable[[Found], bool] = lambda _found: True, skips_denied: bool = True
) -> Iterator[Found]:
    """Yield the directory at a trusted path and all below it, for their names and statuses alone.
    The paths are relative to it, and mounts are entered."""
    with opened(path, os.O_RDONLY | os.O_DIRECTORY) as top:
        yield from walk(
            top,
            ".",
            ".",
            enters=enters,
            opens_files=False,
            crosses_mounts=True,
            skips_denied=skips_denied,
        )


@contextmanager
def opened(name: str, flags: int, directory: int | None = None) -> Iterator[int]:
    """Yield a descriptor of the file `name` in `directory`, and close it afterwards."""
    fd = os.open(name, flags, dir_fd=directory)
    try:
        yield fd
    finally:
        os.close(fd)


def joined(path: str, name: str) -> str:
    """Append a name to a path, without a leading "./"."""
    return name if path in ("", ".") else os.path.join(path, name)


def status_of(directory: int, name: str) -> os.stat_result | None:
    """Return a file's status without following a link, or None if it does not exist."""
    try:
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None


def children(directory: int) -> list[str]:
    """Return the sorted names in a directory."""
    with opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
        return sorted(os.listdir(fd))
