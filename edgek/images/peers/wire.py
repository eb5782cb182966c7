"""The edgek-images/1 protocol, in which one connection carries one blob.

The receiver sends {"image": ID, "digest": DIGEST, "offset": N}. The digest names the image's config
or one of its uncompressed layers, and layers are sent with gzip. The sender answers with these:

    {"about": {...}}   first: the image's "size" and "manifestType"
    {"bytes": N}       followed by N bytes of the blob; with 0, it only shows that the sender lives
    {"end": true}      the blob is complete
    {"refusal": {...}} at any time, instead of the rest
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import trio

from edgek.cluster.security import joining
from edgek.errors import BadRequest, PeerUnavailable

CHUNK_BYTES = 256 << 10
MESSAGE_BYTES_MAX = 16 << 10
SILENCE_S = 30.0  # then the other side counts as gone
HEARTBEAT_S = 5.0


class Channel:
    """Methods raise PeerUnavailable or BadRequest. Several tasks may send."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self._stream = stream
        self._sending = trio.Lock()

    async def send(self, message: Mapping[str, Any], data: bytes = b"") -> None:
        try:
            async with self._sending:
                await self._stream.send_all(joining.frame(message) + data)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise PeerUnavailable("the connection broke") from error

    async def message(self) -> dict[str, Any]:
        head = await self._exactly(joining.HEAD.size)
        found = joining.parse(await self._exactly(joining.length_of(head, MESSAGE_BYTES_MAX)))
        if isinstance(refusal := found.get("refusal"), dict):
            raise PeerUnavailable(str(refusal.get("message")))
        return found

    async def chunk(self) -> bytes | None:
        """The next bytes of the blob, which may be none, or None at its end."""
        message = await self.message()
        if message.get("end"):
            return None
        size = message.get("bytes")
        if not isinstance(size, int) or not 0 <= size <= CHUNK_BYTES:
            raise BadRequest("it sent an unexpected message")
        return await self._exactly(size)

    async def _exactly(self, size: int) -> bytes:
        data = bytearray()
        while len(data) < size:
            try:
                with trio.fail_after(SILENCE_S):
                    part = await self._stream.receive_some(size - len(data))
            except trio.TooSlowError as error:
                raise PeerUnavailable(f"it sent nothing for {SILENCE_S:g} s") from error
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                raise PeerUnavailable("the connection broke") from error
            if not part:
                raise PeerUnavailable("it closed the connection")
            data += part
        return bytes(data)
