"""Reports the Node's DiskPressure for the file system of the state directory.

That file system holds the store, images, volumes and logs. Free space is checked after an object
changes, at most once in LOOK_S. It is polled only while space is low.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import trio

from edgek.api.core import ConfigMap, Node, Secret
from edgek.api.pod import Pod
from edgek.classes import frozen
from edgek.node.health import DISK, NEARLY_FULL, NEARLY_FULL_BYTES, HealthRegistry
from edgek.util.humanize import binary_size

# Short of room: less than a tenth is left (kubelet's nodefs.available), but on a large disk not
# before a gigabyte is: images of a few hundred megabytes still fit then.
SHORT_SHARE = 0.10
SHORT_BYTES = 1 << 30
# A warning comes earlier: below this share, and below NEARLY_FULL_BYTES.
NEARLY_FULL_SHARE = 0.15
# Room again: half as much more. A disk at the threshold must not flap with every log line.
RELIEF = 1.5
LOOK_S = 1.0  # between two looks, however much is written
RELIEF_LOOK_S = 30.0  # between two looks while room is short
KINDS = (Pod, ConfigMap, Secret, Node)  # what, when it changes, may have cost room


@frozen
class Room:
    """A file system in bytes; `free` is what an unprivileged user may still take."""

    size: int
    free: int


def read_room(path: Path) -> Room:
    """Raises OSError."""
    found = os.statvfs(path)
    return Room(found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize)


def short_of(room: Room, *, was_short: bool) -> bool:
    """Whether pods should go elsewhere. `was_short`: the last answer."""
    return room.free < short_below(room) * (RELIEF if was_short else 1.0)


def short_below(room: Room) -> float:
    return min(SHORT_SHARE * room.size, SHORT_BYTES)


async def run(
    path: Path,
    cache: Any,
    health: HealthRegistry,
    *,
    read: Callable[[Path], Room] = read_room,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Report disk pressure until cancelled. The task counts as started after the first check."""
    with cache.changes(KINDS) as changes:
        short = look(path, health, read, was_short=False)
        task_status.started()
        while True:
            with trio.move_on_after(RELIEF_LOOK_S if is_low(health) else float("inf")):
                await changes.wait()
            short = look(path, health, read, was_short=short)
            await trio.sleep(LOOK_S)


def look(
    path: Path, health: HealthRegistry, read: Callable[[Path], Room], *, was_short: bool
) -> bool:
    """Check once and report. If the disk cannot be read, the previous result stays."""
    try:
        room = read(path)
    except OSError:
        return was_short
    short = short_of(room, was_short=was_short)
    least = min(NEARLY_FULL_SHARE * room.size, NEARLY_FULL_BYTES)
    low = room.free < least * (RELIEF if is_low(health) else 1.0)
    reason = "DiskIsShort" if short else NEARLY_FULL if low else ""
    if DISK not in health.parts or health.parts[DISK].reason != reason:
        free = f"{binary_size(room.free)} of {binary_size(room.size)}"
        message = f"{free} {'are' if short else 'were'} free on the disk of {path}"
        health.report(DISK, ok=not short, reason=reason, message=message if reason else "")
    return short


def is_low(health: HealthRegistry) -> bool:
    return DISK in health.parts and bool(health.parts[DISK].reason)
