"""The workers that copy a pod's results into a claim, as root in Podman's user namespace.

They use the frames of `wire.py`. The sender hears a `log` and its run for each container, a `text`
and its run for each other file to add, then `begin`, and answers with its `offer`. The receiver
answers `begin` with `have`, the digests of the blocks that an earlier attempt left, and `listed`.
The sender then sends a run of records, each a line of JSON and `bytes` of data, and `commit`. A
"file" is followed by a record for each block, without data if the receiver has that block or it is
a hole.

The receiver asks for each frame with `next`, and changes the claim only between a frame and its own
following message. That lets its agent pause it. Other pods may change the claim at any moment, so
files are found as in `files/lookup.py`.
"""

from __future__ import annotations

import errno
import functools
import hashlib
import io
import itertools
import json
import os
import stat
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from edgek.storage.files.lookup import located
from edgek.storage.files.records import Record
from edgek.storage.files.sending import used_bytes
from edgek.storage.layout.on_disk import FREE_SPACE, INCOMING, SPARE_BYTES
from edgek.storage.trees import limit
from edgek.storage.trees.by_descriptor import Found, opened, remove_tree, status_of, walk
from edgek.storage.trees.errors import Refused, shortened
from edgek.storage.worker import host
from edgek.storage.worker.blocks import next_data
from edgek.storage.worker.result_links import inner_target, is_inside
from edgek.storage.worker.wire import CHUNK_BYTES, Failed, Wire
from edgek.util import atomic
from edgek.util.humanize import binary_size, first_few

ENTRY_BYTES = 4096  # the room that a name and the end of its last block take
REPORT_EVERY = 256  # entries or blocks
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_TYPES = {"file": stat.S_IFREG, "directory": stat.S_IFDIR, "link": stat.S_IFLNK}
_CHANGED = "another program changed the unfinished copy"


class Piece(NamedTuple):
    """A record of the stream, with its data."""

    record: Record
    data: bytes = b""

    def encoded(self) -> bytes:
        return json.dumps({**self.record, "bytes": len(self.data)}).encode() + b"\n" + self.data


class Hole(NamedTuple):
    """A block of zeros that was not read."""

    size: int


class Unsent:
    """Stands for a block that is right without a write: the receiver has it, or leaves a hole."""

    def encoded(self) -> bytes:
        return b'{"bytes": 0}\n'


class Result(NamedTuple):
    """A file, folder or link that is copied."""

    found: Found
    target: str = ""  # of a link, as it is written in the claim


class Full(Failed):
    """The results do not fit."""


def _digest(block: bytes | Hole) -> str:
    if isinstance(block, Hole):
        return _digest_of_zeros(block.size)
    return hashlib.sha256(block).hexdigest()[:32]


@functools.lru_cache(maxsize=2)
def _digest_of_zeros(size: int) -> str:
    return _digest(bytes(size))


def _read_blocks(found: Found) -> Iterator[bytes | Hole]:
    """Yield the blocks of a regular file, without reading its holes."""
    size, data_at = found.status.st_size, -1
    with open(f"/proc/self/fd/{found.fd}", "rb", buffering=0) as file:
        for at in range(0, size, CHUNK_BYTES):
            length = min(CHUNK_BYTES, size - at)
            if data_at < at:
                data_at = next_data(file.fileno(), at, size)
            if data_at >= at + length:
                yield Hole(length)
                continue
            block = os.pread(file.fileno(), length, at)
            if len(block) != length:
                raise Failed(f"{found.path!r} changed during the copy", "")
            yield block
        if os.fstat(file.fileno()).st_size < size:  # Its lost end would pass for a hole.
            raise Failed(f"{found.path!r} changed during the copy", "")


def _check_length(path: str) -> None:
    """Raise Failed for a path that would stop the claim's copies. The pod keeps its results."""
    if not limit.fits(path):
        remedy = "fetch what you need with `edgek cp`, and then delete the pod"
        raise Failed(f"{shortened(path)!r}: {limit.PROBLEM}; {remedy}", "")


# --- the sender ---------------------------------------------------------------------------------


def send(wire: Wire, source: str, mounts: Mapping[str, str]) -> None:
    """Send the files of the folder `source`, if there is one, and the texts beside them.
    `mounts` has each path at which a container saw that folder, with its subPath."""
    texts = {}
    while (message := wire.receive())["do"] in ("log", "text"):
        name = f"{message['container']}.log" if message["do"] == "log" else message["name"]
        texts[name] = b"".join(wire.chunks())
    skipped = list[str]()
    size = 0
    for count, result in enumerate(_results(source, mounts, skipped), 1):
        size += used_bytes(result.found.status) + ENTRY_BYTES
        if not count % REPORT_EVERY:
            wire.send("progress")
    if skipped:
        texts["skipped.txt"] = "".join(f"{line}\n" for line in skipped).encode()
    size += sum(len(text) + ENTRY_BYTES for text in texts.values())
    named = first_few([line[-300:] for line in skipped[:3]], len(skipped))
    wire.send("offer", size=size, skipped=named)
    have = defaultdict[str, list[str]](list)
    while (message := wire.receive())["do"] != "listed":
        if message["do"] == "have":
            have[message["path"]] += message["digests"]
    frame = bytearray()
    for number, piece in enumerate(_pieces(source, mounts, texts, have), 1):
        frame += piece.encoded()
        if len(frame) > 2 * CHUNK_BYTES or not number % REPORT_EVERY:
            wire.write(bytes(frame))
            frame.clear()
    wire.write(bytes(frame))
    wire.end()
    wire.send("commit")
    while True:  # Its agent ends it.
        wire.receive()


def _results(source: str, mounts: Mapping[str, str], skipped: list[str]) -> Iterator[Result]:
    """Yield what is copied. All else is named in `skipped`."""
    if not source:
        return
    with opened(source, _DIRECTORY) as top:
        # A subvolume that the pod has made looks like a mount.
        for found in itertools.islice(walk(top, ".", ".", crosses_mounts=True), 1, None):
            kind, path = stat.S_IFMT(found.status.st_mode), found.path
            _check_length(path)
            if kind == stat.S_IFLNK:
                written = os.readlink("", dir_fd=found.fd)
                if target := inner_target(top, path, written, mounts):
                    yield Result(found, target)
                else:
                    skipped.append(f"{path!r} is a link to {written!r}, which leads outside")
            elif kind in _TYPES.values():
                yield Result(found)
            else:
                skipped.append(f"{path!r} is a device, a pipe or a socket")


def _pieces(
    source: str, mounts: Mapping[str, str], texts: dict[str, bytes], have: dict[str, list[str]]
) -> Iterator[Piece | Unsent]:
    """Yield the records of the results, and those of the texts under names that no result has."""
    for found, target in _results(source, mounts, []):
        status, path = found.status, found.path
        if stat.S_ISDIR(status.st_mode):
            yield Piece({"op": "directory", "path": path})
        elif stat.S_ISLNK(status.st_mode):
            yield Piece({"op": "link", "path": path, "target": target})
        else:
            about = {"path": path, "size": status.st_size, "mtime": status.st_mtime_ns}
            yield Piece({"op": "file", **about, "executable": status.st_mode & 0o111})
            yield from _block_pieces(_read_blocks(found), have.get(path, []))
    for name, text in texts.items():
        stem, extension = os.path.splitext(name)
        names = itertools.chain([name], (f"{stem}.{n}{extension}" for n in itertools.count(1)))
        path = next(n for n in names if not (source and os.path.lexists(f"{source}/{n}")))
        yield Piece({"op": "file", "path": path, "size": len(text)})
        blocks = (text[at : at + CHUNK_BYTES] for at in range(0, len(text), CHUNK_BYTES))
        yield from _block_pieces(blocks, have.get(path, []))


def _block_pieces(blocks: Iterable[bytes | Hole], digests: list[str]) -> Iterator[Piece | Unsent]:
    """Yield a piece for each block of a file, of which the receiver has those with `digests`."""
    for index, block in enumerate(blocks):
        if index < len(digests):
            is_right = _digest(block) == digests[index]
        else:
            is_right = isinstance(block, Hole) or block == bytes(len(block))
        if is_right:
            yield Unsent()
        else:
            yield Piece({}, bytes(block.size) if isinstance(block, Hole) else block)


# --- the receiver -------------------------------------------------------------------------------


class Receiver:
    """Builds the results in the pod's hidden folder, and publishes that by one rename."""

    def __init__(self, wire: Wire, top: int, job: Record) -> None:
        self._wire, self._top, self._job = wire, top, job
        self._claim = os.fstat(top)
        self._kept: dict[str, os.stat_result] = {}  # the files whose digests the sender has

    def run(self) -> None:
        """Return when the folder is published and synced, by this pod or by an earlier one."""
        parent, name = self._job["folder"].split("/")
        with ExitStack() as stack:
            if not self._is_published():
                self._require_room(self._job["size"] - self._held_bytes(), self._job["promised"])
                incoming, hidden = self._make_hidden(stack)
                self._fill(incoming, hidden)
                target = self._make(stack, self._top, parent)
                try:  # It could replace only an empty folder, and a published one has a log.
                    os.rename(self._job["uid"], name, src_dir_fd=incoming, dst_dir_fd=target)
                except OSError as error:
                    if error.errno not in (errno.ENOTEMPTY, errno.EEXIST):
                        raise Failed(f"{parent}/{name}: {error.strerror}", "") from None
            discard(self._top, self._job["uid"])
            os.fsync(stack.enter_context(opened(parent, _DIRECTORY, self._top)))
            os.fsync(self._top)

    def _is_published(self) -> bool:
        parent, name = self._job["folder"].split("/")
        try:
            with opened(parent, _DIRECTORY, self._top) as job, opened(name, _DIRECTORY, job) as fd:
                return bool(os.listdir(fd))
        except FileNotFoundError:
            return False
        except NotADirectoryError:
            problem = f"a file or a link is in the way of their folder {parent}/{name}"
            raise Failed(f"{problem}; remove it with `edgek volume rm`", "") from None

    def _held_bytes(self) -> int:
        """Return the room that an earlier attempt has taken."""
        with suppress(FileNotFoundError), opened(INCOMING, _DIRECTORY, self._top) as incoming:
            if status_of(incoming, self._job["uid"]):
                held = walk(incoming, self._job["uid"], ".", opens_files=False)
                return sum(found.status.st_blocks * 512 for found in held)
        return 0

    def _require_room(self, needed: int, promised: int = 0) -> None:
        """Raise unless the disk keeps its reserve. `promised` bytes are for other copies."""
        disk = os.statvfs(self._top)
        size, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
        share, most = self._job["reserve"]
        spare = max(SPARE_BYTES, int(min(share * size, most)))
        if disk.f_files and disk.f_favail < min(share * disk.f_files, most / ENTRY_BYTES):
            raise Full("the claim's disk has room for too few files", FREE_SPACE)
        if size and needed + spare > free:  # Some file servers tell no size.
            room = f"{binary_size(free)} free, of which {binary_size(spare)} must stay free"
            need = f"they need {binary_size(needed)} more, but " if needed > 0 else ""
            raise Full(f"{need}the claim's disk has {room}", FREE_SPACE)
        if size and needed + promised + spare > free:
            raise Failed("the claim's disk may need its room for other results under way", "")

    def _make_hidden(self, stack: ExitStack) -> tuple[int, int]:
        """Return the folder of all unfinished copies, and the pod's own in it."""
        while True:
            with suppress(FileNotFoundError):  # Another copy has just removed the empty folder.
                incoming = self._make(stack, self._top, INCOMING)
                return incoming, self._make(stack, incoming, self._job["uid"])
            if not os.fstat(self._top).st_nlink:
                raise Failed("the claim's folder was removed", "")

    def _make(self, stack: ExitStack, parent: int, name: str) -> int:
        """Open a folder, which is made if it is missing."""
        with suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=parent)
        fd = stack.enter_context(opened(name, _DIRECTORY, parent))
        self._share(fd, 0o777)
        return fd

    def _share(self, fd: int, mask: int) -> None:
        """Let all read a file, and give it the owner and the writers of the claim's top folder."""
        with suppress(OSError):  # NFS and FAT may refuse.
            os.chown(fd, self._claim.st_uid, self._claim.st_gid)
        with suppress(PermissionError):
            os.chmod(fd, (self._claim.st_mode | 0o755) & mask)

    def _fill(self, incoming: int, hidden: int) -> None:
        """Make the hidden folder whole and durable, and wait for the word to publish it."""
        self._wire.send("progress")
        self._list(hidden)
        pieces = self._pieces()
        sent = hash((".", stat.S_IFDIR, 0))  # a sum, so that many files need no memory
        for record, _ in pieces:
            sent += hash((record["path"], _TYPES[record["op"]], record.get("size", 0)))
            for place in (self._job["folder"], f"{INCOMING}/{self._job['uid']}"):
                _check_length(f"{place}/{record['path']}")
            folder, name = os.path.split(record["path"])
            with located(f"/proc/self/fd/{hidden}", folder, follow=False) as (parent, last):
                if last != "." or name in ("", ".", ".."):
                    raise Failed(_CHANGED, "")
                self._write(record, parent, name, pieces)
        self._wire.send("progress")
        atomic.sync_file_system(Path(f"/proc/self/fd/{hidden}"))
        self._wire.send("next")
        self._wire.receive()
        for found in walk(incoming, self._job["uid"], ".", opens_files=False):
            kind = stat.S_IFMT(found.status.st_mode)
            sent -= hash((found.path, kind, found.status.st_size if kind == stat.S_IFREG else 0))
        if sent:
            discard(self._top, self._job["uid"])
            raise Failed(_CHANGED, "")

    def _list(self, hidden: int) -> None:
        """Send the digests of what is there. Sizes and times prove nothing after a power cut."""
        for found in walk(hidden, ".", "."):
            status, path = found.status, found.path
            if stat.S_ISREG(status.st_mode) and status.st_nlink == 1:
                self._kept[path] = status
                digests = map(_digest, _read_blocks(found))
                while some := list(itertools.islice(digests, REPORT_EVERY)):
                    self._wire.send("have", path=path, digests=some)
        self._wire.send("listed")

    def _pieces(self) -> Iterator[Piece]:
        self._wire.send("next")
        for frame in self._wire.chunks():
            self._require_room(0)  # Other programs write to the disk too.
            stream = io.BytesIO(frame)
            for record in map(json.loads, stream):
                yield Piece(record, stream.read(record["bytes"]))
            self._wire.send("next")

    def _write(self, record: Record, parent: int, name: str, pieces: Iterator[Piece]) -> None:
        """Make one entry. Whatever else has its name is removed, and never written through."""
        path, old = record["path"], status_of(parent, name)
        kept = self._kept.get(path) if record["op"] == "file" else None
        if old and not kept and not (record["op"] == "directory" and stat.S_ISDIR(old.st_mode)):
            remove_tree(parent, name, path)
        with ExitStack() as stack:
            if record["op"] == "directory":
                self._make(stack, parent, name)
                return
            if record["op"] == "link":
                if not is_inside(os.path.normpath(path), record["target"]):
                    raise Failed(f"the link {path!r} may lead outside", "")
                os.symlink(record["target"], name, dir_fd=parent)
                return
            flags = os.O_NOFOLLOW | os.O_NONBLOCK if kept else os.O_CREAT | os.O_EXCL
            fd = stack.enter_context(opened(name, os.O_WRONLY | flags, parent))
            if kept and not os.path.samestat(kept, os.fstat(fd)):
                raise Failed(_CHANGED, "")
            for at in range(0, record["size"], CHUNK_BYTES):
                block = next(pieces).data
                written = 0
                while written < len(block):
                    written += os.pwrite(fd, block[written:], at + written)
                if written == CHUNK_BYTES:  # The disk begins to write, so the last sync is short.
                    os.posix_fadvise(fd, at, written, os.POSIX_FADV_DONTNEED)
            os.ftruncate(fd, record["size"])
            self._share(fd, 0o777 if record.get("executable") else 0o666)
            if "mtime" in record:
                os.utime(fd, ns=(record["mtime"], record["mtime"]))


def discard(top: int, uid: str) -> None:
    """Remove a pod's hidden folder, and the folder of all such if that is empty then."""
    with suppress(FileNotFoundError), opened(INCOMING, _DIRECTORY, top) as incoming:
        if status_of(incoming, uid):
            remove_tree(incoming, uid, uid)
    with suppress(OSError):
        os.rmdir(INCOMING, dir_fd=top)


def work(wire: Wire, job: Record) -> Record | None:
    """Do a job, and return its failure."""
    try:
        if job["do"] == "send":
            send(wire, job["source"], job["mounts"])
        wire.receive()
        with opened(job["root"], os.O_RDONLY | os.O_DIRECTORY) as top:
            if job["do"] == "receive":
                Receiver(wire, top, job).run()
            elif job["do"] == "discard":
                discard(top, job["uid"])
            else:
                raise Failed(f"the worker has no job {job['do']!r}", "")
        wire.send("done")
    except (Failed, Refused) as error:
        message, hint, *_ = *error.args, ""
        return {"message": message, "hint": hint, "full": isinstance(error, Full)}
    except OSError as error:
        is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        place = f"{error.filename!r}: " if error.filename else ""
        return {
            "message": f"{place}{error.strerror}",
            "hint": FREE_SPACE if is_full else "",
            "full": is_full,
        }
    return None


def main() -> None:
    """Do the job in the program's argument, and report a failure on stderr."""
    os.umask(0o077)
    host.widen(0)
    host.widen(1)
    if failure := work(Wire(), json.loads(sys.argv[1])):
        sys.exit(json.dumps(failure))
