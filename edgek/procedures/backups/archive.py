"""The contents of a backup: a tar archive, inside the encryption.

    edgek-backup.json       the format, and where and when the backup was made
    cluster/000000          JSON lines: the cluster's CA, and then every object
    images/N/000000...      a docker or OCI archive
    volumes/NAME/000000...  a tar archive of the files of that PersistentVolume
    contents.json           the images and volumes that are complete, and what is missing

A volume that was read from a replica has `replica` in contents.json: its name, node and time.

A tar header needs the size before the data, so each stream is cut into numbered parts. A stream
that contents.json does not list was interrupted, and is ignored.
"""

from __future__ import annotations

import io
import json
import os
import re
import stat
import tarfile
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import groupby
from typing import IO, Any, NotRequired, TypedDict

from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.procedures.backups import age
from edgek.storage import archive as volume_archive

FORMAT = 1
HEADER, CLUSTER, CONTENTS = "edgek-backup.json", "cluster", "contents.json"
PART_BYTES = 4 << 20
CHUNK_BYTES = 256 << 10
JSON_BYTES_MAX = 1 << 30
_PART = re.compile(r"(cluster|images/\d+|volumes/[a-z0-9][-a-z0-9.]*)/\d{6,}")

Streams = Iterator[tuple[str, Iterator[bytes]]]


class Damaged(Exception):
    """The decrypted contents are not those of a backup."""


class SavedImage(TypedDict):
    path: str
    name: str
    id: str
    architecture: NotRequired[str]
    sizeBytes: NotRequired[int]  # only in a file
    snapshot: NotRequired[str]  # only in a repository


class SavedVolume(TypedDict):
    name: str
    namespace: str
    claim: str
    node: str
    path: NotRequired[str]  # This key and the next are only in a file.
    sizeBytes: NotRequired[int]
    snapshot: NotRequired[str]  # In a restore from a file, it identifies that file.
    replica: NotRequired[dict[str, str]]  # the name, node and time of the one that was read


@dataclass(frozen=True)
class Backup:
    header: Doc  # format, cluster, node, version, created, withVolumes
    authority: Doc = field(repr=False)  # certificate, key
    objects: list[Doc] = field(repr=False)  # The Secrets are among them.
    images: list[SavedImage]
    volumes: list[SavedVolume]
    missing: list[str]
    # The `image` or `namespace` of each of `missing`. Older versions do not record it.
    missing_facts: dict[str, Doc] = field(default_factory=dict)


@dataclass(frozen=True)
class BackupFile:
    """A backup that is open for reading."""

    file: IO[bytes]
    name: str
    passphrase: bytes = field(repr=False)
    bytes_per_s: int = 0  # the limit for sending its data

    def verified(self, console: Console) -> Backup:
        with console.bar("Verifying", os.fstat(self.file.fileno()).st_size) as bar:
            return verify(self.file, self.passphrase, self.name, bar.advance)


def opened(path: str) -> IO[bytes]:
    """Open a backup. It is read several times, so it cannot be a pipe."""
    if not stat.S_ISREG(os.stat(path).st_mode):
        raise Failure(f"read {path}: it is not a regular file")
    return open(path, "rb")


def transfer(
    console: Console, what: str, chunks: Iterable[bytes], bytes_per_s: int, total: int | None = None
) -> Iterator[bytes]:
    """Pass the chunks on, with progress and no faster than `bytes_per_s` (0 is unlimited)."""
    due, step = time.monotonic(), bytes_per_s or PART_BYTES  # No pause exceeds a second.
    with console.bar(what, total) as bar:
        for chunk in (whole[n : n + step] for whole in chunks for n in range(0, len(whole), step)):
            yield chunk
            bar.advance(len(chunk))
            if bytes_per_s:
                now = time.monotonic()
                due = max(due, now - 0.1) + len(chunk) / bytes_per_s
                time.sleep(max(0.0, due - now))


class Writer:
    def __init__(self, plain: IO[bytes]) -> None:
        self._plain = plain

    def add_json(self, name: str, document: Doc) -> None:
        self._add(name, json.dumps(document, indent=1).encode())

    def add_stream(self, path: str, chunks: Iterable[bytes]) -> int:
        """Return the stream's size."""
        part, number, size = bytearray(), 0, 0
        for chunk in chunks:
            part += chunk
            size += len(chunk)
            if len(part) >= PART_BYTES:
                self._add(f"{path}/{number:06}", part)
                part, number = bytearray(), number + 1
        self._add(f"{path}/{number:06}", part)
        return size

    def finish(self, contents: Doc) -> None:
        self.add_json(CONTENTS, contents)
        self._plain.write(bytes(2 * tarfile.BLOCKSIZE))

    def _add(self, name: str, data: bytes | bytearray) -> None:
        member = tarfile.TarInfo(name)
        member.size, member.mode = len(data), 0o600
        for piece in (member.tobuf(), data, bytes(-len(data) % tarfile.BLOCKSIZE)):
            self._plain.write(piece)


def verify(
    file: IO[bytes], passphrase: bytes, name: str, advance: Callable[[int], None] = lambda _: None
) -> Backup:
    """Read all of a backup and return its description. Raises Failure unless it is sound."""
    try:
        with age.decrypting(file, passphrase, name) as plain:
            return _verified(streams(plain, advance))
    except (Damaged, tarfile.TarError) as error:
        raise Failure(f"read {name}: {error}") from error
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise Failure(f"read {name}: it is not an edgek backup ({error!r:.100})") from error


def streams(plain: IO[bytes], advance: Callable[[int], None] = lambda _: None) -> Streams:
    """Yield the path and the bytes of each stream and JSON file, in order."""

    def chunks(members: Iterable[tarfile.TarInfo]) -> Iterator[bytes]:
        for member in members:
            part = tar.extractfile(member)
            while part is not None and (chunk := part.read(CHUNK_BYTES)):
                advance(len(chunk))
                yield chunk

    try:
        tar = tarfile.open(fileobj=plain, mode="r|", bufsize=1 << 16)  # noqa: SIM115
    except tarfile.ReadError as error:
        raise Damaged("it is not an edgek backup") from error
    for path, members in groupby(_members(tar), _stream_of):
        yield path, chunks(members)


def _members(tar: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    while (member := tar.next()) is not None:
        tar.members.clear()  # type: ignore[attr-defined]  # tarfile would keep every one.
        yield member


def _stream_of(member: tarfile.TarInfo) -> str:
    part = _PART.fullmatch(member.name)
    if not member.isreg() or not (part or member.name in (HEADER, CONTENTS)):
        raise Damaged(f"it is not an edgek backup: it contains {member.name!r:.200}")
    return part[1] if part else member.name


def _verified(found: Streams) -> Backup:
    header = json.loads(_whole(found, HEADER))
    if header["format"] != FORMAT:
        raise Damaged(
            f"it has format {header['format']}, and this edgek reads format {FORMAT}; "
            f"install edgek {header['version']} or newer"
        )
    first, *objects = map(json.loads, _whole(found, CLUSTER).splitlines())
    sizes: dict[str, int] = {}
    unreadable: dict[str, str] = {}
    for path, chunks in found:
        if path == CONTENTS:
            contents = json.loads(_whole(iter([(path, chunks)]), CONTENTS))
            break
        if path in sizes:
            raise Damaged(f"it contains {path} twice")
        stream = _Stream(chunks)
        try:
            if path.startswith("volumes/"):
                volume_archive.unpack(io.BufferedReader(stream), None)
        except volume_archive.Refused as error:
            unreadable[path] = str(error)
        sizes[path] = stream.finish()
    else:
        raise Damaged(f"it is incomplete: {CONTENTS} is missing")
    if next(found, None) is not None:
        raise Damaged(f"it continues after {CONTENTS}")
    for item in (*contents["images"], *contents["volumes"]):
        if item in contents["volumes"] and item["path"] != f"volumes/{item['name']}":
            raise Damaged(f"{item['path']} is not the path of a volume")
        if sizes.get(item["path"]) != item["sizeBytes"] or item["path"] in unreadable:
            raise Damaged(
                f"{item['path']} is damaged: {unreadable.get(item['path'], 'wrong size')}"
            )
    return Backup(
        header,
        first["authority"],
        objects,
        contents["images"],
        contents["volumes"],
        contents["missing"],
        contents.get("missingFacts", {}),
    )


def _whole(found: Streams, expected: str) -> bytes:
    path, chunks = next(found, ("", iter(())))
    if path != expected:
        raise Damaged(f"it is not an edgek backup: {expected} is missing")
    data = bytearray()
    for chunk in chunks:
        data += chunk
        if len(data) > JSON_BYTES_MAX:
            raise Damaged(f"{path} is larger than {JSON_BYTES_MAX >> 20} MiB")
    return bytes(data)


class _Stream(io.RawIOBase):
    """Chunks as a file."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks, self._rest, self._size = chunks, memoryview(b""), 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._rest:
            self._rest = memoryview(next(self._chunks, b""))
            self._size += len(self._rest)
        count = min(len(buffer), len(self._rest))
        buffer[:count], self._rest = self._rest[:count], self._rest[count:]
        return count

    def finish(self) -> int:
        """Skip the rest, and return the size of the whole."""
        return self._size + sum(map(len, self._chunks))
