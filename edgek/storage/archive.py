"""Packs a directory as a tar archive, and unpacks archives that cannot be trusted.

    archive pack DIRECTORY [OFFSET] > ARCHIVE
    archive unpack DIRECTORY [BYTES_MAX [UID GID]] < ARCHIVE
    archive resume DIRECTORY [BYTES_MAX [UID GID]] < ARCHIVE
    archive update DIRECTORY [BYTES_MAX [UID GID]] < ARCHIVE
    archive check < ARCHIVE

It runs as root in Podman's user namespace, so owners are those that containers see, and it may use
only the standard library. Nothing else may change the directory meanwhile. All verbs but `pack`
print the bytes of data. A failure prints a message on stderr and exits with 1, or with ENOSPC if
the disk is full.
"""

from __future__ import annotations

import bz2
import errno
import gzip
import io
import lzma
import os
import stat
import sys
import tarfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from decimal import Decimal
from pathlib import Path
from typing import IO, Any

from edgek.storage import refusals
from edgek.storage.trees import by_path, limit
from edgek.storage.trees.by_descriptor import remove_path, survey
from edgek.storage.trees.errors import Refused as Refused
from edgek.storage.trees.errors import naming, shortened

CHUNK_BYTES = 256 << 10
BLOCK = tarfile.BLOCKSIZE
XATTR = "SCHILY.xattr."  # the pax keyword of GNU tar and libarchive
UNCHANGED = "EDGEK.unchanged"  # the pax keyword of a file whose data an update leaves out
KEPT_XATTRS = ("user.", "system.posix_acl_", "security.capability")
_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
}
_DECOMPRESSORS: dict[bytes, Callable[[Any], Any]] = {
    b"\x1f\x8b\x08": gzip.open,
    b"\xfd7zXZ\0": lzma.open,
    **{b"BZh%d1AY&SY" % level: bz2.open for level in range(1, 10)},
}
_OTHER_FORMATS = {
    b"\x28\xb5\x2f\xfd": "the archive is compressed with zstd; pipe it through `zstd -dc`",
    b"PK\x03\x04": "this is a zip file; unzip it, and pack the files with tar",
}
_TRUNCATED = "the archive is truncated"

Extents = list[tuple[int, int]]  # the offset and length of each part of a file that is not a hole
Copied = dict[str, tuple[int, ...]]  # by name, the version of each file that a first copy has


# --- packing ------------------------------------------------------------------------------------


def pack(root: str, copied: Copied | None = None) -> Iterator[bytes]:
    """Yield a pax archive without sockets and devices. The same tree gives the same bytes.

    The character device 0:0 is kept: it is overlayfs's whiteout, the mark of a deleted file.
    With what `pack_live` has `copied`, the archive is for `update`, and lacks those files' data."""
    linked: dict[tuple[int, int], str] = {}
    for name, path, status in _walk(root, is_live=False):
        info = _describe(path, name, status)
        if not info.isdir() and status.st_nlink > 1:
            first = linked.setdefault((status.st_dev, status.st_ino), name)
            if first != name:
                info.type = tarfile.LNKTYPE
                info.linkname = first
        if info.isreg() and copied and copied.get(name) == _change_key(status):
            info.pax_headers = {**info.pax_headers, UNCHANGED: str(status.st_size)}
        elif info.isreg():
            yield from _pack_file(path, info, status.st_size)
            continue
        yield info.tobuf(tarfile.PAX_FORMAT, "utf-8")
    yield bytes(2 * BLOCK)


def pack_live(root: str, copied: Copied, settled_at: float) -> Iterator[bytes]:
    """Yield an archive of a tree that is in use, and add its files to `copied`.

    Files that have changed after `settled_at` are left out.
    Sync the file system first. Only then does each write to a mapped file change its time."""
    inodes = set()
    for name, path, status in _walk(root, is_live=True):
        is_settled = status.st_ctime < settled_at
        if not stat.S_ISREG(status.st_mode) or not is_settled or status.st_ino in inodes:
            continue
        with suppress(FileNotFoundError, NotADirectoryError), ExitStack() as stack:
            fd = os.open(path, os.O_PATH)
            stack.callback(os.close, fd)
            # Its writer may have put a link to another file in its place since.
            if _change_key(os.fstat(fd)) == _change_key(status):
                info = tarfile.TarInfo(name)  # The update sets its attributes.
                info.mode = 0o600
                yield from _pack_file(f"/proc/self/fd/{fd}", info, status.st_size)
                copied[name] = _change_key(status)
                inodes.add(status.st_ino)
    yield bytes(2 * BLOCK)


def _change_key(status: os.stat_result) -> tuple[int, ...]:
    """Return a key that differs after any change to a file. No program can set a ctime."""
    return status.st_dev, status.st_ino, status.st_size, status.st_ctime_ns


def _walk(root: str, *, is_live: bool) -> Iterator[tuple[str, str, os.stat_result]]:
    """Yield the name, path and status of each file for an archive, each after its directory."""
    with by_path.short_path(root) as short:
        top = os.fsencode(short)
        for path, status in by_path.walk(top, may_change=is_live):
            is_device = stat.S_ISCHR(status.st_mode) and status.st_rdev != 0
            if not is_device and stat.S_IFMT(status.st_mode) in _TYPES:
                yield os.fsdecode(b"." + path[len(top) :]), os.fsdecode(path), status


def _describe(path: str, name: str, status: os.stat_result) -> tarfile.TarInfo:
    """Return a file's tar header, with its owner, mode, time and extended attributes."""
    info = tarfile.TarInfo(name)
    info.type = _TYPES[stat.S_IFMT(status.st_mode)]
    info.mode = stat.S_IMODE(status.st_mode)
    info.uid = status.st_uid
    info.gid = status.st_gid
    info.mtime = int(status.st_mtime)
    headers = {"mtime": f"{Decimal(status.st_mtime_ns).scaleb(-9):f}"}
    if info.issym():
        info.linkname = os.readlink(path)
    else:
        with suppress(OSError):  # The file system has no extended attributes.
            for key in sorted(os.listxattr(path)):
                if key.startswith(KEPT_XATTRS):
                    value = os.getxattr(path, key).decode(errors="surrogateescape")
                    # GNU tar escapes a keyword's "=" in this way.
                    escaped = key.replace("%25", "%2525").replace("%3D", "%253D")
                    headers[XATTR + escaped.replace("=", "%3D")] = value
    info.pax_headers = headers
    return info


def _pack_file(path: str, info: tarfile.TarInfo, size: int) -> Iterator[bytes]:
    """Yield a regular file's header and data, leaving out its holes."""
    name = shortened(info.name)
    with naming(name), open(path, "rb", buffering=0) as file:
        extents = _extents(file.fileno(), size)
        table = b""
        stored = sum(length for _, length in extents)
        if stored < size:  # GNU tar's sparse format 1.0
            numbers = (len(extents) + 1, *(n for extent in extents for n in extent), size, 0)
            table = "".join(f"{n}\n" for n in numbers).encode()
            table += bytes(-len(table) % BLOCK)
            sparse = {"major": "1", "minor": "0", "name": info.name, "realsize": str(size)}
            info.pax_headers = {
                **info.pax_headers,
                **{f"GNU.sparse.{k}": v for k, v in sparse.items()},
            }
            info.name = f"./GNUSparseFile.0/{zlib.crc32(os.fsencode(info.name)):08x}"
        info.size = len(table) + stored
        yield info.tobuf(tarfile.PAX_FORMAT, "utf-8") + table
        for offset, length in extents:
            file.seek(offset)
            yield from _read(file, length, f"{name} shrank while it was read")
        yield bytes(-stored % BLOCK)


def _extents(fd: int, size: int) -> Extents:
    """Return the parts of an open file that are not holes."""
    extents = Extents()
    end = 0
    while end < size:
        try:
            start = os.lseek(fd, end, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            break
        end = min(os.lseek(fd, start, os.SEEK_HOLE), size)
        extents.append((start, end - start))
    return extents


def _read(file: Any, length: int, problem: str) -> Iterator[bytes]:
    """Yield `length` bytes in chunks. Raises Refused with `problem` if the file ends early."""
    while length > 0:
        data = file.read(min(length, CHUNK_BYTES))
        if not data:
            raise Refused(problem)
        length -= len(data)
        yield data


# --- unpacking ----------------------------------------------------------------------------------


def unpack(
    source: IO[bytes],
    root: str | None,
    owner: tuple[int, int] | None = None,
    bytes_max: int | None = None,
    *,
    resume: bool = False,
    update: bool = False,
) -> int:
    """Unpack a plain or compressed archive into a new directory, and return its bytes of data.

    With `root` None, the archive is only checked. Raises Refused or OSError, and the caller then
    removes the directory. The caller also syncs it. With `resume`, the directory may hold what was
    unpacked of the same archive before, even before a power cut. Only what differs is written.
    With `update`, it holds the archive of `pack_live`, and becomes the tree of this one.
    """
    kind = _UpdatedTree if update else _Tree
    if root is None:
        return _unpack(source, kind(None, owner, bytes_max, resumes=False))
    may_exist = resume or update
    resumes = may_exist and os.path.exists(root)
    Path(root).mkdir(0o700, parents=may_exist, exist_ok=may_exist)
    _remove_special_files(root)
    with by_path.short_path(root) as short:
        return _unpack(source, kind(short, owner, bytes_max, resumes=resumes))


def _unpack(source: IO[bytes], tree: _Tree) -> int:
    """Add each member of the archive to the tree, and return its bytes of data."""
    try:
        with tarfile.open(
            fileobj=_decompressed(source), mode="r|", tarinfo=_StrictInfo, encoding="utf-8"
        ) as tar:
            for member in iter(tar.next, None):
                tree.add(tar, member)
                tar.members.clear()  # type: ignore[attr-defined]
            assert tar.fileobj is not None
            while rest := tar.fileobj.read(CHUNK_BYTES):  # This also verifies a checksum.
                if rest.strip(b"\0"):
                    raise Refused("the archive is damaged: there is data after its end")
        tree.finish()
    except EOFError:
        raise Refused(_TRUNCATED) from None
    except (tarfile.TarError, zlib.error, lzma.LZMAError, ValueError, ArithmeticError) as error:
        is_cut = "unexpected end" in str(error)
        raise Refused(_TRUNCATED if is_cut else f"the archive is damaged: {error}") from None
    except OSError as error:
        if error.errno is None:  # from gzip or bz2
            raise Refused(f"the archive is damaged: {error}") from None
        raise
    return tree.data_bytes


class _StrictInfo(tarfile.TarInfo):
    """A header that rejects damage, which `tarfile` would take for the end of the archive."""

    @classmethod
    def fromtarfile(cls, tar: tarfile.TarFile) -> Any:
        """Read the next header. Raises Refused if it is missing or damaged."""
        try:
            return super().fromtarfile(tar)
        except tarfile.HeaderError as error:
            kind = type(error).__name__
            if kind == "EOFHeaderError":
                raise
            if not tar.offset:
                raise Refused("this is not a tar archive, or its start is damaged") from None
            if kind == "InvalidHeaderError":
                raise Refused(f"the archive is damaged near byte {tar.offset}") from None
            raise Refused(_TRUNCATED) from None


class _Rewound(io.RawIOBase):
    """A stream whose first bytes have been read already."""

    def __init__(self, start: bytes, rest: IO[bytes]) -> None:
        self._start = io.BytesIO(start)
        self._rest = rest

    def read(self, size: int = -1) -> bytes:
        return self._start.read(size) or self._rest.read(size)


def _decompressed(source: IO[bytes]) -> Any:
    """Return a stream of the plain archive, recognising compression by the first bytes."""
    start = source.read(16)
    if not start:
        raise Refused("the archive is empty")
    for magic, problem in _OTHER_FORMATS.items():
        if start.startswith(magic):
            raise Refused(problem)
    whole = _Rewound(start, source)
    for magic, decompress in _DECOMPRESSORS.items():
        if start.startswith(magic):
            return decompress(whole)
    return whole


class _Tree:
    """The directory that an archive is unpacked into.

    Symbolic links are created last, so that no file can be written through one.
    """

    def __init__(
        self, root: str | None, owner: tuple[int, int] | None, bytes_max: int | None, resumes: bool
    ) -> None:
        self._root = root
        self._owner = owner
        self._bytes_max = bytes_max
        self._resumes = resumes
        self._directories: dict[str, tarfile.TarInfo | None] = {"": None}
        self._links: dict[str, tarfile.TarInfo] = {}
        self._files = set[str]()
        self.data_bytes = 0

    def add(self, tar: tarfile.TarFile, member: tarfile.TarInfo) -> None:
        """Check one member of the archive and unpack it. A symbolic link is only noted."""
        if member.type == b"V":  # a label
            return
        name = _relative(member.name)
        _check_type(member)
        if os.path.dirname(name) not in self._directories:
            for end in (index for index, character in enumerate(name) if character == "/"):
                self._directory(name[:end], name)
        if member.isdir():
            self._directory(name, name)
            self._directories[name] = member
            return
        if name in self._directories:
            raise Refused(f"{member.name!r} is both a directory and a file in the archive")
        target = _relative(member.linkname) if member.islnk() else ""
        if member.islnk() and target not in self._files and target not in self._links:
            raise Refused(f"{name!r} is a hard link to {target!r}, which is not in the archive")
        if target == name:  # tar was given the same file twice
            return
        if name in self._files and self._root is not None:  # A later version replaces the file.
            os.unlink(f"{self._root}/{name}")
        self._files.discard(name)
        self._links.pop(name, None)
        if member.issym() or target in self._links:
            self._links[name] = self._links.get(target, member)
            return
        self._files.add(name)
        self._create(tar, member, name, target)

    def _create(
        self, tar: tarfile.TarFile, member: tarfile.TarInfo, name: str, target: str
    ) -> None:
        """Create a regular file, a hard link to `target`, a FIFO or a whiteout."""
        path = None if self._root is None else f"{self._root}/{name}"
        if member.isreg():
            self._write(tar, member, path)
        elif path is not None and member.islnk():
            with suppress(FileNotFoundError):
                os.unlink(path)
            os.link(f"{self._root}/{target}", path)
        elif path is not None:
            os.mknod(path, 0o600 | (stat.S_IFCHR if member.ischr() else stat.S_IFIFO))
        if path is not None and not member.islnk():
            self._set_attributes(path, member)

    def finish(self) -> None:
        """Create the symbolic links, and set the attributes of the directories."""
        if self._root is None:
            return
        for name, link in self._links.items():
            os.symlink(link.linkname, f"{self._root}/{name}")
            self._set_attributes(f"{self._root}/{name}", link)
        for name, member in reversed(self._directories.items()):
            path = f"{self._root}/{name}"
            if member is not None:
                self._set_attributes(path, member)
                continue
            if self._owner is not None:
                os.chown(path, *self._owner)
            os.chmod(path, 0o755 if name else 0o777)  # A new volume is writable by every user.

    def _directory(self, name: str, inside: str) -> None:
        """Create the directory `name` on the way to `inside`. Refuse a file or link in its
        place."""
        if name in self._directories:
            return
        if name in self._links or name in self._files:
            kind = "symbolic link" if name in self._links else "file"
            raise Refused(f"the path {inside!r} in the archive leads through the {kind} {name!r}")
        self._directories[name] = None
        if self._root is not None:
            Path(f"{self._root}/{name}").mkdir(0o700, exist_ok=self._resumes)

    def _write(self, tar: Any, member: tarfile.TarInfo, path: str | None) -> None:
        """Write a regular file's data to `path`, keeping its holes. With None, only read it."""
        sparse: Any = member.sparse
        size = int(member.pax_headers.get("GNU.sparse.realsize", member.size))
        extents: Extents = [(0, size)] if sparse is None else sparse
        if size < 0 or any(min(at, n) < 0 or at + n > size for at, n in extents):
            raise Refused(f"the archive is damaged at {member.name!r}")
        stored = sum(length for _, length in extents)
        if self._bytes_max is not None and self.data_bytes + stored > self._bytes_max:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        # `tarfile` miscalculates this for a sparse file with more than 8 GiB of data.
        tar.offset = member.offset_data + stored + -stored % BLOCK
        tar.fileobj.seek(member.offset_data)
        is_begun = self._resumes and os.path.exists(path or "")
        if is_begun:
            mode = "r+b"
        elif path:
            mode = "xb"
        else:
            mode = "wb"
        with open(path or os.devnull, mode) as file:
            for offset, length in extents:
                file.seek(offset)
                for data in _read(tar.fileobj, length, _TRUNCATED):
                    if is_begun and os.pread(file.fileno(), len(data), file.tell()) == data:
                        file.seek(len(data), os.SEEK_CUR)
                    else:
                        file.write(data)
            if path:
                file.truncate(size)
        self.data_bytes += stored

    def _set_attributes(self, path: str, member: tarfile.TarInfo) -> None:
        """Give a file the member's owner, mode, extended attributes and time."""
        uid, gid = self._owner or (member.uid, member.gid)
        try:
            os.chown(path, uid, gid, follow_symlinks=False)
        except (OSError, OverflowError) as error:
            if isinstance(error, OSError) and error.errno not in (errno.EINVAL, errno.EPERM):
                raise
            raise Refused(
                f"{member.name!r} cannot get the owner {uid}:{gid} on this node; "
                "choose another with --chown"
            ) from None
        if not member.issym():
            os.chmod(path, member.mode & 0o7777)
            for key, value in member.pax_headers.items():
                if key.startswith(XATTR) and key[len(XATTR) :].startswith(KEPT_XATTRS):
                    unescaped = key[len(XATTR) :].replace("%3D", "=").replace("%25", "%")
                    _set_xattr(path, unescaped, value.encode(errors="surrogateescape"))
        time_ns = int(Decimal(member.pax_headers.get("mtime", member.mtime)).scaleb(9))
        os.utime(path, ns=(time_ns, time_ns), follow_symlinks=False)


class _UpdatedTree(_Tree):
    """A directory with a first copy of the tree. The files marked as unchanged stay."""

    def add(self, tar: tarfile.TarFile, member: tarfile.TarInfo) -> None:
        """Remove what is in a member's place, unless that is to stay, and then unpack it."""
        path = f"{self._root}/{_relative(member.name)}"
        if not os.path.isdir(path):
            if UNCHANGED not in member.pax_headers:
                Path(path).unlink(missing_ok=True)
        elif not member.isdir() and _relative(member.name) not in self._directories:
            remove_path(path)
        super().add(tar, member)

    def _write(self, tar: Any, member: tarfile.TarInfo, path: str | None) -> None:
        size = member.pax_headers.get(UNCHANGED)
        if size is None:
            super()._write(tar, member, path)
        elif not path or not os.path.isfile(path) or os.path.getsize(path) != int(size):
            raise Refused(f"the first copy lacks {member.name!r}")

    def finish(self) -> None:
        """Remove the files that the archive does not have, and then finish the tree."""
        for directory in self._directories:
            for entry in list(os.scandir(f"{self._root}/{directory}")):
                name = os.path.join(directory, entry.name)
                if entry.is_dir() and name not in self._directories:
                    remove_path(entry.path)
                elif not entry.is_dir() and name not in self._files:
                    os.unlink(entry.path)
        super().finish()


def _check_type(member: tarfile.TarInfo) -> None:
    """Raise Refused if the member is a device other than a whiteout, or of an unknown type."""
    if member.isblk() or (member.ischr() and (member.devmajor or member.devminor)):
        raise Refused(f"the archive contains the device {member.name!r}")
    is_special = member.issym() or member.ischr() or member.isfifo()
    if not (member.isreg() or member.isdir() or member.islnk() or is_special):
        raise Refused(f"{member.name!r} in the archive has the unknown type {member.type!r}")


def _remove_special_files(directory: str) -> None:
    """Leave only directories and regular files, so that nothing is written through a link."""
    for found in survey(directory, skips_denied=False):
        if stat.S_IFMT(found.status.st_mode) not in (stat.S_IFDIR, stat.S_IFREG):
            os.unlink(found.name, dir_fd=found.directory)


def _set_xattr(path: str, key: str, value: bytes) -> None:
    """Set an extended attribute, or skip it by the rules of `refusals.py`."""
    try:
        os.setxattr(path, key, value)
    except OSError as error:
        if not refusals.is_refusal(error, os.fsencode(path)):
            raise
        if os.fsencode(key) == refusals.ACL:
            os.chmod(path, refusals.without_acl(stat.S_IMODE(os.stat(path).st_mode), value))


def _relative(name: str) -> str:
    """Return a member's normalised path. Raises Refused if it leaves the tree or is too long."""
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if name.startswith("/"):
        raise Refused(f"the archive contains the absolute path {name!r}")
    if ".." in parts:
        raise Refused(f"the path {name!r} in the archive contains '..'")
    path = "/".join(parts)
    if not limit.fits(path):
        raise Refused(f"{shortened(path)!r} in the archive: {limit.PROBLEM}; pack it without that")
    return path


def main() -> None:
    _run(*sys.argv[1:])


def _run(verb: str, root: str | None = None, *numbers: str) -> None:
    """Carry out the verb of the command line, and exit with a message if it fails."""
    try:
        if verb == "pack":
            assert root is not None
            skip = int(numbers[0]) if numbers else 0
            with open(1, "wb", CHUNK_BYTES) as output:
                for data in pack(root):
                    output.write(data[skip:])
                    skip = max(0, skip - len(data))
        else:
            bytes_max = int(numbers[0]) if numbers else None
            owner = (int(numbers[1]), int(numbers[2])) if numbers[1:] else None
            how = {"resume": verb == "resume", "update": verb == "update"}
            data_bytes = unpack(sys.stdin.buffer, root, owner, bytes_max, **how)
            if root is not None and os.spawnlp(os.P_WAIT, "sync", "sync", "-f", root):
                sys.exit("the files could not be written to the disk")
            print(data_bytes)
    except Refused as refused:
        sys.exit(str(refused))
    except OSError as error:
        name = shortened(str(error.filename or "").removeprefix(f"{root}/"))
        print(f"{name!r}: {error.strerror}" if name else error.strerror, file=sys.stderr)
        sys.exit(errno.ENOSPC if error.errno == errno.ENOSPC else 1)  # An import reads this code.
