"""Sends and receives the messages of `security/joining.py` on a trio stream, with a size limit.

A read consumes exactly one frame. Every failure raises a descriptive error. The caller's deadline
ends a stream that sends nothing or never finishes.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import trio

from edgek.cluster.security import joining
from edgek.errors import PeerUnavailable


async def send(stream: trio.abc.Stream, message: Mapping[str, Any]) -> None:
    """Raises PeerUnavailable when the other side is gone."""
    try:
        await stream.send_all(joining.frame(message))
    except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise gone(error) from error


async def receive(stream: trio.abc.Stream, bytes_max: int) -> dict[str, Any]:
    """Reads one message. Raises BadRequest if it is invalid, PeerUnavailable if none arrives."""
    head = await exactly(stream, joining.HEAD.size)
    return joining.parse(await exactly(stream, joining.length_of(head, bytes_max)))


async def exactly(stream: trio.abc.Stream, size: int) -> bytes:
    data = bytearray()
    while len(data) < size:
        try:
            part = await stream.receive_some(size - len(data))
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise gone(error) from error
        if not part:
            raise PeerUnavailable("read message: the peer closed the connection too early")
        data += part
    return bytes(data)


def gone(error: Exception) -> PeerUnavailable:
    cause = error.__cause__ or error
    return PeerUnavailable(f"talk to the peer: it closed the connection ({cause})")
