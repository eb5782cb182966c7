"""Changes the owner of a tree, and tells which owners and paths that is refused for."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import PurePosixPath

from edgek.storage.files.lookup import located, parts_of
from edgek.storage.files.records import TYPES
from edgek.storage.trees.by_descriptor import walk
from edgek.storage.trees.errors import Refused, naming

Owner = tuple[int, int]  # A uid and a gid. -1 leaves one unchanged.
UNMAPPED_ID = 65534  # How the kernel shows an id that the user namespace lacks.

# `chown` refuses everything in _SYSTEM_TREES, and _SYSTEM_DIRS themselves.
_SYSTEM_TREES = (
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/opt/edgek",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/usr",
    "/var/lib/edgek",
    "/var/log",
)
_SYSTEM_DIRS = ("/", "/home", "/media", "/mnt", "/opt", "/srv", "/tmp", "/var")
_PARENTS_OF_OTHERS = ("/home", "/var")  # It also refuses /home/pi and /var/lib.


def is_system(real_path: str) -> bool:
    """Return whether a path without links belongs to the operating system or to edgek."""
    path = PurePosixPath("/", *parts_of(os.path.normpath(real_path)))
    within = any(path.is_relative_to(tree) for tree in _SYSTEM_TREES)
    return within or str(path) in _SYSTEM_DIRS or str(path.parent) in _PARENTS_OF_OTHERS


def chown_tree(directory: int, name: str, path: str, owner: Owner) -> int:
    """Change the owner of a tree, except for its devices. Return the number of files."""
    count = 0
    for found in walk(directory, name, path):
        if TYPES[stat.S_IFMT(found.status.st_mode)] != "device":
            with naming(found.path):
                os.chown(f"/proc/self/fd/{found.fd}", *owner)  # This follows no link.
            count += 1
    return count


@contextmanager
def located_on_host(path: str) -> Iterator[tuple[int, str]]:
    """Like `located`, for an absolute path that is not a system directory and has no links."""
    if not path.startswith("/") or ".." in parts_of(path):
        raise Refused(f"{path} is not an absolute path without '..'")
    if is_system(path):
        raise Refused(f"{path} belongs to the system, so its owner is not changed")
    with located("/", path, follow=False) as place:
        yield place


def check_changeable(directory: int, name: str, path: str) -> None:
    """Raises FileError if a file belongs to an id of the host that containers do not have."""
    for found in walk(directory, name, path):
        if UNMAPPED_ID in (found.status.st_uid, found.status.st_gid):  # It may be a container's.
            with naming(found.path):
                os.chown(f"/proc/self/fd/{found.fd}", found.status.st_uid, found.status.st_gid)


def host_ids(owner: Owner) -> list[int]:
    """Return the host's ids for a container's. Raises Refused if one has none."""
    ids = []
    for id, kind in zip(owner, ("uid", "gid"), strict=True):
        with open(f"/proc/self/{kind}_map", encoding="ascii") as file:
            ranges = [tuple(map(int, line.split())) for line in file]
        mapped = [host + id - first for first, host, n in ranges if first <= id < first + n]
        if id != -1 and not mapped:
            highest = max(first + n - 1 for first, _, n in ranges)
            raise Refused(f"{kind} {id} is too high: containers on this node have 0 to {highest}")
        ids.append(mapped[0] if mapped else -1)
    return ids
