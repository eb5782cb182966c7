"""The agent's part of uploads and fetches of inputs. It relays the stream of `sender.py`.

A host that lacks a tree makes an offer to another member, with the tree's owner and digest. That
one answers `lacks`, or else `queued`. When it has time, it says `has` and sends the tree.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import trio

from edgek.api.core import Namespace
from edgek.api.results import NoRoom
from edgek.cluster.cache import hosts
from edgek.errors import BadRequest, Conflict, EdgekError, PeerUnavailable, Unavailable
from edgek.host.runtime.exec.nsexec import Session
from edgek.network import pacing
from edgek.storage.context import Context
from edgek.storage.copies import relay
from edgek.storage.copies.peers import Peers
from edgek.storage.inputs import on_disk, rules
from edgek.storage.inputs.interface import InputsAway, InputsLost, Progress
from edgek.storage.inputs.store import TreeStore
from edgek.storage.programs import python_module
from edgek.storage.worker import wire
from edgek.util import atomic
from edgek.util.tasks.nursery import tasks

VERSION = 1  # of the stream; it is in the offer
ANSWER_S = 45.0  # for a member to say whether it has a tree; one that has just booted waits 30 s
SENDING_MAX = 6  # trees at once from one host; the other members wait
_RECORD_BYTES = 16 << 10  # the most that one read of TLS returns
_GATHER_S = 0.01
_PROGRAM = "edgek.storage.inputs.program"

Start = Callable[[Sequence[str]], Awaitable[Session]]  # `Workers.start_program`


class Sender(Protocol):
    """A laptop, or another member."""

    async def receive(self) -> bytes | None: ...
    async def send(self, message: bytes) -> None: ...


class NodeInputs:
    """Implements `interface.Inputs`. Methods raise an EdgekError with the cause and the remedy."""

    def __init__(self, context: Context, start: Start) -> None:
        self._context = context
        self._start = start
        self._me = context.config.node_name
        self._peers = Peers(context)
        self._watchers: list[tuple[Path, Progress]] = []  # the callers of `ensure`, by their tree
        self._senders = trio.Semaphore(SENDING_MAX)
        self.store = TreeStore(context, start)

    async def ensure(self, namespace: str, digest: str, progress: Progress) -> Path:
        tree = self._tree(namespace, digest)
        watcher = tree, progress
        self._watchers.append(watcher)
        try:
            with self.store.holding(tree):
                if not tree.exists():
                    async with self.store.turn(tree.parent):
                        if not tree.exists():
                            await self._fetch(namespace, tree)
        finally:
            self._watchers.remove(watcher)
        return tree / on_disk.FILES

    async def upload(
        self, namespace: str, digest: str, size_bytes: int, sender: Sender, pacer: pacing.Pacer
    ) -> None:
        """Return once the tree is whole and synced, and this host keeps it for its Job."""
        tree = self._tree(namespace, digest)
        found = self._context.snapshot.get(Namespace, "", namespace)
        if found is not None and found.metadata.deletion_timestamp is not None:
            raise Conflict(f"send the inputs: namespace {namespace} is being terminated")
        what = f"send the inputs to node {self._me}"
        await self._context.pods.adopted.wait()  # Podman's namespaces exist by then.
        try:
            with self.store.holding(tree):
                if not tree.exists():
                    async with self.store.turn(tree.parent):
                        if not tree.exists():
                            await self.store.make_room(size_bytes, sparing=tree.parent)
                            quota = self._quota(namespace, tree.parent)
                            await self._receive(what, tree, sender, pacer, quota)
                await trio.to_thread.run_sync(atomic.write, tree / on_disk.UPLOADED, b"")
        except OSError as error:
            raise Unavailable(f"{what}: {error.strerror}") from error

    def _tree(self, namespace: str, digest: str) -> Path:
        if not on_disk.DIGEST.fullmatch(digest):
            raise BadRequest("the digest of inputs is `sha256:` and 64 hexadecimal digits")
        return on_disk.tree_path(self.store.owner(namespace), digest)

    def _quota(self, namespace: str, owner: Path) -> wire.Message:
        """Return the fields of a receiver's `Order` that say what the quota leaves."""
        left = rules.allowance(namespace, self._context.snapshot)
        if left is None:
            return {}
        counted = self.store.counted(owner)
        return {"quota": left.quota, "quota_bytes": left.size_bytes, "counted": counted}

    async def _fetch(self, namespace: str, tree: Path) -> None:
        """Get the tree from the first member that has it."""
        snapshot = self._context.snapshot
        away = list[str]()
        failures = list[EdgekError]()
        for node in rules.holders(namespace, snapshot, self._me):
            if node == self._me:
                continue
            if not hosts.is_reachable(node, snapshot):
                away.append(node)
                continue
            try:
                if await self._fetch_from(node, tree):
                    return
            except NoRoom:
                raise
            except PeerUnavailable:
                away.append(node)
            except EdgekError as error:
                failures.append(error)
        if failures:
            raise failures[0]
        if away:
            raise InputsAway(tuple(away))
        if snapshot.presence.behind or hosts.awaits_members(snapshot, self._context.config):
            raise Unavailable(f"node {self._me} does not know all hosts yet")
        raise InputsLost

    async def _fetch_from(self, node: str, tree: Path) -> bool:
        """Return False if the member lacks the tree."""
        what = f"fetch them from node {node}"
        offer = {"inputs": VERSION, "owner": tree.parent.name, "digest": on_disk.digest_of(tree)}
        with trio.move_on_after(ANSWER_S) as waiting:
            async with self._peers.connect(offer, node) as peer:
                assert isinstance(peer, relay.Connection)
                answers = relay.Frames(peer, what)
                answer = await answers.message()
                waiting.deadline = float("inf")
                if answer["do"] == "queued":
                    answer = await answers.message()  # Nothing follows this one unasked.
                if answer["do"] == "error":
                    raise relay.error_of(what, answer)
                if answer["do"] == "lacks":
                    return False
                await self.store.make_room(answer["size"], sparing=tree.parent)
                try:
                    await self._receive(what, tree, peer, pacing.of_node(self._context.config), {})
                except NoRoom:
                    await self.store.make_room(answer["size"])  # The next attempt has no basis.
                    raise
                except EdgekError as error:
                    await relay.refuse(peer, error)  # The other host then checks its own tree.
                    with trio.move_on_after(relay.LINGER_S):
                        await _drain(peer)
                    raise
                await relay.confirm(peer)
                return True
        raise PeerUnavailable(f"{what}: it did not answer")

    async def _receive(
        self, what: str, tree: Path, sender: Sender, pacer: pacing.Pacer, quota: wire.Message
    ) -> None:
        """Run the receiver of a tree to its end. The caller has the namespace's turn."""
        order = {"owner": str(tree.parent), "digest": on_disk.digest_of(tree), **quota}
        order["reserve_bytes"] = self.store.reserve_bytes()
        done_bytes = total_bytes = 0

        async def inward() -> None:
            nonlocal done_bytes
            with suppress(trio.BrokenResourceError):  # Its failure tells why.
                await worker.send(wire.message("receive", **order))
                while data := await _gather(sender):
                    await pacer.pace(len(data))
                    await worker.send(data)
                    done_bytes = min(done_bytes + len(data), total_bytes)
                    for watched, progress in self._watchers:
                        if watched == tree:
                            progress(done_bytes, total_bytes)
                await session.close_stdin()

        with self.store.holding(tree.parent):
            async with await self._start(python_module(_PROGRAM)) as session, tasks() as nursery:
                worker = relay.Worker(session)
                nursery.start_soon(inward)
                frames = relay.Frames(worker, what)
                while (found := await frames.next())[0].get("do") != "done":
                    message, frame = found
                    if message.get("do") == "fetch":
                        done_bytes, total_bytes = message["done"], message["total"]
                    with suppress(trio.BrokenResourceError):  # `inward` then ends the worker.
                        await sender.send(frame)

    async def serve(self, offer: wire.Message, node: str, receiver: relay.Connection) -> None:
        """Send a tree to the member that asks for it, if this host has it."""
        if offer["inputs"] != VERSION:
            raise Conflict("the nodes copy inputs differently", hint="give both the same version")
        if not (
            on_disk.OWNER.fullmatch(offer["owner"]) and on_disk.DIGEST.fullmatch(offer["digest"])
        ):
            raise BadRequest("these are not the names of inputs")
        tree = on_disk.tree_path(self.store.top / offer["owner"], offer["digest"])
        if not tree.exists():
            with suppress(trio.BrokenResourceError), trio.move_on_after(relay.LINGER_S):
                await receiver.send(wire.message("lacks"))
                await _drain(receiver)
            return
        with self.store.holding(tree), self._peers.while_reachable(node):
            with suppress(trio.BrokenResourceError):  # The next read fails too.
                await receiver.send(wire.message("queued"))
            async with self._senders:
                failure = await self._send(tree, receiver)
        if isinstance(failure, Conflict):
            with suppress(OSError):
                await self.store.discard(tree)

    async def _send(self, tree: Path, receiver: relay.Connection) -> EdgekError | None:
        """Run the sender of a tree to its end. Return its failure, a Conflict for damage."""
        pacer = pacing.of_node(self._context.config)

        async def inward() -> None:
            with suppress(trio.BrokenResourceError):  # Its failure tells why.
                await worker.send(wire.message("send", tree=str(tree)))
                while data := await receiver.receive():
                    await worker.send(data)
                await session.close_stdin()

        async with await self._start(python_module(_PROGRAM)) as session, tasks() as nursery:
            worker = relay.Worker(session)
            nursery.start_soon(inward)
            with suppress(trio.BrokenResourceError):
                while data := await worker.receive():
                    await pacer.pace(len(data))
                    await receiver.send(data)
                return await worker.failure("send the inputs")
        return None


async def _gather(sender: Sender) -> bytes:
    """Return the next bytes, or none at the end. A full record waits briefly for those that follow
    it, because each part that the agent passes on costs the same, whatever its size."""
    parts = [await sender.receive() or b""]
    with trio.move_on_after(_GATHER_S):
        while len(parts[-1]) >= _RECORD_BYTES and sum(map(len, parts)) < wire.CHUNK_BYTES:
            parts.append(await sender.receive() or b"")
    return b"".join(parts)


async def _drain(peer: relay.Connection) -> None:
    """Read to the end of a connection, because a reset would discard the last message."""
    while await peer.receive():
        pass
