"""The program behind `edgek volume ls`, `cat`, `du`, `cp`, `rm` and `chown`.

The agent runs it as `python -I -S file_access.py JOB` in Podman's user and mount namespaces, so it
may use only the standard library. JOB is JSON and names the verb and the volume's directory. The
CLI sends its arguments on stdin and reads the answer from stdout. It also imports this module for
its own half of a copy.

A pod can change a volume at any moment. Every name is therefore opened relative to the descriptor
of its directory, and the kernel never follows a link. A file is opened for reading only after its
O_PATH descriptor has shown that it is a regular file.

Both streams consist of records: one line of JSON each, with the key "op". A tree is sent as

    tree = "link" | "hardlink" | "skipped" | "file" "data"* "end" | "directory" tree* "end"

and `size` raw bytes follow each "data" record. The answer ends with "done" or "error". Bytes of a
name that are not UTF-8 travel as surrogate escapes. The `target` of a "hardlink" is an earlier
file's path in the tree. A "file" that is `sparse` gets holes where its data is all zeros.
"""

from __future__ import annotations

import ctypes
import errno
import json
import os
import stat
import sys
from collections.abc import Callable, Container, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import PurePosixPath
from typing import IO, Any, NamedTuple

Record = dict[str, Any]
Owner = tuple[int, int]  # A uid and a gid. -1 leaves one unchanged.

CHUNK_BYTES = 256 << 10
RECORD_BYTES_MAX = 1 << 20
DEPTH_MAX = 200  # Each level of a copy takes descriptors and stack frames.
LINKS_MAX = 40  # As in the kernel.
UNMAPPED_ID = 65534  # How the kernel shows an id that the user namespace lacks.

# `chown` refuses everything in _SYSTEM_TREES, and _SYSTEM_DIRS themselves.
_SYSTEM_TREES = (
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/opt/edgek",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/usr",
    "/var/lib/edgek",
    "/var/log",
)
_SYSTEM_DIRS = ("/", "/home", "/media", "/mnt", "/opt", "/srv", "/tmp", "/var")
_PARENTS_OF_OTHERS = ("/home", "/var")  # It also refuses /home/pi and /var/lib.
_PROC_SUPER_MAGIC = 0x9FA0
_LIBC = ctypes.CDLL(None)
_TREES = ("file", "directory", "link", "hardlink")
_TYPES = {
    stat.S_IFREG: "file",
    stat.S_IFDIR: "directory",
    stat.S_IFLNK: "link",
    stat.S_IFIFO: "fifo",
    stat.S_IFSOCK: "socket",
    stat.S_IFCHR: "device",
    stat.S_IFBLK: "device",
}


class Refused(Exception):
    """The message is for the user."""


class Records:
    """Reads and writes records."""

    def __init__(self, source: IO[bytes], sink: IO[bytes]) -> None:
        self._source = source
        self._sink = sink
        self.on_data: Callable[[int], None] = lambda _size: None
        self.on_skipped: Callable[[Record], None] = lambda _record: None
        self.on_file: Callable[[Record], None] = lambda _record: None  # It may change the record.

    def announced(self, record: Record) -> Record:
        """Pass a record that is sent or received to the callbacks, and return it."""
        if record["op"] in _TREES:
            self.on_file(record)
        if record["op"] == "skipped":
            self.on_skipped(record)
        return record

    def send(self, op: str, **fields: Any) -> None:
        self._sink.write(json.dumps(self.announced({"op": op, **fields})).encode() + b"\n")

    def send_data(self, data: bytes) -> None:
        """Write a "data" record, followed by its bytes."""
        self.send("data", size=len(data))
        self._sink.write(data)
        self.on_data(len(data))

    def flush(self) -> None:
        self._sink.flush()

    def receive(self) -> Record:
        """Read the next record. Raises Refused for an "error" record, and if the stream ends."""
        line = self._source.readline(RECORD_BYTES_MAX)
        if not line.endswith(b"\n"):
            raise Refused("the transfer was interrupted")
        record: Record = json.loads(line)
        if record["op"] == "error":
            raise Refused(record["message"])
        return self.announced(record)

    def until(self, op: str) -> Iterator[Record]:
        """Yield the records before the next one of type `op`, which is consumed."""
        while True:
            record = self.receive()
            if record["op"] == op:
                return
            yield record

    def receive_data(self) -> Iterator[bytes]:
        """Yield the contents of the file whose record was just received."""
        for record in self.until("end"):
            data = self._source.read(min(record["size"], CHUNK_BYTES))
            if len(data) != record["size"]:
                raise Refused("the transfer was interrupted")
            self.on_data(len(data))
            yield data


# --- finding files ------------------------------------------------------------------------------


@contextmanager
def opened(name: str, flags: int, directory: int | None = None) -> Iterator[int]:
    """Yield a descriptor of the file `name` in `directory`, and close it afterwards."""
    fd = os.open(name, flags, dir_fd=directory)
    try:
        yield fd
    finally:
        os.close(fd)


@contextmanager
def located(
    root: str, path: str, *, follow: bool = True, is_container: bool = False
) -> Iterator[tuple[int, str]]:
    """Yield a directory's descriptor and a name in it for `path`, which is beneath `root`.

    The name is "." if the path is a directory, and it need not exist. With `follow`, links are
    followed while they stay beneath `root`. In a container, "/" and "/.." are `root`, and the path
    may not enter /proc. Elsewhere only relative links are followed. Raises Refused or OSError.
    """
    with ExitStack() as stack:
        parents = [stack.enter_context(opened(root, os.O_PATH | os.O_DIRECTORY))]
        parts = _parts(path)
        name = "."
        links = 0
        while parts:
            part = parts.pop(0)
            if part == "..":
                if len(parents) > 1:
                    parents.pop()
                elif not is_container:
                    raise Refused(f"{path} leads outside the volume")
                continue
            with _naming(path):
                if not parts and status_of(parents[-1], part) is None:
                    name = part
                    break
                fd = stack.enter_context(opened(part, os.O_PATH | os.O_NOFOLLOW, parents[-1]))
            if is_container and _is_proc(fd):
                raise Refused(f"{path} leads into /proc, which has no files to copy")
            mode = os.fstat(fd).st_mode
            if stat.S_ISDIR(mode):
                parents.append(fd)
            elif stat.S_ISLNK(mode):
                target = os.readlink("", dir_fd=fd)
                links = links + 1
                if not follow:
                    raise Refused(f"{path}: {part} is a symbolic link to {target}")
                if target.startswith("/") and is_container:
                    del parents[1:]
                elif target.startswith("/"):
                    raise Refused(f"{path} leads outside the volume: {part} is a link to {target}")
                if links > LINKS_MAX:
                    raise Refused(f"{path}: {os.strerror(errno.ELOOP)}")
                parts[:0] = _parts(target)
            elif parts:
                raise Refused(f"{path}: {part} is not a directory")
            else:
                name = part
        yield parents[-1], name


@contextmanager
def requested(job: Record, request: Record) -> Iterator[tuple[int, str]]:
    """Like `located`, for a request's path. If its `follow` is false, the last name stays as it is,
    also if it is a link or a directory."""
    path = request["path"]
    parent, name = os.path.split(path.rstrip("/"))
    follows = request.get("follow", True) or name in ("", ".", "..")
    is_container = job.get("isContainer", False)
    with located(job["root"], path if follows else parent, is_container=is_container) as place:
        directory, last = place
        if not follows and last != ".":
            code = errno.ENOTDIR if status_of(directory, last) else errno.ENOENT
            raise FileError(code, os.strerror(code), parent)
        yield directory, last if follows else name


def _is_proc(fd: int) -> bool:
    """Return whether a file is in a proc file system, whose contents depend on who reads them."""
    status = (ctypes.c_ulong * 32)()  # a struct statfs, which begins with the type
    return _LIBC.fstatfs(fd, status) == 0 and status[0] == _PROC_SUPER_MAGIC


class _Level(NamedTuple):
    """A directory that a walk is in."""

    name: str
    path: str
    file_stat: os.stat_result
    children: Iterator[str]


class _DirectoryStack:
    """The directories that a walk is in, outermost first, with their open descriptors."""

    def __init__(self, directory: int) -> None:
        self.levels: list[_Level] = []
        self._fds = [directory]  # The first descriptor is the caller's.

    @property
    def innermost_fd(self) -> int:
        return self._fds[-1]

    def is_other_file_system(self, file_stat: os.stat_result) -> bool:
        """Return whether a file is on another file system than the top of the walk."""
        return bool(self.levels) and file_stat.st_dev != self.levels[0].file_stat.st_dev

    def push(self, fd: int, name: str, path: str, file_stat: os.stat_result) -> None:
        """Enter a directory and list it. Below DEPTH_MAX levels, close its parent."""
        self.levels.append(_Level(name, path, file_stat, iter(_children(fd, path))))
        self._fds.append(os.dup(fd))
        if len(self.levels) > DEPTH_MAX + 1:
            os.close(self._fds.pop(-2))

    def _pop(self) -> None:
        """Leave the innermost directory, and open its parent again if `push` has closed it."""
        done = self.levels.pop()
        if len(self.levels) > DEPTH_MAX:
            parent = os.open("..", os.O_PATH, dir_fd=self.innermost_fd)
            self._fds.insert(-1, parent)
            if not os.path.samestat(os.fstat(parent), self.levels[-1].file_stat):
                raise Refused(f"{done.path} was moved meanwhile; try again")
        os.close(self._fds.pop())

    def advance(self, leave: Callable[[int, str, str, os.stat_result], None]) -> str:
        """Return the next name to visit, or "" at the end. Finished directories are left on the
        way, and passed to `leave`."""
        while self.levels:
            level = self.levels[-1]
            if name := next(level.children, ""):
                return name
            with _naming(level.path):
                self._pop()
                leave(self.innermost_fd, level.name, level.path, level.file_stat)
        return ""

    def path_of(self, name: str) -> str:
        """Return the path of a name in the innermost directory, shortened below DEPTH_MAX."""
        if len(self.levels) > DEPTH_MAX + 1:
            return _join(f"{self.levels[DEPTH_MAX].path}/...", name)
        return _join(self.levels[-1].path, name)

    def close(self) -> None:
        """Close the descriptors that the walk has opened."""
        for fd in self._fds[1:]:
            os.close(fd)


def walk(
    directory: int,
    name: str,
    path: str,
    leave: Callable[[int, str, str, os.stat_result], None] = lambda *_: None,
) -> Iterator[tuple[int, os.stat_result, str]]:
    """Yield an O_PATH descriptor, the status and the path of a file and of everything below it.
    Like `du -x`, it enters no other file system. `leave` gets each file's directory, name, path
    and status after the file's contents.

    Any depth works. Below DEPTH_MAX levels, paths are shortened, and only the innermost directory
    stays open.
    """
    with closing(_DirectoryStack(directory)) as directories:
        while True:
            parent = directories.innermost_fd
            with _naming(path), ExitStack() as stack:
                try:
                    fd = stack.enter_context(opened(name, os.O_PATH | os.O_NOFOLLOW, parent))
                except FileNotFoundError:  # Below the top, a pod has just removed it.
                    if not directories.levels:
                        raise
                else:
                    file_stat = os.fstat(fd)
                    is_directory = stat.S_ISDIR(file_stat.st_mode)
                    is_mount = is_directory and directories.is_other_file_system(file_stat)
                    if not is_mount:
                        yield fd, file_stat, path
                    if is_mount or not is_directory:
                        leave(parent, name, path, file_stat)
                    else:
                        directories.push(fd, name, path, file_stat)
            name = directories.advance(leave)
            if not name:
                return
            path = directories.path_of(name)


def size_of(directory: int, name: str, path: str) -> int:
    """Return the number of bytes that a copy would transfer."""
    return sum(s.st_size for _, s, _ in walk(directory, name, path) if stat.S_ISREG(s.st_mode))


def used_bytes(status: os.stat_result) -> int:
    """Return a file's size without its holes."""
    return min(status.st_size, status.st_blocks * 512)


def is_system(real_path: str) -> bool:
    """Return whether a path without links belongs to the operating system or to edgek."""
    path = PurePosixPath("/", *_parts(os.path.normpath(real_path)))
    within = any(path.is_relative_to(tree) for tree in _SYSTEM_TREES)
    return within or str(path) in _SYSTEM_DIRS or str(path.parent) in _PARENTS_OF_OTHERS


def _parts(path: str) -> list[str]:
    """Split a path into its names, leaving out "" and "."."""
    return [part for part in path.split("/") if part not in ("", ".")]


def _join(path: str, name: str) -> str:
    """Append a name to a path, without a leading "./"."""
    return name if path in ("", ".") else os.path.join(path, name)


def status_of(directory: int, name: str) -> os.stat_result | None:
    """Return a file's status without following a link, or None if it does not exist."""
    try:
        return os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None


def _children(directory: int, path: str, depth: int = 0) -> list[str]:
    """Return the sorted names in a directory. Raises Refused if it is nested too deep."""
    _check_depth(path, depth)
    with opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
        return sorted(os.listdir(fd))


def _check_depth(path: str, depth: int) -> None:
    """Raise Refused if directories are nested more than DEPTH_MAX deep."""
    if depth > DEPTH_MAX:
        raise Refused(f"{path}: directories are nested more than {DEPTH_MAX} deep")


class FileError(OSError):
    """An OSError whose `filename` is the path that the user knows."""


@contextmanager
def _naming(path: str) -> Iterator[None]:
    """Turn an OSError into a FileError that names `path`."""
    try:
        yield
    except FileError:
        raise
    except OSError as error:
        raise FileError(error.errno, error.strerror, path or ".") from None


# --- copying ------------------------------------------------------------------------------------


def send_tree(
    records: Records,
    directory: int,
    name: str,
    path: str,
    below: tuple[str, ...] = (),
    *,
    may_skip: bool = False,
    linked: dict[tuple[int, int], str] | None = None,
    left_out: Container[str] = (),
    describe: Callable[[int, int], Record] = lambda _fd, _mode: {},
) -> None:
    """Send a file, a link or a directory with its contents. Other files are reported as skipped,
    but at the top they are refused unless `may_skip`. `below` has the names from the top on.

    With `linked`, which collects the first path of each inode, hard links and the setuid, setgid
    and sticky bits are sent too, as in a tar archive. `describe` adds to a file's record."""
    with _naming(path), ExitStack() as stack:
        try:
            fd = stack.enter_context(opened(name, os.O_PATH | os.O_NOFOLLOW, directory))
        except FileNotFoundError:
            if not below:
                raise
            records.send("skipped", path=path, reason="it was removed during the copy")
            return
        file_stat = os.fstat(fd)
        kind = _TYPES[stat.S_IFMT(file_stat.st_mode)]
        if _is_proc(fd):
            kind = "part of /proc"
        mode = file_stat.st_mode & (0o777 if linked is None else 0o7777)
        about = {"name": name, "mode": mode, "mtime": file_stat.st_mtime_ns}
        about |= {"uid": file_stat.st_uid, "gid": file_stat.st_gid}
        about |= describe(fd, mode) if kind in ("file", "directory") else {}
        inode = (file_stat.st_dev, file_stat.st_ino)
        if kind == "file" and linked is not None and file_stat.st_nlink > 1:
            if inode in linked:
                records.send("hardlink", target=linked[inode], **about)
                return
            linked[inode] = "/".join(below)
        if kind == "link":
            records.send(kind, target=os.readlink("", dir_fd=fd), path=path, **about)
        elif kind == "directory":
            records.send(kind, **about)
            send = partial(send_tree, linked=linked, left_out=left_out, describe=describe)
            for child in _children(fd, path, len(below)):
                names = (*below, child)
                if "/".join(names) not in left_out:
                    send(records, fd, child, _join(path, child), names)
            records.send("end")
        elif kind == "file":
            file = stack.enter_context(opened(f"/proc/self/fd/{fd}", os.O_RDONLY | os.O_NONBLOCK))
            holes = {"sparse": True} if used_bytes(file_stat) < file_stat.st_size else {}
            records.send(kind, size=file_stat.st_size, **holes, **about)
            left = file_stat.st_size  # A file that keeps growing must not make the copy endless.
            while data := os.read(file, min(left, CHUNK_BYTES)):
                records.send_data(data)
                left -= len(data)
            records.send("end")
        elif below or may_skip:
            records.send("skipped", path=path, reason=f"it is a {kind}")
        else:
            raise Refused(f"{path} is a {kind}, not a file or a directory")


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

    def receive(self, directory: int, name: str, path: str, source_name: str) -> None:
        """Write the next tree to `name`, as cp does: if that is a directory ("."), the tree goes
        into it as `source_name`, or is merged into it if `source_name` is empty."""
        first = self._records.receive()
        if first["op"] == "skipped":
            return
        if name == "." and source_name:
            name = _checked(source_name)
            path = _join(path, source_name)
        elif first["op"] != "directory" and path.endswith("/"):
            raise Refused(f"{path}: no such directory")
        self._tree(first, directory, name, path, 0)
        self._sync(directory, path)

    def _tree(self, record: Record, directory: int, name: str, path: str, depth: int) -> None:
        """Receive the file, link or directory that `record` begins, and write it as `name`."""
        _check_depth(path, depth)
        with _naming(path):
            old = status_of(directory, name)
            kind = _TYPES[stat.S_IFMT(old.st_mode)] if old else record["op"]
            if kind != record["op"] and not {kind, record["op"]} <= {"file", "link", "hardlink"}:
                raise Refused(f"{path} is a {kind}, and a {record['op']} cannot replace it")
            owner, mode = self._attributes(record, os.fstat(directory), old)
            if record["op"] == "directory":
                self._directory(record, directory, name, path, depth, None if old else owner, mode)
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
                    self._file(record, directory, temporary, owner, mode, replaces=old is not None)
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

    def _directory(
        self,
        record: Record,
        parent: int,
        name: str,
        path: str,
        depth: int,
        new_owner: Owner | None,
        mode: int,
    ) -> None:
        """Receive a directory's contents. With `new_owner`, create the directory first."""
        if new_owner:
            os.mkdir(name, 0o700, dir_fd=parent)
        with opened(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, parent) as fd:
            if not depth:
                self._top = fd
            if new_owner:
                self._chown(fd, new_owner)
                _chmod(fd, mode | 0o700)
            for child in self._records.until("end"):
                if child["op"] != "skipped":
                    part = _checked(child["name"])
                    self._tree(child, fd, part, _join(path, part), depth + 1)
            if new_owner:
                _chmod(fd, mode)
                os.utime(fd, ns=(record["mtime"], record["mtime"]))
            self._sync(fd, path)

    def _file(
        self, record: Record, directory: int, name: str, owner: Owner, mode: int, *, replaces: bool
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
            _chmod(fd, mode)
            os.utime(fd, ns=(record["mtime"], record["mtime"]))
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
            with _naming(path), opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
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


# --- removing -----------------------------------------------------------------------------------


def remove_tree(directory: int, name: str, path: str) -> None:
    """Remove a file, a link or a directory with its contents. It enters no other file system."""
    device = os.fstat(directory).st_dev

    def check(place: str, file_stat: os.stat_result) -> None:
        """Raise Refused for a directory on another file system."""
        if stat.S_ISDIR(file_stat.st_mode) and file_stat.st_dev != device:
            raise Refused(f"{place} is another file system, so it is not removed")

    def remove(parent: int, child: str, place: str, file_stat: os.stat_result) -> None:
        check(place, file_stat)
        with suppress(FileNotFoundError):  # A pod has just removed it.
            if stat.S_ISDIR(file_stat.st_mode):
                os.rmdir(child, dir_fd=parent)
            else:
                os.unlink(child, dir_fd=parent)

    for _, file_stat, place in walk(directory, name, path, remove):
        check(place, file_stat)


# --- changing owners ----------------------------------------------------------------------------


def chown_tree(directory: int, name: str, path: str, owner: Owner) -> int:
    """Change the owner of a tree, except for its devices. Return the number of files."""
    count = 0
    for fd, file_stat, place in walk(directory, name, path):
        if _TYPES[stat.S_IFMT(file_stat.st_mode)] != "device":
            with _naming(place):
                os.chown(f"/proc/self/fd/{fd}", *owner)  # For a link, this changes the link itself.
            count += 1
    return count


@contextmanager
def located_on_host(path: str) -> Iterator[tuple[int, str]]:
    """Like `located`, for an absolute path that is not a system directory and has no links."""
    if not path.startswith("/") or ".." in _parts(path):
        raise Refused(f"{path} is not an absolute path without '..'")
    if is_system(path):
        raise Refused(f"{path} belongs to the system, so its owner is not changed")
    with located("/", path, follow=False) as place:
        yield place


def _check_changeable(directory: int, name: str, path: str) -> None:
    """Raises FileError if a file belongs to an id of the host that containers do not have."""
    for fd, file_stat, place in walk(directory, name, path):
        if UNMAPPED_ID in (file_stat.st_uid, file_stat.st_gid):  # A container may have that id too.
            with _naming(place):
                os.chown(f"/proc/self/fd/{fd}", file_stat.st_uid, file_stat.st_gid)


def host_ids(owner: Owner) -> list[int]:
    """Return the host's ids for a container's. Raises Refused if one has none."""
    ids = []
    for id, kind in zip(owner, ("uid", "gid"), strict=True):
        with open(f"/proc/self/{kind}_map", encoding="ascii") as file:
            ranges = [tuple(map(int, line.split())) for line in file]
        mapped = [host + id - first for first, host, n in ranges if first <= id < first + n]
        if id != -1 and not mapped:
            highest = max(first + n - 1 for first, _, n in ranges)
            raise Refused(f"{kind} {id} is too high: containers on this node have 0 to {highest}")
        ids.append(mapped[0] if mapped else -1)
    return ids


# --- the verbs ----------------------------------------------------------------------------------


def _ls(records: Records, job: Record, request: Record) -> None:
    """Send an entry for each file of the requested directory, or for the requested file."""
    path = request["path"]
    with requested(job, request) as (directory, name), _naming(path):
        for child in _children(directory, path) if name == "." else [name]:
            try:
                file_stat = os.stat(child, dir_fd=directory, follow_symlinks=False)
                is_link = stat.S_ISLNK(file_stat.st_mode)
                link = {"target": os.readlink(child, dir_fd=directory)} if is_link else {}
            except FileNotFoundError:
                if name == ".":
                    continue
                raise
            records.send(
                "entry",
                name=child,
                type=_TYPES[stat.S_IFMT(file_stat.st_mode)],
                mode=stat.filemode(file_stat.st_mode),
                uid=file_stat.st_uid,
                gid=file_stat.st_gid,
                sizeBytes=file_stat.st_size,
                modified=int(file_stat.st_mtime),
                **link,
            )


def _du(records: Records, job: Record, request: Record) -> None:
    """Send the disk usage of each child of the path, and then of the path itself."""
    path = request["path"].strip("/") or "."
    linked: set[int] = set()
    children: list[Record] = []
    total = {"path": path, "usedBytes": 0, "files": 0}
    with requested(job, request) as (directory, name):
        for _, file_stat, place in walk(directory, name, path):
            if place != path and os.path.dirname(place) == _join(path, "").rstrip("/"):
                children.append({"path": place, "usedBytes": 0, "files": 0})
            is_file = not stat.S_ISDIR(file_stat.st_mode)
            for entry in (total, *children[-1:]):
                if file_stat.st_ino not in linked:
                    entry["usedBytes"] += file_stat.st_blocks * 512
                if is_file:
                    entry["files"] += 1
            if is_file and file_stat.st_nlink > 1:
                linked.add(file_stat.st_ino)
    for entry in (*children, total):
        records.send("entry", **entry)


def _download(records: Records, job: Record, request: Record) -> None:
    """Send the requested tree to the client, after its total size if that is asked for."""
    path = request["path"]
    with requested(job, request) as (directory, name):
        if request.get("measure"):
            records.send("total", size=size_of(directory, name, path))
        send_tree(records, directory, name, path, may_skip=request.get("maySkip", False))


def _upload(records: Records, job: Record, request: Record) -> None:
    """Receive a tree from the client, and write it at the requested path."""
    path = request["path"]
    owner = request.get("owner")
    if owner:
        host_ids(owner)
    with located(job["root"], path) as (directory, name):
        receiver = Receiver(records, in_volume=True, owner=owner)
        receiver.receive(directory, name, path, request["name"])


def _rm(records: Records, job: Record, request: Record) -> None:
    """Remove the requested file or directory.

    It needs no free space. Like rm, it removes a link itself and refuses "." and "..".
    """
    path = request["path"]
    parent, _, name = path.rstrip("/").rpartition("/")
    if not _parts(path):
        raise Refused("the top directory of a volume is never removed; name what is in it")
    if name in (".", ".."):
        raise Refused(f"{path} ends in {name!r}; name the directory itself")
    with located(job["root"], parent) as (directory, last), _naming(path):
        if last != ".":
            raise Refused(f"{path}: no such directory as {parent}")
        is_directory = stat.S_ISDIR(os.lstat(name, dir_fd=directory).st_mode)
        if is_directory and not request.get("recursive"):
            raise Refused(f"{path} is a directory; pass -r to remove it with its contents")
        if path.endswith("/") and not is_directory:
            raise Refused(f"{path}: {name} is not a directory")
        remove_tree(directory, name, path)
        with opened(".", os.O_RDONLY | os.O_DIRECTORY, directory) as fd:
            os.fsync(fd)


def _chown(records: Records, job: Record, request: Record) -> None:
    """Change the owner of the requested tree in a volume or a hostPath.

    If the host's root is needed, say what it must do. Nothing is changed in that case.
    """
    path = request["path"]
    owner = request["owner"]
    host_owner = host_ids(owner)
    if job.get("provisioned"):
        with located(job["root"], path, follow=False) as (directory, name):
            records.send("changed", files=chown_tree(directory, name, path, owner))
        return
    if "root" in job:
        path = os.path.join(job["root"], *_parts(path))
    else:
        roots = [root for given in job["hostPaths"] for root in (given, os.path.realpath(given))]
        if not any(PurePosixPath(path).is_relative_to(root) for root in roots):
            known = ", ".join(job["hostPaths"]) or "none"
            raise Refused(f"{path} is not in a hostPath of this pod, which has {known}")
    try:
        with located_on_host(path) as (directory, name):
            _check_changeable(directory, name, path)
            records.send("changed", files=chown_tree(directory, name, path, owner))
    except FileError as error:
        if error.errno not in (errno.EPERM, errno.EACCES):
            raise
        records.send(
            "needsRoot",
            path=path,
            file=error.filename,
            owner=host_owner,
            node=job["node"],
            local=job["local"],
        )


VERBS = {"ls": _ls, "du": _du, "download": _download, "upload": _upload, "rm": _rm, "chown": _chown}


def main(verbs: Mapping[str, Callable[[Records, Record, Record], None]] = VERBS) -> None:
    """Carry out the job's verb, and end the answer with "done" or "error"."""
    job = json.loads(sys.argv[1])
    records = Records(sys.stdin.buffer, sys.stdout.buffer)
    try:
        with _naming(job.get("root", "")):
            verbs[job["verb"]](records, job, records.receive())
        records.send("done")
    except Refused as refused:
        records.send("error", message=str(refused))
    except OSError as error:
        records.send("error", message=f"{error.filename}: {error.strerror}")
    records.flush()
    # Ending now would reset the connection of a client that still sends, and lose the message.
    while sys.stdin.buffer.read(CHUNK_BYTES):
        pass


if __name__ == "__main__":
    main()
