"""Lets a walk by descriptors reach any depth with a limited number of open files."""

from __future__ import annotations

import errno
import os

OPEN_MAX = 64


class Directories:
    """The directories that a walk or a copy is in. Only the innermost OPEN_MAX of them stay open.
    The others are opened again by "..", which is proven to lead back."""

    def __init__(self, start: int) -> None:
        self._start = start  # It stays the caller's.
        self._open = list[int]()
        self._closed = list[os.stat_result]()

    @property
    def innermost(self) -> int:
        return self._open[-1] if self._open else self._start

    def push(self, fd: int) -> None:
        """Enter a directory, whose descriptor is taken over."""
        self._open.append(fd)
        if len(self._open) > OPEN_MAX:
            self._closed.append(os.fstat(self._open[0]))
            os.close(self._open.pop(0))

    def pop(self) -> int:
        """Leave the innermost directory, and hand over its descriptor."""
        if self._closed and len(self._open) == 1:
            self._open.insert(0, os.open("..", os.O_RDONLY, dir_fd=self._open[0]))
            if not os.path.samestat(os.fstat(self._open[0]), self._closed.pop()):
                raise OSError(errno.ESTALE, "it was moved meanwhile; try again")
        return self._open.pop()

    def close(self) -> None:
        """Leave all directories."""
        self._closed.clear()
        while self._open:
            os.close(self._open.pop())
