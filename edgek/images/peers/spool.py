"""Keeps arriving blobs in files, and verifies them as they grow.

A file is read and verified again when a transfer resumes, so nothing needs to be synced. All
functions block, and raise OSError.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import shutil
import time
import zlib
from contextlib import suppress
from pathlib import Path

from edgek.errors import Unavailable

FREE_BYTES_MIN = 64 << 20  # left for the store, which is on the same disk
KEPT_S = 86_400.0  # after its last write, an unfinished transfer is given up
STEP_BYTES = 512 << 10
PODMAN_TEMPORARY = Path("/var/tmp")
_GZIP = zlib.MAX_WBITS | 16


class Corrupt(Unavailable):
    """The bytes are not those that the digest names."""


class Incoming:
    """A blob that is arriving. `digest` is that of its uncompressed content."""

    def __init__(self, path: Path, digest: str, *, compressed: bool) -> None:
        self.path = path
        self._digest = digest
        self._compressed = compressed
        self.discards = 0
        self._reset()

    def _reset(self) -> None:
        self.size = self.content_size = 0
        self._content = hashlib.sha256()
        self._gzip = zlib.decompressobj(_GZIP)

    def resume(self) -> None:
        """Take in what an earlier attempt has left, unless it is damaged."""
        self.path.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileNotFoundError, Corrupt), self.path.open("rb") as file:
            os.utime(self.path)
            while data := file.read(STEP_BYTES):
                self._take(data)

    def append(self, data: bytes) -> None:
        if shutil.disk_usage(self.path.parent).free < FREE_BYTES_MIN:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._take(data)
        with self.path.open("ab") as file:
            file.write(data)

    def verified(self) -> bool:
        """Whether the blob is complete and correct."""
        whole = self._gzip.eof or not self._compressed
        return whole and f"sha256:{self._content.hexdigest()}" == self._digest

    def discard(self) -> Corrupt:
        """Start anew, and return the error to raise."""
        self.path.unlink(missing_ok=True)
        self.discards += 1  # only now, so that a new Reader cannot find the old file
        self._reset()
        return Corrupt(f"the bytes that it sent do not match {self._digest}")

    def _take(self, data: bytes) -> None:
        self.size += len(data)
        if not self._compressed:
            self._content.update(data)
            return
        if self._gzip.eof:
            raise self.discard()
        try:
            while not self._gzip.eof and (content := self._gzip.decompress(data, STEP_BYTES)):
                self._content.update(content)
                self.content_size += len(content)
                data = self._gzip.unconsumed_tail
        except zlib.error as error:
            raise self.discard() from error
        if self._gzip.unused_data:
            raise self.discard()


class Reader:
    """Unpacks a layer's file while it grows. It may run in another thread than the writer."""

    def __init__(self, incoming: Incoming) -> None:
        self._incoming, self._discards = incoming, incoming.discards
        self._offset = 0
        self._gzip = zlib.decompressobj(_GZIP)

    def read(self) -> bytes:
        """The next bytes, or none if no more have arrived. Raises Corrupt if the layer has been
        started anew."""
        content = self._unpack(self._gzip.unconsumed_tail)
        with suppress(FileNotFoundError), self._incoming.path.open("rb") as file:
            file.seek(self._offset)
            while not content and (data := file.read(STEP_BYTES // 2)):
                self._offset += len(data)
                content = self._unpack(data)
        return content

    def _unpack(self, data: bytes) -> bytes:
        if self._incoming.discards != self._discards:
            raise Corrupt("the layer was started anew")
        return self._gzip.decompress(data, STEP_BYTES)


def sweep(directory: Path) -> None:
    """Remove what transfers left that nobody has resumed, and the layers that this user's Podman
    was receiving at a power cut."""
    booted_at = time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)
    for path in PODMAN_TEMPORARY.glob("*storage*"):
        with suppress(OSError):
            is_left = (found := path.lstat()).st_uid == os.geteuid() and found.st_mtime < booted_at
            if is_left and re.fullmatch(r"(container_images_)?storage\d{6,10}", path.name):
                shutil.rmtree(path)
    for path in directory.glob("*"):
        with suppress(OSError):
            if path.stat().st_mtime < time.time() - KEPT_S:
                path.unlink()
