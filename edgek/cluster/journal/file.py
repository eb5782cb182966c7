"""The journal's file. Every method blocks, and raises OSError."""

from __future__ import annotations

import os
from pathlib import Path

from edgek.cluster.journal import records
from edgek.cluster.journal.records import Mark
from edgek.util import atomic

NAME = "events.journal"  # in the state directory
_MARK = b'["m",'


class JournalFile:
    def __init__(self, path: Path) -> None:
        self._path = path
        self.size: int | None = None  # up to the end of the last whole line, once that is known

    def scan(self) -> Mark:
        """Find the end of what is whole, and return the last mark. It holds a line at a time."""
        last, whole, offset = b"", 0, 0
        try:
            with self._path.open("rb") as file:
                for line in file:
                    offset += len(line)
                    if line.endswith(b"\n") and records.is_whole(line[:-1]):
                        whole = offset
                        last = line if line.startswith(_MARK, records.BODY_AT) else last
        except FileNotFoundError:
            pass
        self.size = whole
        return next((it for it in records.decode(last).records if isinstance(it, Mark)), Mark())

    def read(self) -> bytes:
        try:
            return self._path.read_bytes()
        except FileNotFoundError:
            return b""

    def append(self, data: bytes) -> None:
        """The data replaces a torn tail, or what a failed append has left."""
        if self.size is None:
            self.scan()
        with open(os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            start = min(self.size or 0, os.fstat(file.fileno()).st_size)
            file.truncate(start)
            file.seek(start)
            file.write(data)
            file.flush()
            os.fdatasync(file.fileno())
        if not start:
            atomic.sync_directory(self._path.parent)
        self.size = start + len(data)

    def replace(self, data: bytes) -> None:
        self.size = None  # An error may come before or after the rename.
        atomic.write(self._path, data)
        self.size = len(data)
