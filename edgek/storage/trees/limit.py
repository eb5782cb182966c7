"""The longest path in a copy, an archive or a backup. Both writers and readers check it.

The kernel takes paths of up to 4,095 bytes. A program that works by path therefore reaches its tree
by a short one: a mount in /tmp, its working directory, or `by_path.short_path`.
"""

from __future__ import annotations

import errno
import os

from edgek.storage.trees.errors import FileError, shortened

PATH_BYTES_MAX = 4060  # of a path from its tree's top, with the slash that it starts with
PROBLEM = f"the path is longer than {PATH_BYTES_MAX:,} bytes, which is the limit for all copies"
REMEDY = "shorten the name of a folder on it, or remove it, which `edgek volume rm -r` always can"


class PathTooLong(FileError):
    """A path exceeds the limit."""

    def __init__(self, path: bytes | str) -> None:
        super().__init__(errno.ENAMETOOLONG, f"{PROBLEM}; {REMEDY}", shortened(os.fsdecode(path)))


def fits(path: bytes | str) -> bool:
    """Return whether a path, which is relative to its tree's top, is within the limit."""
    return len(os.fsencode(path)) < PATH_BYTES_MAX


def check(path: bytes | str) -> None:
    """Raise PathTooLong unless the path `fits`."""
    if not fits(path):
        raise PathTooLong(path)
