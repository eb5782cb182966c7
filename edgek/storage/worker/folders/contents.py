"""Compares a replica's contents with the live files, in pieces, by their digests.

`digests` runs on the replica's node, and `compare` gets its answer on the volume's node. Neither
writes anything. A piece's path and offset decide in which tenth it is.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
import signal
import stat
import time
import zlib
from collections.abc import Iterator, Sequence
from contextlib import chdir, suppress
from typing import Any

from edgek.storage.worker import attributes, blocks, host, listing, wire
from edgek.storage.worker.folders.open_files import has_writer
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer.generation import Records, complete, locked

PIECE_BYTES = 8 << 20
STEP_S = 5.0  # A pass and a promotion wait for this long at most.

Piece = Sequence[Any]  # a path in the volume, offset, length, digest, and the listed version


def digests(
    place: str, tenth: int | None, only: Sequence[Piece] | None, after: Piece | None
) -> list[Piece]:
    """Return the replica's next pieces `after` one, or none at its end. `tenth` and `only` choose
    among them."""
    wanted = {(listing.path_of(path), offset) for path, offset in only or ()}
    start = (listing.path_key(listing.path_of(after[0])), after[1]) if after else (b"", 0)
    pieces = list[Piece]()
    room = wire.FRAME_BYTES_MAX // 2
    with locked(place), chdir(complete(place)):
        deadline = time.monotonic() + STEP_S
        for entry, offset in _stable_pieces():
            is_in_tenth = tenth in (None, (zlib.crc32(entry.path) + offset // PIECE_BYTES) % 10)
            is_chosen = is_in_tenth if only is None else (entry.path, offset) in wanted
            if not is_chosen or (listing.sort_key(entry), offset) <= start:
                continue
            if not _is_as_listed(entry):
                continue  # The comparison with the listing reports it.
            digest = _digest(entry.path, offset, from_disk=True)
            name = os.fsdecode(entry.path[len(ROOT) + 1 :])
            pieces.append((name, offset, min(PIECE_BYTES, entry.size - offset), digest, entry[1:8]))
            room -= len(json.dumps(pieces[-1]))
            if room < 0 or time.monotonic() > deadline:
                break
    return pieces


def _is_as_listed(entry: Entry) -> bool:
    """Return whether a stored file has its type, size and time. Its owner may have been skipped."""
    status = listing.lstat(entry.path)
    if status is None or not stat.S_ISREG(status.st_mode):
        return False
    return attributes.with_access_of(status, entry).describes(status)


def _stable_pieces() -> Iterator[tuple[Entry, int]]:
    """Yield the entry and offset of each piece that the next pass would not read anyway."""
    records = Records(".")
    unsure = records.unsure()
    for entry in records.entries():
        if stat.S_ISREG(entry.mode) and not entry.unstable and entry.path not in unsure:
            yield from ((entry, offset) for offset in range(0, entry.size, PIECE_BYTES))


def compare(source: str, pieces: Sequence[Piece]) -> list[str]:
    """Return how each piece relates to the live file: "same", "differs", "changed" or "open"."""
    host.confine(data=source)
    os.chdir(host.SCRATCH)
    signal.signal(signal.SIGIO, signal.SIG_IGN)  # It is sent if a program opens a leased file.
    return [_outcome(listing.path_of(path), *rest) for path, *rest in pieces]


def _outcome(path: bytes, offset: int, _length: int, digest: str, version: Sequence[int]) -> str:
    def is_unchanged() -> bool:
        status = listing.lstat(path)
        return status is not None and listing.entry(path, status)[1:8] == tuple(version)

    if not is_unchanged():
        return "changed"
    try:
        if digest and _digest(path, offset) == digest:
            return "same"
    except BlockingIOError:  # A file server has a lease on it.
        return "open"
    if has_writer(os.fsdecode(path)):
        return "open"
    return "differs" if is_unchanged() else "changed"


def _digest(path: bytes, offset: int, *, from_disk: bool = False) -> str:
    """Return a piece's digest, or "" if it cannot be read. A hole counts as zeros."""
    end = offset + PIECE_BYTES
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            with suppress(PermissionError):
                fcntl.fcntl(file, fcntl.F_SETFL, os.O_NOATIME)
            if from_disk:
                os.posix_fadvise(file.fileno(), offset, PIECE_BYTES, os.POSIX_FADV_DONTNEED)
            is_hole = blocks.next_data(file.fileno(), offset, end) >= end
            file.seek(offset)
            data = b"" if is_hole else file.read(PIECE_BYTES)
    except OSError as error:
        if isinstance(error, BlockingIOError):
            raise
        return ""
    return hashlib.sha256(data.rstrip(b"\0")).hexdigest()[:32]
