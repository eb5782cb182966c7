"""Says whether a local volume's disk is full at this moment, which its status shows only later."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from edgek.api.grant import Grant
from edgek.errors import EdgekError
from edgek.host.facts.disk import read_room
from edgek.host.mounts.folders import Folders
from edgek.storage.layout.checks import FULL_BYTES


def is_full(path: str, grants: Iterable[Grant]) -> bool:
    """Return whether the disk of a volume's path is full, or False if that cannot be read."""
    try:
        room = read_room(Folders(grants).reach(Path(path)))
    except OSError, EdgekError:
        return False
    return bool(room.size) and room.free < FULL_BYTES
