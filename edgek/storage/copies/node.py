"""One node's copies with all that works on them, and the requests between nodes about copies."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Any

import trio

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.kinds.persistentvolume import FROM_COPY, PersistentVolume
from edgek.errors import Conflict, EdgekError
from edgek.storage.context import Context
from edgek.storage.copies import relay
from edgek.storage.copies.checks import CopyChecks
from edgek.storage.copies.interface import (
    Copy,
)
from edgek.storage.copies.peers import Peers
from edgek.storage.copies.receiving import Receiving
from edgek.storage.copies.sending import Sending
from edgek.storage.copies.store import (
    CopyStore,
)
from edgek.storage.local.directories import Directories
from edgek.storage.worker import wire

OFFER_TIMEOUT_S = 30.0
STARTING_S = 30.0  # for which an offer waits for a host that has just booted

PrepareMove = Callable[[PersistentVolume, bool], Awaitable[None]]  # see `FolderRestore`


class NodeCopies(CopyStore):
    """Methods raise an EdgekError that names the cause and the remedy."""

    def __init__(
        self, context: Context, volumes: Directories, prepare_move: PrepareMove | None = None
    ) -> None:
        super().__init__(context, volumes)
        self._prepare_move = prepare_move
        self._receiving = Receiving(context, volumes, self)
        self.peers = Peers(context)
        self.checks = CopyChecks(self, self._me)
        self.send = Sending(context, volumes, self.workers, self.peers, self._receiving).send
        self.serve_results: Callable[[wire.Message, str, relay.Connection], Awaitable[None]]
        self.serve_inputs: Callable[[wire.Message, str, relay.Connection], Awaitable[None]]

    def freeze(
        self, volume: PersistentVolume, limit_s: float
    ) -> AbstractAsyncContextManager[object]:
        """Freeze the containers that mount the volume, start no others, and pause their probes.

        They thaw at the end of the block or after `limit_s`, even if the agent dies. The block
        raises Unavailable if they thawed before its end.
        """
        from edgek.storage.copies.freeze import freeze

        return freeze(self._context, volume, limit_s)

    def freeze_together(
        self, volumes: Sequence[PersistentVolume], limit_s: float
    ) -> AbstractAsyncContextManager[object]:
        """As `freeze`, for several local volumes of one namespace. Of a project with a history, it
        freezes all containers on this node."""
        from edgek.storage.copies.freeze import freeze_together

        return freeze_together(self._context, volumes, limit_s)

    async def ask_to_prepare(self, successor: PersistentVolume, *, has_arrived: bool) -> None:
        """Have a move's target node prepare the folder for a new volume that is not stored yet."""
        node = successor.node()
        request = {
            "name": successor.metadata.annotations[FROM_COPY],
            "successor": unstructure(successor),
            "has_arrived": has_arrived,
        }
        if node == self._me:
            await self._prepare_folder(request)
        else:
            await self.peers.ask(node, request, f"prepare node {node}")

    async def switch(
        self, node: str, names: Sequence[str], point: str, unchanged: Sequence[Copy] = ()
    ) -> None:
        """Have another node commit the versions of these replicas that are staged for the restore
        point, after staging those that were `unchanged`. If this fails, that node has committed all
        of them or none."""
        skipped = {copy.name: {copy.same_as: copy.taken_at} for copy in unchanged}
        request = {"switch": names, "point": point, "unchanged": skipped}
        await self.peers.ask(node, request, f"complete the copies on node {node}")

    async def serve(self, stream: trio.abc.Stream, node: str) -> None:
        """Answer another member's request, or receive the copy that it offers."""
        sender = relay.Connection(stream)
        try:
            with trio.move_on_after(OFFER_TIMEOUT_S) as waiting:
                offer = await relay.Frames(sender, "receive a volume").message()
            if waiting.cancelled_caught:
                return
            with trio.move_on_after(STARTING_S):
                await self._context.pods.adopted.wait()  # Podman's namespaces exist by then.
            await self._answer(offer, node, sender)
        except EdgekError as error:
            await relay.refuse(sender, error)

    async def _answer(self, offer: wire.Message, node: str, sender: relay.Connection) -> None:
        if "results" in offer:
            await self.serve_results(offer, node, sender)
        elif "inputs" in offer:
            await self.serve_inputs(offer, node, sender)
        elif "successor" in offer:
            await self._prepare_folder(offer)
            await relay.confirm(sender)
        elif "switch" in offer:
            await self._receiving.switch(offer["switch"], offer["point"], offer["unchanged"])
            await relay.confirm(sender)
        elif "check" in offer:
            await relay.confirm(sender, answer=await self.checks.answer(offer))
        else:
            with self.peers.while_reachable(node):
                await self._receiving.from_peer(offer, node, sender)

    async def _prepare_folder(self, request: Mapping[str, Any]) -> None:
        """Do what `ask_to_prepare` asks for. Like a transfer, it ends when its copy changes."""
        successor = structure_lenient(request["successor"])
        assert isinstance(successor, PersistentVolume)
        assert self._prepare_move is not None
        name = request["name"]
        with self.exclusive(name) as scope:
            await self._prepare_move(successor, request["has_arrived"])
        if scope.cancelled_caught:
            raise Conflict(f"use the copy {name}: it was removed or sent anew")
