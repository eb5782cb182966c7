"""Keeps the files of anonymous volumes that no container uses, so that Podman can forget them.

They come from an older edgek or from before a conversion, and edgek never deletes them.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from edgek.util import atomic

LEFTOVERS = "edgek-leftover-volumes"  # in the store


def set_aside(root: Path, volume: Path) -> bool:
    """Move a volume's folder to the leftovers unless it is empty, and return whether it moved."""
    try:
        with suppress(PermissionError):  # It belongs to a container's user, and may have files.
            if not os.listdir(volume / "_data"):
                return False
    except FileNotFoundError, NotADirectoryError:
        return False
    (root / LEFTOVERS).mkdir(mode=0o700, exist_ok=True)
    volume.rename(root / LEFTOVERS / volume.name)
    atomic.sync_directory(root / LEFTOVERS)
    return True
