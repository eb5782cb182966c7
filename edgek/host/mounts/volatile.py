"""Finds the places whose files are gone after a boot, because they are only in memory.

An overlay counts unless its upper layer is known to last. It does if it lies on a disk, or if the
overlay is the root of a container, whose layers only the machine outside can see.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from edgek.host.mounts.table import Table
from edgek.util.mountinfo import MountEntry, entries

_IN_MEMORY = ("tmpfs", "ramfs", "devtmpfs", "rootfs")
REMEDY = (
    "mount a disk there, or turn off the read-only root (on a Raspberry Pi: `sudo raspi-config "
    "nonint disable_overlayfs`, and reboot)"
)


def find(places: Iterable[Path]) -> str:
    """Return a clause that names the first such place, or "". A place need not exist yet."""
    table, is_container = Table(entries()), _is_container()
    for place in places:
        if medium := medium_of(Path(os.path.realpath(place)), table, is_container=is_container):
            return f"{place} is on {medium}"
    return ""


def medium_of(path: Path, table: Table, *, is_container: bool) -> str:
    """Return what a path without links is on, such as "a tmpfs", or "" if its files last."""
    mount = table.holding(path)
    if not mount.is_overlay:
        return _memory(mount)
    if is_container and mount.device == table.holding(Path("/")).device:
        return ""
    upper = table.holding(Path(mount.upper)) if mount.upper.startswith("/") else mount
    if upper.is_overlay:
        return "an overlay whose changes are on no mounted disk"
    return f"an overlay whose changes are on {_memory(upper)}" if _memory(upper) else ""


def _memory(mount: MountEntry) -> str:
    if mount.source.startswith("/dev/zram"):
        return "a zram device"
    return f"a {mount.type}" if mount.type in _IN_MEMORY else ""


def _is_container() -> bool:
    """systemd says so where it runs. A supported host without it is a container."""
    return os.path.exists("/run/systemd/container") or not os.path.isdir("/run/systemd/system")
