"""The redo journal's file, which is preallocated, appended to and synced.

This module holds the file descriptor and the append offset. `journal.py` defines the records, and
`journaled.py` decides when the space can be reused.

The file is filled with zeros to its full size before use, so syncing a record writes no file system
metadata. A sync was measured at 0.10 ms, against 0.22 ms (and 4 ms once in a hundred) for blocks
that were only reserved.
"""

from __future__ import annotations

import os
from pathlib import Path

from edgek.cluster.store.disk.journal import BLOCK_BYTES, check_header, encode_header
from edgek.util import atomic
from edgek.util.files import is_read_only

NAME = "journal"
JOURNAL_BYTES = 4 << 20  # a checkpoint is due at half; the rest is a reserve if that fails
ROOM_FACTOR = 16  # a journal is created only if this many times its size is free
_CHUNK_BYTES = 1 << 20


class JournalFile:
    """An open journal. Methods raise OSError, and a failure leaves `used` unchanged."""

    def __init__(self, fd: int, *, read_only: bool = False) -> None:
        self._fd = fd
        self._size = os.fstat(fd).st_size
        self._end = BLOCK_BYTES
        self._read_only = read_only

    @property
    def used(self) -> int:
        """Bytes of records."""
        return self._end - BLOCK_BYTES

    @property
    def room(self) -> int:
        """Bytes of records that still fit."""
        return 0 if self._read_only else self._size - self._end

    def read(self, generation: bytes) -> bytes:
        """Everything after the header, or b"" if it does not begin with `generation`. That is the
        case after a clean close, and saves 0.2 s of reading on an SD card."""
        if os.pread(self._fd, len(generation), BLOCK_BYTES) != generation:
            return b""
        return _read(self._fd, BLOCK_BYTES, self._size)

    def append(self, record: bytes) -> None:
        """Append a record, which is on disk when this returns (O_DSYNC)."""
        self._write(record, self._end)
        self._end += len(record)

    def rewind(self, used: int = 0) -> None:
        """Continue appending after the first `used` bytes of records."""
        self._end = BLOCK_BYTES + used

    def close(self) -> None:
        os.close(self._fd)

    def _write(self, data: bytes, at: int) -> None:
        while data:
            done = os.pwrite(self._fd, data, at)
            data, at = data[done:], at + done


def open_journal(folder: Path) -> JournalFile | None:
    """The folder's journal, or None. Raises OSError, or StoreUnavailable for a bad header."""
    read_only = is_read_only(folder)
    try:
        flags = os.O_RDONLY if read_only else os.O_RDWR | os.O_DSYNC
        fd = os.open(folder / NAME, flags | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    try:
        check_header(_read(fd, 0, BLOCK_BYTES))
    except BaseException:
        os.close(fd)
        raise
    return JournalFile(fd, read_only=read_only)


def make_journal(folder: Path) -> JournalFile | None:
    """Create a journal atomically. Returns None if the disk has too little free space."""
    disk = os.statvfs(folder)
    if disk.f_bavail * disk.f_frsize < ROOM_FACTOR * JOURNAL_BYTES:
        return None
    try:
        with atomic.draft(folder / NAME) as new:
            file = JournalFile(new.fileno())
            file._write(encode_header(), 0)
            for at in range(BLOCK_BYTES, JOURNAL_BYTES, _CHUNK_BYTES):
                file._write(bytes(min(_CHUNK_BYTES, JOURNAL_BYTES - at)), at)
    except OSError:
        return None  # the store works without a journal, and LMDB reports any disk error
    return open_journal(folder)


def _read(fd: int, start: int, stop: int) -> bytes:
    out = bytearray()
    while start + len(out) < stop:
        chunk = os.pread(fd, min(_CHUNK_BYTES, stop - start - len(out)), start + len(out))
        if not chunk:
            break
        out += chunk
    return bytes(out)
