"""Translates between tar archives and the records of `edgek.storage.files.records`."""

from __future__ import annotations

import io
import posixpath
import tarfile
from collections.abc import Callable, Iterator
from typing import IO, Any

from edgek.storage.files.records import CHUNK_BYTES, Record, Records
from edgek.storage.trees.errors import Refused

_NS = 10**9
_TYPES = {
    "file": tarfile.REGTYPE,
    "directory": tarfile.DIRTYPE,
    "link": tarfile.SYMTYPE,
    "hardlink": tarfile.LNKTYPE,
}


def relay(source: Records, sink: Records) -> None:
    """Pass one tree on."""
    depth = 0
    while True:
        record = source.receive()
        sink.send(**record)
        if record["op"] == "file":
            for data in source.receive_data():
                sink.send_data(data)
            sink.send("end")
        depth += {"directory": 1, "end": -1}.get(record["op"], 0)
        if not depth:
            return


class ToTar(Records):
    """Writes the tree that it is sent as an archive, under the name `top`."""

    def __init__(self, write: Callable[[bytes], object], top: str) -> None:
        super().__init__(io.BytesIO(), io.BytesIO())
        self._write = write
        self._top = top
        self._open: list[tarfile.TarInfo] = []  # the entries that have not ended
        self._left = 0  # bytes of the current file

    def send(self, op: str, **fields: Any) -> None:
        record = self.announced({"op": op, **fields})
        if op == "end":
            self._end(self._open.pop())
        elif op != "skipped":
            self._begin(record)
        if not self._open:
            self._write(bytes(tarfile.RECORDSIZE))

    def send_data(self, data: bytes) -> None:
        self._left -= len(data)
        self._write(data)

    def _begin(self, record: Record) -> None:
        path = posixpath.join(self._open[-1].name, record["name"]) if self._open else self._top
        member = tarfile.TarInfo(path)
        member.type = _TYPES[record["op"]]
        member.mode = record["mode"]
        member.uid = record["uid"]
        member.gid = record["gid"]
        member.mtime = record["mtime"] // _NS
        member.linkname = record.get("target", "")
        if member.islnk():
            member.linkname = posixpath.join(self._top, member.linkname)
        member.size = self._left = record["size"] if member.isreg() else 0
        self._write(member.tobuf(tarfile.GNU_FORMAT))
        if member.isreg() or member.isdir():
            self._open.append(member)

    def _end(self, member: tarfile.TarInfo) -> None:
        if self._left:
            raise Refused(f"{member.name} has shrunk during the copy")
        self._write(bytes(-member.size % tarfile.BLOCKSIZE))


class FromTar(Records):
    """Reads an archive as one tree, whose top is a directory with all members.

    The archive is not trusted. `receive` raises Refused for a member outside the tree."""

    def __init__(self, source: IO[bytes]) -> None:
        super().__init__(source, io.BytesIO())
        self._contents: IO[bytes] = io.BytesIO()
        self._records = self._tree()

    def receive(self) -> Record:
        try:
            return self.announced(next(self._records))
        except tarfile.TarError as error:
            raise Refused(f"read the tar archive: {error}") from None

    def receive_data(self) -> Iterator[bytes]:
        try:
            while data := self._contents.read(CHUNK_BYTES):
                yield data
        except tarfile.TarError as error:
            raise Refused(f"read the tar archive: {error}") from None

    def _tree(self) -> Iterator[Record]:
        """Yield the records. Members may come in any order, and without their directories."""
        inside: list[str] = []  # the names of the directories that have not ended
        with tarfile.open(fileobj=self._source, mode="r|*") as archive:
            for member in archive:
                parts = [".", *_parts(member.name)]
                if inside and len(parts) == 1:
                    continue
                while inside != parts[:-1][: len(inside)]:
                    inside.pop()
                    yield {"op": "end"}
                for name in parts[len(inside) : -1]:
                    inside.append(name)
                    yield _implied(name, member.mtime)
                if member.isreg():
                    self._contents = archive.extractfile(member) or io.BytesIO()
                yield self._record(member, parts[-1])
                if member.isdir():
                    inside.append(parts[-1])
        if not inside:  # The archive is empty.
            inside.append(".")
            yield _implied(".", 0)
        for _ in inside:
            yield {"op": "end"}

    def _record(self, member: tarfile.TarInfo, name: str) -> Record:
        about = {"name": name, "mode": member.mode, "mtime": int(member.mtime * _NS)}
        about |= {"uid": member.uid, "gid": member.gid}
        if member.isreg():
            return {"op": "file", "size": member.size, **about}
        if member.isdir():
            return {"op": "directory", **about}
        if member.issym():
            return {"op": "link", "target": member.linkname, "path": member.name, **about}
        if member.islnk():
            return {"op": "hardlink", "target": "/".join(_parts(member.linkname)), **about}
        return {"op": "skipped", "path": member.name, "reason": "it is not a file or a folder"}


def _parts(name: str) -> list[str]:
    """Return the names in a member's path. Raises Refused."""
    parts = [part for part in name.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise Refused(f"refused {name!r}: it points outside the copied path")
    return parts


def _implied(name: str, mtime: float) -> Record:
    """Return the record of a directory that the archive does not list."""
    about = {"mode": 0o755, "mtime": int(mtime * _NS), "uid": 0, "gid": 0}
    return {"op": "directory", "name": name, **about}
