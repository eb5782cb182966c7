"""The worker's job that finds the files which a program has open for writing.

The worker cannot see other users' processes, but the kernel refuses a read lease on such a file.
"""

from __future__ import annotations

import fcntl
import os
import signal
import stat
from collections.abc import Sequence
from contextlib import ExitStack

from edgek.storage.trees.by_path import with_short_paths
from edgek.storage.worker.folders.differences import Names, shortened
from edgek.storage.worker.folders.in_place import walk


@with_short_paths
def find(folder: str, parts: Sequence[str], spared: Sequence[str]) -> Names:
    """Return the files that `in_place.put` would replace while they are open for writing."""
    signal.signal(signal.SIGIO, signal.SIG_IGN)  # It is sent if a program opens a leased file.
    files = (name for name, status in walk(folder, parts, spared) if stat.S_ISREG(status.st_mode))
    return shortened([name for name in files if has_writer(f"{folder}/{name}")])


def has_writer(path: str) -> bool:
    """Return whether a file is open for writing, or False if the kernel does not tell."""
    with ExitStack() as stack:
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
            stack.callback(os.close, fd)
            stack.callback(os.seteuid, os.geteuid())
            os.seteuid(os.fstat(fd).st_uid)  # In a user namespace, only the owner gets a lease.
            fcntl.fcntl(fd, fcntl.F_SETLEASE, fcntl.F_RDLCK)
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False
