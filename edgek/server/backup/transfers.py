"""Both ends of the answer of a member that sends something to a repository, which may take days.

It consists of JSON lines with the progress, and then one with the result or the error. Spaces
before a line show that the member is alive.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

import orjson
import trio

from edgek.api.document import Document
from edgek.errors import EdgekError, PeerUnavailable, Unavailable
from edgek.server.http.messages import Send, Stream
from edgek.storage.backup.context import Progress
from edgek.util.tasks.nursery import tasks

ALIVE_S = 30.0
SILENCE_S = 180.0
LINE_BYTES_MAX = 1 << 16
_ALIVE = b" "


def answer(work: Callable[[Progress], Awaitable[Document]], content_type: str) -> Stream:

    async def produce(send: Send) -> None:
        sending = trio.Lock()

        async def send_whole(data: bytes) -> None:
            with suppress(trio.BrokenResourceError):  # The leader has left, which cancels this.
                async with sending:
                    await send(data)

        async def keep_alive() -> None:
            while True:
                await trio.sleep(ALIVE_S)
                await send_whole(_ALIVE)

        async def show(*progress: object) -> None:
            await send_whole(orjson.dumps({"progress": progress}) + b"\n")

        await send(_ALIVE)
        async with tasks() as nursery:
            nursery.start_soon(keep_alive)
            try:
                result = await work(show)
            except EdgekError as error:
                result = {"error": str(error), "facts": error.facts}
            await send_whole(orjson.dumps(result) + b"\n")

    return Stream(produce, content_type)


async def follow(
    receive: Callable[[Send], Awaitable[None]], node: str, show: Progress | None
) -> Document:
    """Pass on the progress of the answer that `receive` reads, and return its result. Raises the
    member's error, or PeerUnavailable if the member falls silent."""
    result: Document = {"error": "it ended the connection"}
    rest = b""
    silence = trio.move_on_after(SILENCE_S)

    async def take(data: bytes) -> None:
        nonlocal result, rest
        silence.relative_deadline = SILENCE_S
        *lines, rest = (rest + data).lstrip(_ALIVE).split(b"\n")
        if len(rest) > LINE_BYTES_MAX:
            raise PeerUnavailable(f"ask node {node}: a line is over {LINE_BYTES_MAX} bytes")
        for record in map(orjson.loads, lines):
            if "progress" not in record:
                result = record
            elif show:
                await show(*record["progress"])

    with silence:
        await receive(take)
    if silence.cancelled_caught:
        raise silent(node)
    if "error" in result:
        raise Unavailable(result["error"]).with_facts(**result.get("facts", {}))
    return result


def silent(node: str) -> PeerUnavailable:
    """Return the error for a member that has stopped in the middle of its answer."""
    message = f"ask node {node}: it has not answered for {SILENCE_S:.0f} s"
    return PeerUnavailable(message, hint="check that host and its network")
