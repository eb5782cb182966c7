"""Keeps arriving blobs in files, and verifies them as they grow.

A file is read and verified again when a transfer resumes, so nothing needs to be synced. All
functions block, and raise OSError.
"""

from __future__ import annotations

import errno
import hashlib
import os
import shutil
import time
import zlib
from contextlib import suppress
from pathlib import Path

from edgek.errors import Unavailable
from edgek.host.runtime.interface import Blob

FREE_BYTES_MIN = 64 << 20  # left for the store, which is on the same disk
KEPT_S = 86_400.0  # after its last write, an unfinished transfer is given up
STEP_BYTES = 1 << 20
_GZIP = zlib.MAX_WBITS | 16


class Corrupt(Unavailable):
    """The bytes are not those that the digest names."""


class Incoming:
    """A blob that is arriving. `digest` is that of its uncompressed content."""

    def __init__(self, path: Path, digest: str, *, compressed: bool) -> None:
        self._path = path
        self._digest = digest
        self._compressed = compressed
        self._reset()

    def _reset(self) -> None:
        self.size = self.content_size = 0
        self._stored, self._content = hashlib.sha256(), hashlib.sha256()
        self._gzip = zlib.decompressobj(_GZIP)

    def resume(self) -> None:
        """Take in what an earlier attempt has left, unless it is damaged."""
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        with suppress(FileNotFoundError, Corrupt), self._path.open("rb") as file:
            os.utime(self._path)
            while data := file.read(STEP_BYTES):
                self._take(data)

    def append(self, data: bytes) -> None:
        if shutil.disk_usage(self._path.parent).free < FREE_BYTES_MIN:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self._take(data)
        with self._path.open("ab") as file:
            file.write(data)

    def verified(self) -> Blob | None:
        """The blob, if it is complete and correct."""
        whole = self._gzip.eof or not self._compressed
        if whole and f"sha256:{self._content.hexdigest()}" == self._digest:
            return Blob(self._path, f"sha256:{self._stored.hexdigest()}", self.size)
        return None

    def discard(self) -> Corrupt:
        """Start anew, and return the error to raise."""
        self._path.unlink(missing_ok=True)
        self._reset()
        return Corrupt(f"the bytes that it sent do not match {self._digest}")

    def _take(self, data: bytes) -> None:
        self._stored.update(data)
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


def sweep(directory: Path) -> None:
    """Remove what transfers left that nobody has resumed."""
    for path in directory.glob("*"):
        with suppress(OSError):
            if path.stat().st_mtime < time.time() - KEPT_S:
                path.unlink()
