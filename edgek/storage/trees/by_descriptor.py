"""Walks a tree by the descriptors of its directories."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import NamedTuple

from edgek.storage.trees.errors import Refused, naming

DEPTH_MAX = 200  # Each level of a copy takes descriptors and stack frames.


@contextmanager
def opened(name: str, flags: int, directory: int | None = None) -> Iterator[int]:
    """Yield a descriptor of the file `name` in `directory`, and close it afterwards."""
    fd = os.open(name, flags, dir_fd=directory)
    try:
        yield fd
    finally:
        os.close(fd)


class _Level(NamedTuple):
    """A directory that a walk is in."""

    name: str
    path: str
    file_stat: os.stat_result
    children: Iterator[str]


class _DirectoryStack:
    """The directories that a walk is in, outermost first, with their open descriptors."""

    def __init__(self, directory: int) -> None:
        self.levels: list[_Level] = []
        self._fds = [directory]  # The first descriptor is the caller's.

    @property
    def innermost_fd(self) -> int:
        return self._fds[-1]

    def is_other_file_system(self, file_stat: os.stat_result) -> bool:
        """Return whether a file is on another file system than the top of the walk."""
        return bool(self.levels) and file_stat.st_dev != self.levels[0].file_stat.st_dev

    def push(self, fd: int, name: str, path: str, file_stat: os.stat_result) -> None:
        """Enter a directory and list it. Below DEPTH_MAX levels, close its parent."""
        self.levels.append(_Level(name, path, file_stat, iter(children(fd, path))))
        self._fds.append(os.dup(fd))
        if len(self.levels) > DEPTH_MAX + 1:
            os.close(self._fds.pop(-2))

    def _pop(self) -> None:
        """Leave the innermost directory, and open its parent again if `push` has closed it."""
        done = self.levels.pop()
        if len(self.levels) > DEPTH_MAX:
            parent = os.open("..", os.O_PATH, dir_fd=self.innermost_fd)
            self._fds.insert(-1, parent)
            if not os.path.samestat(os.fstat(parent), self.levels[-1].file_stat):
                raise Refused(f"{done.path} was moved meanwhile; try again")
        os.close(self._fds.pop())

    def advance(self, leave: Callable[[int, str, str, os.stat_result], None]) -> str:
        """Return the next name to visit, or "" at the end. Finished directories are left on the
        way, and passed to `leave`."""
        while self.levels:
            level = self.levels[-1]
            if name := next(level.children, ""):
                return name
            with naming(level.path):
                self._pop()
                leave(self.innermost_fd, level.name, level.path, level.file_stat)
        return ""

    def path_of(self, name: str) -> str:
        """Return the path of a name in the innermost directory, shortened below DEPTH_MAX."""
        if len(self.levels) > DEPTH_MAX + 1:
            return joined(f"{self.levels[DEPTH_MAX].path}/...", name)
        return joined(self.levels[-1].path, name)

    def close(self) -> None:
        """Close the descriptors that the walk has opened."""
        for fd in self._fds[1:]:
            os.close(fd)


def walk(
    directory: int,
    name: str,
    path: str,
    leave: Callable[[int, str, str, os.stat_result], None] = lambda *_: None,
) -> Iterator[tuple[int, os.stat_result, str]]:
    """Yield an O_PATH descriptor, the status and the path of a file and of everything below it.
    Like `du -x`, it enters no other file system. `leave` gets each file's directory, name, path
    and status after the file's contents.

    Any depth works. Below DEPTH_MAX levels, paths are shortened, and only the innermost directory
    stays open.
    """
    with closing(_DirectoryStack(directory)) as directories:
        while True:
            parent = directories.innermost_fd
            with naming(path), ExitStack() as stack:
                try:
                    fd = stack.enter_context(opened(name, os.O_PATH | os.O_NOFOLLOW, parent))
                except FileNotFoundError:  # Below the top, a pod has just removed it.
                    if not directories.levels:
                        raise
                else:
                    file_stat = os.fstat(fd)
                    is_directory = stat.S_ISDIR(file_stat.st_mode)
                    is_mount = is_directory and directories.is_other_file_system(file_stat)
                    if not is_mount:
                        yield fd, file_stat, path
                    if is_mount or not is_directory:
                        leave(parent, name, path, file_stat)
                    else:
                        directories.push(fd, name, path, file_stat)
            name = directories.advance(leave)
            if not name:
                return
            path = directories.path_of(name)


def joined(path: str, name: str) -> str:
    """Append a name to a path, without a leading "./"."""
    return name if path in ("", ".") else os.path.join(path, name)


def status_of(directory: int, name: str) -> os.stat_result | None:
    """Return a file's status without following a link, or None if it does not exist."""
    try:
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None


def children(directory: int, path: str, depth: int = 0) -> list[str]:
    """Return the sorted names in a directory. Raises Refused if it is nested too deep."""
    check_depth(path, depth)
    with opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
        return sorted(os.listdir(fd))


def check_depth(path: str, depth: int) -> None:
    """Raise Refused if directories are nested more than DEPTH_MAX deep."""
    if depth > DEPTH_MAX:
        raise Refused(f"{path}: directories are nested more than {DEPTH_MAX} deep")


def remove_tree(directory: int, name: str, path: str) -> None:
    """Remove a file, a link or a directory with its contents. It enters no other file system."""
    device = os.fstat(directory).st_dev

    def check(place: str, file_stat: os.stat_result) -> None:
        """Raise Refused for a directory on another file system."""
        if stat.S_ISDIR(file_stat.st_mode) and file_stat.st_dev != device:
            raise Refused(f"{place} is another file system, so it is not removed")

    def remove(parent: int, child: str, place: str, file_stat: os.stat_result) -> None:
        check(place, file_stat)
        with suppress(FileNotFoundError):  # A pod has just removed it.
            if stat.S_ISDIR(file_stat.st_mode):
                os.rmdir(child, dir_fd=parent)
            else:
                os.unlink(child, dir_fd=parent)

    for _, file_stat, place in walk(directory, name, path, remove):
        check(place, file_stat)
