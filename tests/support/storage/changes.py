"""Reports each change below some folders of a file system at once, so that a test can cut there.

It uses fanotify(7) and needs root. It sees all processes, whatever mounts they write through.
"""

from __future__ import annotations

import ctypes
import os
import select
import struct
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

_LIBC = ctypes.CDLL(None, use_errno=True)
_CLOEXEC_UNLIMITED_QUEUE_REPORT_DFID_NAME = 0x1 | 0x10 | 0xC00
_MARK_ADD_FILESYSTEM = 0x1 | 0x100
_ONDIR = 0x40000000
_AT_FDCWD = -100
_VERBS = {0x100: "create", 0x8: "write", 0x80: "rename to", 0x200: "remove"}
_EVENT = struct.Struct("=I4xQ8x")  # its length and its mask
_HANDLE_AT = _EVENT.size + 12  # After the record's header and the file system's id.


class Changes:
    """The changes below `folders`, which are relative to the mount point `top`."""

    def __init__(self, group: int, mount: int, top: Path, folders: Sequence[str]) -> None:
        self._group = group
        self._mount = mount
        self._top = top
        self._folders = folders

    def wait(self, timeout_s: float) -> bool:
        """Return whether anything on the file system has changed, or does so in that time."""
        return bool(select.select([self._group], [], [], timeout_s)[0])

    def read(self) -> Iterator[str]:
        """Describe each change since the last call."""
        events = os.read(self._group, 1 << 16)
        while events:
            length, mask = _EVENT.unpack_from(events)
            path = self._path(events[_HANDLE_AT:length])
            events = events[length:]
            if path and any(path.is_relative_to(self._top / part) for part in self._folders):
                verbs = (verb for bit, verb in _VERBS.items() if mask & bit)
                yield from (f"{verb} {path.relative_to(self._top)}" for verb in verbs)

    def _path(self, record: bytes) -> Path | None:
        """Return the path for a directory's handle and a name, or None if the directory is gone."""
        end = 8 + struct.unpack_from("=I", record)[0]
        directory = _LIBC.open_by_handle_at(self._mount, record[:end], os.O_PATH)
        if directory < 0:
            return None
        try:
            name = os.fsdecode(record[end:].partition(b"\0")[0])
            return Path(f"/proc/self/fd/{directory}").readlink() / name
        finally:
            os.close(directory)


@contextmanager
def watching(top: Path, folders: Sequence[str]) -> Iterator[Changes]:
    with ExitStack() as stack:
        group = _checked(_LIBC.fanotify_init(_CLOEXEC_UNLIMITED_QUEUE_REPORT_DFID_NAME, 0))
        stack.callback(os.close, group)
        mount = os.open(top, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, mount)
        mask = ctypes.c_uint64(sum(_VERBS) | _ONDIR)
        _checked(_LIBC.fanotify_mark(group, _MARK_ADD_FILESYSTEM, mask, _AT_FDCWD, bytes(top)))
        yield Changes(group, mount, top, folders)


def _checked(result: int) -> int:
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
