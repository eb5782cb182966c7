"""Finds the files that a process could change without giving them a new ctime.

A store through a shared mapping sets the ctime only if its page was clean. A write call sets it at
the start, and a direct write may reach the disk long after its call has returned.

Sources: proc_pid_smaps(5), proc_pid_fdinfo(5), sync_file_range(2), and `do_mmap` in Linux.
"""

from __future__ import annotations

import ctypes
import os
import re
import stat
import time
from contextlib import suppress
from pathlib import Path

from edgek.host.mounts import table
from edgek.util import mountinfo

IDLE_NS = 60 * 10**9
# These set the ctime at each first store to a clean page, which tmpfs and ZFS do not promise.
_EXACT = ("btrfs", "ext4", "f2fs", "xfs")
_SHARED_MAPPING = re.compile(rb"^\S+ ...s \S+ \S+ (\d+) .*?^VmFlags:(.*?)$", re.M | re.S)
_WRITE_AND_WAIT = 7  # all flags of sync_file_range


def has_exact_ctimes(path: bytes) -> bool:
    """Return whether the path's file system is known to set the ctime as described above."""
    real = Path(os.fsdecode(os.path.realpath(path)))
    return table.Table(mountinfo.entries()).holding(real).type in _EXACT


class Writers:
    """What the visible processes have open or mapped when this is made.

    Devices are ignored, because /proc and stat(2) disagree about them on btrfs."""

    def __init__(self) -> None:
        self._idle_before_ns = time.time_ns() - IDLE_NS
        self._open = set[int]()  # for writing
        self._unnoticed = set[int]()  # mapped for writing, or open for direct writes
        self._mappers = dict[int, set[str]]()  # the processes with a shared mapping for reading
        self._only_read = dict[str, set[int]]()  # by process
        self._is_exact = dict[int, bool]()  # by device
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with suppress(OSError):
                self._add_mappings(pid)
                for fd in os.listdir(f"/proc/{pid}/fd"):
                    with suppress(OSError):
                        self._add_descriptor(pid, fd)
        self.inodes = {*self._open, *self._unnoticed, *self._mappers}

    def may_change_unnoticed(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether a file could change from now on, and keep its ctime."""
        inode = status.st_ino
        if inode in self._unnoticed:
            return True
        try:
            if not all(inode in self._only_read_by(pid) for pid in self._mappers.get(inode, ())):
                return True
            return inode in self._open and not self._is_idle(path, status)
        except OSError:
            return True

    def _add_mappings(self, pid: str) -> None:
        with open(f"/proc/{pid}/maps", "rb") as file:
            for row in (line.split(None, 5) for line in file):
                if row[1].endswith(b"s") and b"w" in row[1]:
                    self._unnoticed.add(int(row[4]))
                elif row[1].endswith(b"s"):
                    self._mappers.setdefault(int(row[4]), set()).add(pid)

    def _add_descriptor(self, pid: str, fd: str) -> None:
        """Note a file that is open for writing. Its inode is taken from fdinfo (Linux 5.14) if
        possible, because stat(2) would wait for a file server that is down."""
        link = f"/proc/{pid}/fd/{fd}"  # That of a socket or a pipe is no path.
        if os.readlink(link)[0] == "/" and os.lstat(link).st_mode & stat.S_IWUSR:
            with open(f"/proc/{pid}/fdinfo/{fd}", "rb") as file:
                fields = dict(line.partition(b":")[::2] for line in file)
            inode = int(fields.get(b"ino") or os.stat(link).st_ino)
            (self._unnoticed if int(fields[b"flags"], 8) & os.O_DIRECT else self._open).add(inode)

    def _only_read_by(self, pid: str) -> set[int]:
        """Return the inodes of a process's shared mappings that mprotect(2) cannot make writable.
        Only smaps tells that, and it is too slow to read for every process."""
        if pid not in self._only_read:
            found = _SHARED_MAPPING.findall(Path(f"/proc/{pid}/smaps").read_bytes())
            writable = {int(inode) for inode, flags in found if b" mw" in flags}
            self._only_read[pid] = {int(inode) for inode, _ in found} - writable
        return self._only_read[pid]

    def _is_idle(self, path: bytes, status: os.stat_result) -> bool:
        """Return whether an open file has long been unchanged, and its next change will show."""
        if status.st_ctime_ns > self._idle_before_ns or not stat.S_ISREG(status.st_mode):
            return False
        if status.st_dev not in self._is_exact:
            self._is_exact[status.st_dev] = has_exact_ctimes(path)
        if not self._is_exact[status.st_dev]:
            return False
        with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb", 0) as file:
            # This waits for a write call that is still running. On XFS, each read does.
            if status.st_size:
                os.lseek(file.fileno(), 0, os.SEEK_HOLE)
            # A process that cannot be seen may have a mapping, so no page may stay dirty.
            whole = ctypes.c_int64(0)
            failed = ctypes.CDLL(None).sync_file_range(file.fileno(), whole, whole, _WRITE_AND_WAIT)
            now = os.fstat(file.fileno())
        return not failed and (now.st_ino, now.st_ctime_ns) == (status.st_ino, status.st_ctime_ns)
