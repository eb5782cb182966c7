"""What the handlers of volumes and backups share."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.errors import Conflict, EdgekError, PeerUnavailable
from edgek.network import pacing
from edgek.server.context import Context
from edgek.server.http.messages import Query, Request, Send, Stream
from edgek.storage.operations.snapshots import Reporter
from edgek.util import progress

PROGRESS_S = 0.25
T = TypeVar("T")


def claim_of(query: Query) -> ObjectKey:
    return ObjectKey("PersistentVolumeClaim", query.get("namespace", "default"), query.get("claim"))


def subject_of(query: Query) -> ObjectKey:
    """Return the key of the query's `volume`, or else of its claim."""
    name = query.get("volume")
    return ObjectKey("PersistentVolume", "", name) if name else claim_of(query)


def given(query: Query, name: str) -> str | None:
    return next(iter(query.all(name)), None)


def is_elsewhere(context: Context, request: Request, node: str, what: str) -> bool:
    """Return whether the request must be forwarded. Raises if that is impossible."""
    if elsewhere := node != context.config.node_name:
        require_reachable(context, node, what, request.peer.node)
    return elsewhere


def require_reachable(context: Context, node: str, what: str, asked_by: str) -> None:
    if asked_by:
        raise Conflict(f"the nodes do not agree yet where {what} is", hint="try again")
    if context.remote is None or node in context.cache.snapshot.presence.away:
        raise PeerUnavailable(
            f"{what} is on node {node}, which is unreachable",
            hint="try again when `edgek members` shows that the node is back",
        )


def pacer_of(context: Context, request: Request, *, forwarded: bool = False) -> pacing.Pacer:
    """The node's own limit applies only to data that leaves or enters it."""
    is_remote = forwarded or request.peer.node or request.peer.address
    return pacing.of_node(context.config) if is_remote else pacing.Pacer()


def record(op: str, **fields: object) -> bytes:
    return json.dumps({"op": op, **fields}).encode() + b"\n"


async def outcome(work: Callable[[], Awaitable[Document]]) -> bytes:
    try:
        return record("done", **await progress.with_warnings(work()))
    except EdgekError as error:
        facts = {"facts": error.facts} if error.facts else {}
        return record("error", message=error.message, hint=error.hint, **facts)


def recorded(work: Callable[[Records], Awaitable[Document]]) -> Stream:
    """Answer with the records that `work` sends, and then with "done" or "error"."""

    async def produce(send: Send) -> None:
        await send(await outcome(lambda: work(Records(send))))

    return Stream(produce, "application/octet-stream", paged=True)


class Records(Reporter):
    """Sends the records of `storage/files/records.py`."""

    def __init__(self, send: Send) -> None:
        self._send, self._turn = send, trio.Lock()

    async def say(self, op: str, **fields: object) -> None:
        async with self._turn:
            await self._send(record(op, **fields))

    async def data(self, data: bytes) -> None:
        async with self._turn:
            await self._send(record("data", size=len(data)) + data)

    async def working(self, phase: str, work: Callable[[], Awaitable[T]]) -> T:
        """Report progress during `work`. This also keeps the client's connection alive."""
        result: T | EdgekError
        self.progress, finished = None, trio.Event()

        async def report() -> None:
            """It is not cancelled, because a TLS stream cannot be used after a cancelled send."""
            with suppress(trio.BrokenResourceError):  # The client has left, which cancels this.
                while True:
                    now = self.progress or (steps[-1] if steps else None)
                    counts = {"done": now.done_bytes, "total": now.total_bytes} if now else {}
                    await self.say("progress", phase=(now and now.phase) or phase, **counts)
                    with trio.move_on_after(PROGRESS_S):
                        await finished.wait()
                        return

        with progress.followed() as steps:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(report)
                try:
                    result = await work()
                except EdgekError as error:
                    result = error
                finished.set()
        if isinstance(result, EdgekError):
            raise result
        return result
