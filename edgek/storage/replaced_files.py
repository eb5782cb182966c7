"""Keeps what `restore --file` replaces: in the volume while it works, and then in the trash.

Only a hard link or a rename keeps a file without a gap while pods run, and those work only within
the volume. So the files are first gathered at its top, in a folder that only root can open. That
becomes an entry of the trash afterwards, where no service can serve it. The entry has no record, so
it is no copy of any claim, and never expires.

A folder leaves the volume only once its entry is whole and synced. One that a failure or a crash
has left is moved by the next restore.
"""

from __future__ import annotations

import errno
import fcntl
import os
import stat
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import PurePosixPath

from edgek.storage import attributed_files
from edgek.storage.files.records import Records
from edgek.storage.files.sending import send_tree, used_bytes
from edgek.storage.layout import on_disk
from edgek.storage.trees.by_descriptor import children, opened, remove_tree, walk
from edgek.storage.trees.errors import Refused
from edgek.util.open_directories import Directories

PREFIX = ".edgek-replaced-"
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Replaced:
    """The files that one restore replaces in the volume at `root`."""

    def __init__(self, root: str) -> None:
        self._root = root
        self.name = PREFIX + _unique_time()
        self._lock: int | None = None  # on the folder, so that no other restore moves it

    @contextmanager
    def place_for(self, path: str) -> Iterator[tuple[int, str]]:
        """Yield the directory and the name under which a path of the volume is kept, and sync that
        directory afterwards."""
        *parents, last = PurePosixPath(self.name, path).parts
        with opened(self._root, os.O_DIRECTORY) as top, closing(Directories(top)) as folders:
            for part in parents:
                with suppress(FileExistsError):
                    os.mkdir(part, 0o700, dir_fd=folders.innermost)
                    os.fsync(folders.innermost)
                folders.push(os.open(part, _DIRECTORY, dir_fd=folders.innermost))
                if self._lock is None:
                    self._lock = os.dup(folders.innermost)
                    _try_lock(self._lock)
            yield folders.innermost, last
            os.fsync(folders.innermost)

    def close(self) -> None:
        """Let the folder be moved."""
        if self._lock is not None:
            os.close(self._lock)
            self._lock = None

    def move_to_trash(self, directory: str, label: str, usable_bytes: int) -> dict[str, str]:
        """Move this folder, and those that earlier restores have left, into the trash of a class
        directory. Return the entry of each folder that has left the volume, by its name.

        The entries' names have the `label`. Copies to another disk may take `usable_bytes`."""
        self.close()
        entries = {}
        with opened(self._root, os.O_DIRECTORY) as top:
            earlier = (name for name in children(top) if name.startswith(PREFIX))
            for name in sorted(earlier, key=self.name.__ne__):
                entry = f"{on_disk.REPLACED}{label}-{_unique_time()}"
                with suppress(OSError, Refused), opened(name, _DIRECTORY, top) as folder:
                    if _try_lock(folder):
                        with opened(on_disk.make_trash(directory), os.O_DIRECTORY) as trash:
                            usable_bytes -= _move(top, name, trash, entry, usable_bytes)
                        entries[name] = entry
        return entries


def _unique_time() -> str:
    return f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-{os.urandom(2).hex()}"


def _try_lock(fd: int) -> bool:
    """Lock a folder. Return False if another process has the lock."""
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:  # NFS has no such locks on directories.
        return error.errno != errno.EWOULDBLOCK
    return True


def _move(top: int, name: str, trash: int, entry: str, usable_bytes: int) -> int:
    """Make a folder a new entry of the trash, and return the room that this took there."""
    size = 0
    # This fails if the name is taken. Only a folder can replace it, and no link in its place.
    os.mkdir(entry, 0o700, dir_fd=trash)
    try:
        try:
            os.rename(name, entry, src_dir_fd=top, dst_dir_fd=trash)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            every = (found.status for found in walk(top, name, name, opens_files=False))
            size = sum(used_bytes(status) for status in every if stat.S_ISREG(status.st_mode))
            if size > usable_bytes:
                raise Refused("the trash has no room") from None
            _copy(top, name, trash, entry)
    except OSError, Refused:
        remove_tree(trash, entry, entry)
        raise
    os.fsync(trash)
    with suppress(OSError, Refused):  # It was renamed, or else the next restore moves the rest.
        remove_tree(top, name, name)
    return size


def _copy(top: int, name: str, trash: int, entry: str) -> None:
    """Copy a folder into an empty entry, and sync it. Unlike cp, this follows no link that a
    container may put into the folder meanwhile."""
    reading, writing = os.pipe()

    def send() -> None:
        with open(writing, "wb") as sink:
            records = Records(sink, sink)
            send_tree(records, top, name, name, describe=attributed_files.describe)

    with ThreadPoolExecutor(1) as pool, open(reading, "rb") as source:
        sent = pool.submit(send)
        attributed_files.Exact(Records(source, source)).receive(trash, entry, entry, "")
        sent.result()
