"""Connections to the agents of other nodes, for transfers and for requests about copies."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any

import trio

from edgek.errors import PeerUnavailable
from edgek.storage.context import Context
from edgek.storage.copies import relay
from edgek.storage.worker import wire


class Peers:
    def __init__(self, context: Context) -> None:
        self._context = context

    @asynccontextmanager
    async def connect(self, offer: Mapping[str, Any], node: str) -> AsyncIterator[relay.End]:
        """Yield a connection to another node, on which the offer or request has been sent."""
        assert self._context.connect is not None, "only a member has another node"
        with self.while_reachable(node):
            stream = await self._context.connect(node)
            try:
                receiver = relay.Connection(stream)
                with suppress(trio.BrokenResourceError):  # The next read fails too.
                    await receiver.send(wire.message("offer", **offer))
                yield receiver
            finally:
                await trio.aclose_forcefully(stream)

    async def ask(self, node: str, request: Mapping[str, Any], what: str) -> wire.Message:
        """Return another node's answer to a request, or raise the error that it reports."""
        async with self.connect(request, node) as peer:
            return await relay.await_done(peer, what)

    @contextmanager
    def while_reachable(self, node: str) -> Iterator[None]:
        """Cancel the block and raise PeerUnavailable if the node becomes unreachable.

        TCP alone may wait for a dead host for a quarter of an hour.
        """
        cache = self._context.cache
        scope = trio.CancelScope()

        def look(_names: frozenset[str]) -> None:
            if node in cache.presence.away:
                scope.cancel()

        look(frozenset())
        with scope, cache.attending(look):
            yield
        if scope.cancelled_caught:
            hint = "try again when `edgek members` shows that it is back; the copy then resumes"
            raise PeerUnavailable(f"copy a volume: node {node} is unreachable", hint=hint)
