"""The messages between journals, and the sending of this host's events to one other host.

A message is its length in four bytes, and lines of `records.py`. Each is answered by one:

    entries, whose `kept_ms` counts from the sending     nothing
    a Question                                           entries, losses and Held
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import trio

from edgek.cluster.cache import hosts, part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal import records
from edgek.cluster.journal.records import Entry
from edgek.cluster.membership import Membership, Peer, State, View
from edgek.errors import BadRequest, EdgekError, PeerUnavailable
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

PROTOCOL = "edgek-events/1"  # ALPN
LEVEL = 8  # An older member is sent nothing, and is not asked.
MESSAGE_BYTES_MAX = 16 << 20  # A full journal has 2 MB, and as much again if its disk is full.
UNSENT_MAX = 1000  # While no host takes them, the oldest are only in this host's journal.
SEND_S = 3.0
RETRY_FIRST_S, RETRY_MAX_S = 1.0, 60.0
BROKEN = (OSError, EdgekError, trio.BrokenResourceError, trio.ClosedResourceError)
_HEAD_BYTES = 4

Dial = Callable[[Peer, str], Awaitable[trio.abc.Stream]]


async def send(stream: trio.abc.Stream, lines: bytes) -> None:
    await stream.send_all(len(lines).to_bytes(_HEAD_BYTES) + lines)


async def receive(stream: trio.abc.Stream) -> bytes:
    """Raises PeerUnavailable at the end of the stream, and BadRequest."""
    size = int.from_bytes(await _exactly(stream, _HEAD_BYTES))
    if size > MESSAGE_BYTES_MAX:
        raise BadRequest(f"read events: {size} bytes exceed the limit of {MESSAGE_BYTES_MAX}")
    return await _exactly(stream, size)


async def _exactly(stream: trio.abc.Stream, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        part = await stream.receive_some(min(size - len(data), 1 << 16))
        if not part:
            raise PeerUnavailable("read events: the peer closed the connection")
        data += part
    return bytes(data)


def holders(view: View, snapshot: Snapshot) -> list[Peer]:
    """Return the hosts that can keep this one's copy, the best first.

    Among equals, each host takes the next by name, which spreads the copies."""
    often_off = part_time.hosts(snapshot)
    return sorted(
        (it for it in view.others() if it.level >= LEVEL),
        key=lambda it: (
            it.state is not State.ALIVE or it.restarting,
            it.name in often_off,
            it.name < view.me,
        ),
    )


class Copier:
    """Sends on one connection, which stays open. `run` must be running."""

    def __init__(
        self,
        membership: Membership,
        snapshot: Callable[[], Snapshot],
        dial: Dial,
        running_ms: Callable[[], int],
    ) -> None:
        self._membership = membership
        self._snapshot = snapshot
        self._dial = dial
        self._running_ms = running_ms
        self._unsent: deque[Entry] = deque(maxlen=UNSENT_MAX)
        self._wakeup = trio.Event()
        self._stream: trio.abc.Stream | None = None
        self._connected_to = ""
        membership.listen(lambda _: self._wakeup.set() if self._unsent else None)

    def holder(self) -> str:
        """Return the host that gets the next event, or ""."""
        able = [it.name for it in holders(self._membership.view, self._snapshot())]
        return self._connected_to if self._connected_to in able else next(iter(able), "")

    def add(self, entry: Entry) -> None:
        view = self._membership.view
        if len(view.peers) > 1 or hosts.members(self._snapshot()) - {view.me}:
            self._unsent.append(entry)
            self._wakeup.set()

    async def run(self) -> None:
        pause_s = 0.0
        try:
            while True:
                able = holders(self._membership.view, self._snapshot()) if self._unsent else []
                self._wakeup = trio.Event()
                if not able:
                    await self._wakeup.wait()
                elif await self._send_unsent(able):
                    pause_s = 0.0
                else:
                    pause_s = next_backoff_s(pause_s, RETRY_FIRST_S, RETRY_MAX_S)
                    await trio.sleep(pause_s)
        finally:
            await self._disconnect()

    async def _send_unsent(self, able: Sequence[Peer]) -> bool:
        batch = list(self._unsent)
        self._unsent.clear()
        for peer in able:
            # An open connection may date from before that host's restart.
            for _ in range(2 if peer.name == self._connected_to else 1):
                if await self._send(peer, batch):
                    return True
        self._unsent = deque([*batch, *self._unsent], maxlen=UNSENT_MAX)
        return False

    async def _send(self, peer: Peer, batch: Sequence[Entry]) -> bool:
        if peer.name != self._connected_to:
            await self._disconnect()
        with trio.move_on_after(SEND_S), suppress(*BROKEN):
            if self._stream is None:
                self._stream = await self._dial(peer, PROTOCOL)
                self._connected_to = peer.name
            now_ms = self._running_ms()
            aged = (it._replace(kept_ms=it.kept_ms - now_ms) for it in batch)
            await send(self._stream, b"".join(map(records.encode, aged)))
            await receive(self._stream)
            return True
        log.debug("journal.not_sent node=%s", peer.name)
        await self._disconnect()
        return False

    async def _disconnect(self) -> None:
        stream, self._stream, self._connected_to = self._stream, None, ""
        if stream is not None:
            await trio.aclose_forcefully(stream)
