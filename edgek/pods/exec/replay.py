"""Gives a client that attaches late the output that it has missed, from the container's log.

conmon logs each piece of output under one timestamp, and then sends it to its clients as a packet.
The log's size is noted before the client connects, and all up to there is replayed at once. What is
logged until conmon accepts the client is replayed when its first packet shows where that ends.
Source: conmon, src/ctr_stdio.c and src/ctr_logging.c.
"""

from __future__ import annotations

from collections import deque
from itertools import groupby

from edgek.pods.exec.attach import Attached
from edgek.pods.logs.reader import CHUNK_BYTES, LogFile

Output = tuple[int, bytes]  # a channel and its data

GAP_BYTES_MAX = 1 << 20  # conmon accepts a client after a few pieces at most.
_CHANNELS = {b"stdout": 1, b"stderr": 2}


class Replayed:
    """The server's `ExecSession` for a main process, with its output from the start."""

    def __init__(self, log: LogFile) -> None:
        self.live: Attached | None = None  # It stays None if the program has ended.
        self._log = log
        self._logged = log.size()
        self._unparsed = b""
        self._ready = deque[Output]()
        self._has_caught_up = False

    async def __aenter__(self) -> Replayed:
        return self

    async def __aexit__(self, *exc: object) -> None:
        self._log.close()
        if self.live is not None:
            self.live.close()

    async def send_stdin(self, data: bytes) -> None:
        if self.live is not None:
            await self.live.send_stdin(data)

    async def close_stdin(self) -> None:
        if self.live is not None:
            await self.live.close_stdin()

    async def resize(self, width: int, height: int) -> None:
        if self.live is not None:
            await self.live.resize(width, height)

    async def wait(self) -> int:
        return 0

    async def receive(self) -> Output | None:
        """None when the program has ended."""
        while not self._ready:
            if self._log.at < self._logged:
                self._ready += await self._read(min(CHUNK_BYTES, self._logged - self._log.at))
                continue
            packet = await self.live.receive() if self.live is not None else None
            if self._has_caught_up:
                return packet
            self._has_caught_up = True
            if packet is None:
                self._logged = self._log.size()
                continue
            later = await self._read(min(GAP_BYTES_MAX, self._log.size() - self._log.at))
            if packet in later:
                self._ready += later[: later.index(packet)]
            self._ready.append(packet)
        return self._ready.popleft()

    async def _read(self, length: int) -> list[Output]:
        """Return the pieces of output in the log's next bytes."""
        data = await self._log.read_cold(max(length, 0), self._log.at)
        self._log.at += length
        *lines, self._unparsed = (self._unparsed + data).split(b"\n")
        records = (fields for line in lines if len(fields := line.split(b" ", 3)) == 4)
        pieces = []
        for (_, stream), same in groupby(records, key=lambda fields: fields[:2]):
            text = b"".join(part + b"\n" if tag == b"F" else part for _, _, tag, part in same)
            pieces.append((_CHANNELS.get(stream, 1), text))
        return pieces
