"""Hides the copies that edgek keeps at the top of a folder, as a pod's mounts do.

They may be those of other projects, so no command on a volume's files may read or change them.
"""

from __future__ import annotations

import ctypes
import os
from collections.abc import Iterable

from edgek.storage.trees.errors import Refused
from edgek.storage.trees.reserved import SNAPSHOTS

_MS_RDONLY, _MS_REC, _MS_SLAVE = 0x1, 0x4000, 0x80000  # See mount(2).


def hide_copies(tops: Iterable[str]) -> None:
    """Cover that directory with an empty, read-only one, for this process alone. Raises Refused."""
    paths = (os.path.join(top, SNAPSHOTS) for top in tops)
    hidden = [path for path in paths if os.path.isdir(path) and not os.path.islink(path)]
    if not hidden:
        return
    os.unshare(os.CLONE_NEWNS)
    _mount("/", _MS_REC | _MS_SLAVE)
    for path in hidden:
        _mount(path, _MS_RDONLY)


def _mount(path: str, flags: int) -> None:
    """Mount a tmpfs, or with a flag of propagation change only that."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"tmpfs", os.fsencode(path), b"tmpfs", ctypes.c_ulong(flags), b"mode=755"):
        raise Refused(f"cannot hide {SNAPSHOTS}: {os.strerror(ctypes.get_errno())}")
