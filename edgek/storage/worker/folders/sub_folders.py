"""Measures the sub-folders of a volume, and notices those with a database. A worker runs it."""

from __future__ import annotations

import re
import stat
from collections import Counter
from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import TypedDict

from edgek.storage.trees.by_descriptor import Found, survey

LEVELS_MAX = 4  # Deeper folders only count towards those above them.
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
    holders = list[PurePosixPath]()  # the folders that the walk is in, down to LEVELS_MAX

    def counts(found: Found) -> bool:
        return not (found.path in left_out or found.name.startswith(".edgek"))

    for found in survey(folder, enters=counts):
        del holders[found.depth :]
        if stat.S_ISDIR(found.status.st_mode):
            if found.depth <= LEVELS_MAX and counts(found):
                holders.append(PurePosixPath(found.path))
                sizes[holders[-1]] = 0
            continue
        if stat.S_ISREG(found.status.st_mode):
            for holder in holders:
                sizes[holder] += found.status.st_blocks * 512
        is_of_server = _SERVER_FILE.fullmatch(found.name)
        if is_of_server:
            servers.add(PurePosixPath(found.path).parent)
        if is_of_server or _DATABASE_FILE.fullmatch(found.name):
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
