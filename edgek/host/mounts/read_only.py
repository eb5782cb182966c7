"""A program that makes the disks below a container's read-only mounts read-only too.

The option `ro` of a bind mount covers one file system. crun and runc have `rro` for all of them,
but Podman 4.3 and 5.4 refuse it. So this enters the container's mount namespace, as root in
Podman's user namespace. It reads a JSON request from stdin, and answers {} or {"error": message}.

Source: mount_setattr(2).
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import struct
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

from edgek.host.mounts.table import Table
from edgek.util.mountinfo import entries

SYS_MOUNT_SETATTR = 442  # the same on every architecture
AT_FDCWD, AT_NO_AUTOMOUNT, AT_RECURSIVE = -100, 0x800, 0x8000
MOUNT_ATTR_RDONLY = 0x1


def suspects(table: Table, places: Collection[Path]) -> set[str]:
    """Return the ids of the writable mounts that are at one of the places, or on a read-only mount
    other than the root. If there is none, the program would change nothing."""
    closed = {e.id for e in table.entries if e.is_read_only and e.point != Path("/")}
    writable = (entry for entry in table.entries if not entry.is_read_only)
    return {entry.id for entry in writable if entry.parent in closed or entry.point in places}


def changes(table: Table, place: Path, writable: Collection[Path]) -> Iterator[tuple[Path, bool]]:
    """Yield each mount point to make read-only, and whether with all below it. `writable` has the
    container's other mounts, which stay as they are, with the disks below them."""
    kept = [path for path in writable if place in path.parents]
    if not kept:
        yield place, True
        return
    for entry in (table.holding(place), *table.below(place)):
        if not entry.is_read_only and not any(map(entry.point.is_relative_to, kept)):
            yield entry.point, False


def apply(pid: int, bundle: str, places: list[str]) -> None:
    """`bundle` is the directory of the container's OCI configuration. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    mounts = json.loads(Path(bundle, "config.json").read_bytes())["mounts"]
    others = [m["destination"] for m in mounts if "ro" not in m.get("options", ())]
    table = Table(entries(str(pid)))
    with open(f"/proc/{pid}/ns/mnt", "rb") as namespace:
        sys.meta_path.clear()  # From here on, an import would run the container's files.
        if libc.setns(namespace.fileno(), 0) < 0:
            raise OSError(ctypes.get_errno(), "cannot enter the container")
    writable = [Path(os.path.realpath(path)) for path in others]
    attributes = struct.pack("QQQQ", MOUNT_ATTR_RDONLY, 0, 0, 0)
    size = ctypes.c_size_t(len(attributes))
    for place in (Path(os.path.realpath(path)) for path in places):
        for point, is_recursive in changes(table, place, writable):
            flags = AT_NO_AUTOMOUNT | (AT_RECURSIVE if is_recursive else 0)
            if libc.syscall(SYS_MOUNT_SETATTR, AT_FDCWD, bytes(point), flags, attributes, size) < 0:
                code = ctypes.get_errno()
                # What root cannot reach, the container's processes cannot reach either.
                if point == place or code not in (errno.EACCES, errno.ENOENT):
                    raise OSError(code, os.strerror(code), str(point))


def main() -> None:
    answer = {}
    try:
        apply(**json.load(sys.stdin))
    except OSError as error:
        answer["error"] = f"{error.filename}: {error.strerror}" if error.filename else str(error)
        if error.errno == errno.ENOSYS:
            answer["error"] += "; upgrade to Linux 5.12, or mount each of these disks by itself"
    json.dump(answer, sys.stdout)


if __name__ == "__main__":
    main()
