"""The stream between the two workers of a transfer: JSON messages, and runs of plain bytes.

After an `offer` between the agents, the receiver leads. The sender's agent reads along: it pauses
the volume from the last `list` until `commit`, and takes `progress`, `done` and `error`.

    list      has a run of digests, and is answered with `pages` or `changes`: `listing_exchange.py`
    hold      has a run of paths, and is answered with those that can be fetched after `commit`
    fetch     has a run of JSON, with the sums of each path, and is answered with a run for each
    commit    is answered with the time of the last listing, or with `again`

If the volume was not paused after all, the sender's agent gives its worker `again` in place of
`commit`, and the receiver then makes another last pass. A receiver of version 4 takes any answer as
consent, so the agent does this only if `commit` names a later version.
"""

from __future__ import annotations

import json
import os
import struct
import sys
from collections.abc import Callable, Iterator
from typing import IO, Any

VERSION = 5  # in the offer and in `commit`
OLDEST_VERSION = 4  # that of 2026.12.6; an offer of a lower one is refused
HEAD = struct.Struct(">?I")  # whether it is a message, and its length
CHUNK_BYTES = 256 << 10
FRAME_BYTES_MAX = 4 * CHUNK_BYTES

Message = dict[str, Any]

# A file's run is empty if it is gone. It is a LINK to a name that was sent before, or else has any
# EXTENDED attributes, the ENTRY, the pieces that differ, and CHANGED if it changed meanwhile. In
# place of its path, the entry has that other name, a symlink's target or a device's number. An
# EXTENDED frame without a value names what was not read.
LINK, EXTENDED, ENTRY, CHANGED = b"L", b"X", b"E", b"C"
PIECE = struct.Struct(">QI")  # offset and length; the data follows unless it is zeros


class Failed(Exception):
    """The arguments are a message and a hint for the user."""


class Denied(Failed):
    """A failure that a grant of the folder would fix."""


def message(do: str, **fields: Any) -> bytes:
    """Encode a message of the type `do` as a frame."""
    return frame(True, json.dumps({"do": do, **fields}).encode())


def frame(is_message: bool, data: bytes) -> bytes:
    """Return the data with a frame's header before it."""
    return HEAD.pack(is_message, len(data)) + data


def take_frame(buffer: bytearray) -> bytes:
    """Remove the first frame from a buffer and return it, or nothing if it is not whole yet."""
    if len(buffer) < HEAD.size:
        return b""
    size = HEAD.size + HEAD.unpack_from(buffer)[1]
    if len(buffer) < size:
        return b""
    first = bytes(buffer[:size])
    del buffer[:size]
    return first


class Wire:
    """A worker's stdin and stdout, or else a buffered `source` and a function that writes."""

    def __init__(
        self, source: IO[bytes] | None = None, write: Callable[[bytes], int] | None = None
    ) -> None:
        self._source = source
        self._write_some = write or (lambda data: os.write(1, data))
        self._queued = bytearray()

    def send(self, do: str, **fields: Any) -> None:
        """Send a message of the type `do`."""
        self._write(message(do, **fields))

    def receive(self) -> Message:
        """Read the next frame, which must be a message."""
        return dict(json.loads(self._read(True)))

    def write(self, data: bytes) -> None:
        """Send bytes as one frame of the current run."""
        if data:
            self._write(frame(False, data))

    def end(self) -> None:
        """End a run of bytes."""
        self._write(frame(False, b""))

    def write_run(self, data: bytes) -> None:
        """Send bytes as a whole run, including its end."""
        for start in range(0, len(data), CHUNK_BYTES):
            self.write(data[start : start + CHUNK_BYTES])
        self.end()

    def queue(self, data: bytes) -> None:
        """Like `write`, or `end` without data, but small frames wait for others until `flush`."""
        self._queued += frame(False, data)
        if len(self._queued) >= CHUNK_BYTES:
            self.flush()

    def flush(self) -> None:
        """Send the queued frames."""
        self._write(bytes(self._queued))
        self._queued.clear()

    def chunks(self) -> Iterator[bytes]:
        """Yield the data of each incoming frame, up to the end of the run."""
        while data := self._read(False):
            yield data

    def _write(self, frames: bytes) -> None:
        """Write whole frames."""
        while frames:
            frames = frames[self._write_some(frames) :]

    def _read(self, is_message: bool) -> bytes:
        """Return the next frame's data. Raises Failed if it is incomplete or of the wrong kind."""
        source = self._source or sys.stdin.buffer
        head = source.read(HEAD.size)
        if len(head) == HEAD.size:
            kind, length = HEAD.unpack(head)
            if kind == is_message and length <= FRAME_BYTES_MAX:
                data = source.read(length)
                if len(data) == length:
                    return data
        raise Failed("the stream from the other side broke off", "try again")
