"""Writes a tree that arrives as records."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import AbstractContextManager, closing, suppress
from typing import Any, NamedTuple

from edgek.storage.files.lookup import located
from edgek.storage.files.owners import UNMAPPED_ID, Owner
from edgek.storage.files.records import TYPES, Record, Records
from edgek.storage.trees import limit
from edgek.storage.trees.by_descriptor import joined, opened, status_of
from edgek.storage.trees.errors import Refused, naming
from edgek.util.open_directories import Directories


class _Begun(NamedTuple):
    """A directory whose contents are arriving."""

    record: Record
    path: str
    inner: str  # its path from the tree's top
    new_mode: int | None  # that it gets at its end, if it is new


class Receiver:
    """Writes a tree. Each file appears complete or not at all, and no link is followed.

    A file that is replaced keeps its owner and mode. In a volume, a new one gets `owner` or else
    the owner of its directory. Elsewhere it belongs to the caller, and `umask` applies. Root makes
    `nobody` the owner of links there, so that no later command trusts them as root's.
    """

    def __init__(
        self, records: Records, *, in_volume: bool, owner: Owner | None = None, umask: int = 0
    ) -> None:
        self._records = records
        self._in_volume = in_volume
        self._owner = owner
        self._umask = umask
        self._top = -1  # the descriptor of the tree's top directory
        self._begun = list[_Begun]()
        self._directories = Directories(-1)

    def receive(self, directory: int, name: str, path: str, source_name: str) -> None:
        """Write the next tree to `name`, as cp does: if that is a directory ("."), the tree goes
        into it as `source_name`, or is merged into it if `source_name` is empty."""
        first = self._records.receive()
        if first["op"] == "skipped":
            return
        if name == "." and source_name:
            name = _checked(source_name)
            path = joined(path, source_name)
        elif first["op"] != "directory" and path.endswith("/"):
            raise Refused(f"{path}: no such directory")
        self._begun.clear()
        with closing(Directories(directory)) as self._directories:
            self._write(first, directory, name, path)
            if self._begun:
                with opened(".", os.O_PATH, self._directories.innermost) as self._top:
                    self._receive_contents()
        self._sync(directory, path)

    def _receive_contents(self) -> None:
        """Write the records that follow, until the top directory has ended."""
        while self._begun:
            record = self._records.receive()
            if record["op"] == "end":
                self._end_directory()
            elif record["op"] != "skipped":
                name = _checked(record["name"])
                parent = self._begun[-1]
                limit.check(joined(parent.inner, name))
                self._write(record, self._directories.innermost, name, joined(parent.path, name))

    def _write(self, record: Record, directory: int, name: str, path: str) -> None:
        """Write the record's file or link as `name`, or begin its directory there."""
        with naming(path):
            old = status_of(directory, name)
            kind = TYPES[stat.S_IFMT(old.st_mode)] if old else record["op"]
            if kind != record["op"] and not {kind, record["op"]} <= {"file", "link", "hardlink"}:
                raise Refused(f"{path} is a {kind}, and a {record['op']} cannot replace it")
            owner, mode = self._attributes(record, os.fstat(directory), old)
            if record["op"] == "directory":
                self._begin_directory(record, directory, name, path, None if old else owner, mode)
                return
            temporary = f".edgek-{os.urandom(8).hex()}"
            try:
                if record["op"] == "link":
                    os.symlink(record["target"], temporary, dir_fd=directory)
                    if not self._in_volume and os.geteuid() == 0:
                        owner = (UNMAPPED_ID, UNMAPPED_ID)  # See `procedures/hosts/local_files.py`.
                    self._chown(temporary, owner, dir_fd=directory, follow_symlinks=False)
                elif record["op"] == "hardlink":
                    self._hard_link(record["target"], directory, temporary)
                else:
                    self._file(record, directory, temporary, path, owner, mode, replaces=bool(old))
                os.rename(temporary, name, src_dir_fd=directory, dst_dir_fd=directory)
            finally:  # A rename also keeps the old name if both are links to one file.
                with suppress(OSError):
                    os.unlink(temporary, dir_fd=directory)

    def _hard_link(self, target: str, directory: int, name: str) -> None:
        """Create a hard link to an earlier file of the tree."""
        with self._written(target) as (parent, first):
            os.link(first, name, src_dir_fd=parent, dst_dir_fd=directory, follow_symlinks=False)

    def _written(self, target: str) -> AbstractContextManager[tuple[int, str]]:
        """Locate an earlier file by its path in the tree."""
        return located(f"/proc/self/fd/{self._top}", target, follow=False)

    def _begin_directory(
        self, record: Record, parent: int, name: str, path: str, new_owner: Owner | None, mode: int
    ) -> None:
        """Enter a directory. With `new_owner`, create it first."""
        if new_owner:
            os.mkdir(name, 0o700, dir_fd=parent)
        fd = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
        self._directories.push(fd)
        inner = joined(self._begun[-1].inner, record["name"]) if self._begun else ""
        self._begun.append(_Begun(record, path, inner, mode if new_owner else None))
        if new_owner:
            self._chown(fd, new_owner)
            _chmod(fd, mode | 0o700)

    def _end_directory(self) -> None:
        """Leave the innermost directory, and complete it if it is new."""
        record, path, _, new_mode = self._begun.pop()
        with naming(path):
            fd = self._directories.pop()
            try:
                if new_mode is not None:
                    self._complete(record, fd, path, new_mode)
                if self._in_volume:
                    os.fsync(fd)
            finally:
                os.close(fd)

    def _complete(self, record: Record, fd: int, path: str, mode: int) -> None:
        """Give a new file or directory, which has its contents and its owner, its mode and time."""
        _chmod(fd, mode)
        os.utime(fd, ns=(record["mtime"], record["mtime"]))

    def _file(
        self,
        record: Record,
        directory: int,
        name: str,
        path: str,
        owner: Owner,
        mode: int,
        *,
        replaces: bool,
    ) -> None:
        """Receive a file's data, and write it as `name` with its owner, mode and time.

        Where the file system allows, the file has no name until it is complete, so that even a
        killed process leaves nothing behind.
        """
        try:
            fd = os.open(".", os.O_TMPFILE | os.O_WRONLY, 0o600, dir_fd=directory)
            unnamed = True
        except OSError as error:
            if error.errno != errno.EOPNOTSUPP:
                raise
            flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
            fd = os.open(name, flags, 0o600, dir_fd=directory)
            unnamed = False
        with open(fd, "wb") as file:
            for data in self._records.receive_data():
                if record.get("sparse") and data == bytes(len(data)):
                    file.seek(len(data), os.SEEK_CUR)
                else:
                    file.write(data)
            if record.get("sparse"):
                file.truncate()  # It may end in a hole.
            file.flush()
            self._chown(fd, owner)
            self._complete(record, fd, path, mode)
            if self._in_volume or replaces:
                os.fsync(fd)
            if unnamed:
                os.link(f"/proc/self/fd/{fd}", name, dst_dir_fd=directory, follow_symlinks=True)

    def _attributes(
        self, record: Record, parent: os.stat_result, old: os.stat_result | None
    ) -> tuple[Owner, int]:
        """Return the owner and the mode that a received file is to get."""
        mode = record["mode"] & 0o777 & ~self._umask
        owner = (parent.st_uid, parent.st_gid) if self._in_volume else (-1, -1)
        if old is not None and stat.S_ISREG(old.st_mode):
            owner = (old.st_uid, old.st_gid)
            mode = old.st_mode & 0o777
        elif self._in_volume and self._owner is None:
            # In a fresh volume, or one with an fsGroup, pods have access without being the owner.
            if parent.st_mode & stat.S_IWGRP:
                mode |= mode >> 3 & 0o070
            if parent.st_mode & stat.S_IWOTH and parent.st_uid in (0, UNMAPPED_ID):
                mode |= mode >> 6
        if record["op"] == "directory":
            mode |= parent.st_mode & stat.S_ISGID
        if self._owner is not None:
            uid, gid = self._owner
            if gid == -1:
                _, gid = owner
            owner = (uid, gid)
        return owner, mode

    def _chown(self, file: int | str, owner: Owner, **options: Any) -> None:
        """Change a file's owner.

        Only an owner that the user asked for is required. NFS and FAT may refuse any other.
        """
        try:
            os.chown(file, *owner, **options)
        except OSError as error:
            if self._owner is not None or error.errno not in (errno.EPERM, errno.EINVAL):
                raise

    def _sync(self, directory: int, path: str) -> None:
        """Sync a directory to the disk, if it is in a volume."""
        if self._in_volume:
            with naming(path), opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
                os.fsync(fd)


def _chmod(fd: int, mode: int) -> None:
    """Change a file's mode, where the file system allows that."""
    with suppress(PermissionError):  # FAT has no modes.
        os.chmod(fd, mode)


def _checked(name: str) -> str:
    """Return `name`. Raises Refused unless it is a single, valid file name."""
    if name in ("", ".", "..") or "/" in name or "\0" in name:
        raise Refused(f"{name!r} is not a valid file name")
    return name
