"""Measures the sub-folders of a volume, and notices those with a database. A worker runs it."""

from __future__ import annotations

import os
import re
import stat
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import TypedDict

DEPTH_MAX = 4  # Deeper folders only count towards those above them.
FOLDERS_MAX = 200

# A directory with such a file belongs to a database server, with everything below it.
_SERVER_FILE = re.compile(
    r"PG_VERSION|ibdata1|aria_log_control|mysql\.ibd|WiredTiger|dump\.rdb|MANIFEST-\d+"
    r"|influxd\.bolt|queries\.active|node\.lock"
)
_DATABASE_FILE = re.compile(r"(?!thumbs\.db$).*\.(db3?|sqlite3?|mdb|bolt|duckdb|aof)", re.I)


class Folder(TypedDict):
    path: str  # It is relative to the volume, which is "." itself.
    size_bytes: int
    has_database: bool  # A database is in it at any depth, or it is a part of one.


def measure(folder: str, left_out: Sequence[str]) -> list[Folder]:
    """Return the largest folders first, without what is left out. No link is followed."""
    sizes = Counter[PurePosixPath]()
    servers = set[PurePosixPath]()
    databases = set[PurePosixPath]()
    for directory, children, files, fd in os.fwalk(f"{folder}/"):
        path = PurePosixPath(directory).relative_to(folder)
        if str(path) in left_out or path.name.startswith(".edgek"):
            children.clear()
            continue
        holders = [it for it in (path, *path.parents) if len(it.parts) <= DEPTH_MAX]
        sizes.update(dict.fromkeys(holders, _size_of(files, fd)))
        if any(map(_SERVER_FILE.fullmatch, files)):
            servers.add(path)
        if path in servers or any(map(_DATABASE_FILE.fullmatch, files)):
            databases.update(holders)
    return [
        Folder(
            path=str(path),
            size_bytes=size,
            has_database=path in databases or not servers.isdisjoint(path.parents),
        )
        for path, size in sizes.most_common(FOLDERS_MAX)
        if str(path).isprintable()
    ]


def _size_of(names: Sequence[str], directory: int) -> int:
    """Return the bytes that the regular files among these names take on the disk."""
    total = 0
    for name in names:
        with suppress(FileNotFoundError):
            status = os.lstat(name, dir_fd=directory)
            if stat.S_ISREG(status.st_mode):
                total += status.st_blocks * 512
    return total
