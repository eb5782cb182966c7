"""The birth time of a file, which tells it from an earlier one that had the same inode number."""

from __future__ import annotations

import ctypes
import os
import struct

# See statx(2).
_AT_FDCWD, _AT_SYMLINK_NOFOLLOW, _STATX_BTIME = -100, 0x100, 0x800
_STATX = struct.Struct("=I76xqI164x")  # the mask, and the seconds and nanoseconds of the birth
_statx = getattr(ctypes.CDLL(None), "statx", None)


def birth_ns(path: str | bytes) -> int:
    """Return 0 if it is not known, as on a file system that keeps none. No link is followed."""
    found, name = ctypes.create_string_buffer(_STATX.size), os.fsencode(path)
    if not _statx or _statx(_AT_FDCWD, name, _AT_SYMLINK_NOFOLLOW, _STATX_BTIME, found) != 0:
        return 0
    mask, seconds, nanoseconds = _STATX.unpack(found.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME and seconds > 0 else 0
