"""The agents' part of copying a pod's results into their claim. `worker/results.py` has the stream.

The claim's node asks before each frame whether it still accepts them, and once more before it says
that they have arrived. The pod keeps its files until then, so a refusal loses nothing.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import trio

from edgek.api import results
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.pod import Pod
from edgek.cluster.cache import claims, hosts
from edgek.controllers.claims import replicas
from edgek.errors import Conflict, EdgekError, Unavailable, first_of
from edgek.host.facts.disk import RELIEF, SHORT_BYTES, SHORT_SHARE
from edgek.host.runtime.exec.nsexec import Session
from edgek.network import pacing
from edgek.storage.context import Context
from edgek.storage.copies import relay
from edgek.storage.copies.node import NodeCopies
from edgek.storage.local.directories import BUSY, Directories
from edgek.storage.programs import python_module
from edgek.storage.worker import wire
from edgek.storage.worker.wire import CHUNK_BYTES, Message

VERSION = 1  # of the stream; it is in the offer
SENDING_MAX, RECEIVING_MAX = 2, 4  # copies at once on one node; the others wait
STALL_S = 180.0  # without progress
_REFUSING = {*BUSY, pv.MOVE, pv.FROM_COPY}  # annotations of a volume
_WORKER = "edgek.storage.worker.results"


class Results:
    """Methods raise an EdgekError that says why the results must wait."""

    def __init__(self, context: Context, volumes: Directories, copies: NodeCopies) -> None:
        self._context, self._volumes, self._copies = context, volumes, copies
        self._me = context.config.node_name
        self._senders = trio.Semaphore(SENDING_MAX)
        self._receivers = trio.Semaphore(RECEIVING_MAX)
        self._receiving: dict[str, int] = {}  # the bytes that each copy needs, by its pod's uid

    async def send(
        self,
        pod: Pod,
        folder: str,
        source: str,
        logs: Mapping[str, AsyncIterable[bytes]],
        on_accepted: Callable[[], None] = lambda: None,
        texts: Mapping[str, bytes] | None = None,
    ) -> str:
        """Try once to copy the directory `source`, which may be "", each container's log, and the
        further files `texts`.
        Return the names of what is skipped, once `folder` is whole and synced in the claim."""
        volume = self._volume_of(pod)
        node = volume.node() or self._me
        if node in self._context.snapshot.presence.away:
            raise Unavailable(f"node {node}, which has the claim, is unreachable")
        job = {"source": source, "mounts": _mounts_of(pod)}
        async with self._senders, await self._start("send", **job) as session:
            worker = relay.Worker(session)
            frames = relay.Frames(worker, "read the results")
            with _progressing() as progress:
                with suppress(trio.BrokenResourceError):  # Its failure tells why.
                    for container, log in logs.items():
                        await worker.send(wire.message("log", container=container))
                        async for text in log:
                            await _send_data(worker, text)
                        await worker.send(wire.frame(False, b""))
                    for name, text in (texts or {}).items():
                        await worker.send(wire.message("text", name=name))
                        await _send_data(worker, text)
                        await worker.send(wire.frame(False, b""))
                    await worker.send(wire.message("begin"))
                while (found := await frames.message())["do"] == "progress":
                    progress()
                offer = {"results": VERSION, "size": found["size"]}
                offer |= {"namespace": pod.key.namespace, "pod": pod.key.name}
                offer |= {"uid": pod.metadata.uid, "folder": folder, "volume": volume.key.name}

                def arriving() -> None:
                    on_accepted()
                    progress()

                if node == self._me:
                    await self._receive(offer, node, worker, arriving)
                else:
                    async with self._copies.peers.connect(offer, node) as receiver:
                        await self._relay(worker, receiver, node, arriving)
        if self._volume_of(pod).key != volume.key:  # Its node may not have heard of a failover.
            raise Conflict("the claim was switched to another volume during the copy")
        return str(found["skipped"])

    async def _relay(
        self, worker: relay.Worker, receiver: relay.End, node: str, progress: Callable[[], None]
    ) -> None:
        """Carry the stream between the sending worker and the claim's node, until that is done."""
        what, pacer = f"copy to node {node}", pacing.of_node(self._context.config)

        async def outward() -> None:
            with suppress(trio.BrokenResourceError):  # The receiver's last message tells why.
                while data := await worker.receive():
                    await pacer.pace(len(data))
                    await receiver.send(data)
                    progress()
                raise await worker.failure("read the results") or relay.ended(what)

        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(outward)
                answers = relay.Frames(receiver, what)
                while (answer := await answers.next())[0]["do"] != "done":
                    message, frame = answer
                    if message["do"] == "error":
                        raise relay.error_of(what, message)
                    with suppress(trio.BrokenResourceError):
                        await worker.send(frame)
                    progress()
                nursery.cancel_scope.cancel()
        except ExceptionGroup as errors:
            raise first_of(errors) from None

    async def serve(self, offer: Message, node: str, sender: relay.Connection) -> None:
        """Receive the results that another member offers."""
        try:
            with _progressing() as progress, self._copies.peers.while_reachable(node):
                await self._receive(offer, node, sender, progress)
            await relay.confirm(sender)
        except EdgekError as error:
            await relay.refuse(sender, error)
        with trio.move_on_after(relay.LINGER_S):  # A reset would discard the answer.
            while await sender.receive():
                pass

    async def _receive(
        self, offer: Message, node: str, sender: relay.End, progress: Callable[[], None]
    ) -> None:
        """Return once the offered results are whole and synced in their claim on this node."""
        async with self._receivers:
            volume, uid = self._accepted(offer, node), offer["uid"]
            if uid in self._receiving:
                raise Conflict("an earlier copy of these results has not ended yet")
            job = {key: offer[key] for key in ("uid", "folder", "size")}
            job["promised"] = sum(self._receiving.values())
            job["reserve"] = RELIEF * SHORT_SHARE, RELIEF * SHORT_BYTES
            self._receiving[uid] = offer["size"]
            try:
                with self._volumes.writing(volume):
                    root = str(await self._volumes.ensure(volume))
                    async with await self._start("receive", root=root, **job) as session:
                        await self._feed(relay.Worker(session), offer, node, sender, progress)
            finally:
                del self._receiving[uid]
            self._accepted(offer, node)

    async def _feed(
        self,
        worker: relay.Worker,
        offer: Message,
        node: str,
        sender: relay.End,
        progress: Callable[[], None],
    ) -> None:
        """Give the receiving worker one frame at a time, and none while the claim is frozen."""
        what, key = "write the results", self._accepted(offer, node).claim_key()
        answers, frames = relay.Frames(worker, what), relay.Frames(sender, "read the results")
        pacer = pacing.Pacer() if node == self._me else pacing.of_node(self._context.config)
        frame = wire.message("begin")
        while True:
            async with self._context.gates.passing([key]):
                self._accepted(offer, node)
                with suppress(trio.BrokenResourceError):  # Its failure tells why.
                    await worker.send(frame)
                message, frame = await answers.next()
            while message["do"] not in ("next", "done"):
                with suppress(trio.BrokenResourceError):  # The next read fails too.
                    await sender.send(frame)
                progress()
                message, frame = await answers.next()
            if message["do"] == "done":
                return
            _, frame = await frames.next()
            await pacer.pace(len(frame))
            progress()

    def _accepted(self, offer: Message, node: str) -> PersistentVolume:
        """Return the volume for an offer from `node`. Raises Conflict if it is refused now."""
        if offer["results"] != VERSION:
            raise Conflict("the nodes copy results differently", hint="give both the same version")
        pod = self._context.snapshot.get(Pod, offer["namespace"], offer["pod"])
        if pod is None or pod.metadata.uid != offer["uid"] or not _may_send(pod):
            raise Conflict(f"node {self._me} knows of no such pod with results to copy")
        folders = (results.pod_folder(pod), results.pod_folder(pod, succeeded=False))
        names = offer["folder"].split("/")
        is_plain = len(names) == 2 and {"", ".", ".."}.isdisjoint(names)
        if pod.spec.node_name != node or offer["folder"] not in folders or not is_plain:
            raise Conflict(f"these are not the results of a pod on node {node}")
        volume = self._volume_of(pod)
        if volume.key.name != offer["volume"] or volume.node() not in ("", self._me):
            raise Conflict("the claim was switched to another volume during the copy")
        self._require_current(volume)
        return volume

    def _require_current(self, volume: PersistentVolume) -> None:
        """Raise Conflict if the claim may have been failed over, unknown to this node."""
        snapshot, key = self._context.snapshot, volume.claim_key()
        presence = snapshot.presence
        assert key is not None
        if presence.behind or presence.removed or self._volumes.is_withheld(key):
            raise Conflict(f"node {self._me} cannot tell yet whether it still has the claim")
        holders = replicas.holders(key, snapshot, self._me) - presence.off
        apart = {name for name in holders if not hosts.is_reachable(name, snapshot)}
        if apart and not hosts.reaches_majority(snapshot):
            raise Conflict(
                f"the claim's replica on node {min(apart)} may have been promoted",
                hint=f"if that node is off for good, run `edgek node failover {min(apart)}`",
            )

    def _volume_of(self, pod: Pod) -> PersistentVolume:
        """Return the volume of the pod's claim for results, if that can take any now."""
        assert pod.spec.results is not None
        snapshot, name = self._context.snapshot, pod.spec.results.claim_name
        claim = snapshot.get(PersistentVolumeClaim, pod.key.namespace, name)
        volume = claims.volume_of(claim, snapshot) if claim is not None else None
        if volume is None:
            raise Conflict(f"the claim {name} has no volume yet")
        if volume.is_folder() or (volume.spec.nfs and volume.spec.nfs.read_only):
            raise Conflict(f"the claim {name} is a host's folder or read-only")
        if volume.metadata.annotations.keys() & _REFUSING:
            raise Conflict(f"the claim {name} is being moved, restored or held")
        return volume

    async def discard(self, volume: PersistentVolume, uid: str) -> None:
        """Remove the unfinished copy of the pod with this uid, if that will send no more."""
        claim = claims.claim_of(volume, self._context.snapshot)  # A superseded one stays as it is.
        if claim is None or volume.is_folder() or volume.metadata.annotations.keys() & _REFUSING:
            return
        pods = claims.senders_to(claim, self._context.snapshot)
        if uid in self._receiving or any(p.metadata.uid == uid and _may_send(p) for p in pods):
            return
        async with self._receivers, self._context.gates.passing([claim.key]):
            with self._volumes.writing(volume):
                root = str(self._volumes.path_of(volume))
                async with await self._start("discard", root=root, uid=uid) as session:
                    worker = relay.Worker(session)
                    with suppress(trio.BrokenResourceError):
                        await worker.send(wire.message("begin"))
                    await relay.await_done(worker, "remove unfinished results")

    async def _start(self, do: str, **job: Any) -> Session:
        return await self._copies.workers.start_program(
            [*python_module(_WORKER), json.dumps({"do": do, **job})]
        )


async def _send_data(worker: relay.Worker, data: bytes) -> None:
    for at in range(0, len(data), CHUNK_BYTES):
        await worker.send(wire.frame(False, data[at : at + CHUNK_BYTES]))


def _mounts_of(pod: Pod) -> dict[str, str]:
    """Return each path at which a container sees the results, with its subPath."""
    assert pod.spec.results is not None
    return {
        mount.mount_path: mount.sub_path or ""
        for container in pod.spec.every_container
        for mount in container.volume_mounts
        if mount.name == pod.spec.results.volume and not mount.sub_path_expr
    }


def _may_send(pod: Pod) -> bool:
    return pod.spec.results is not None and not is_terminal(pod)


@contextmanager
def _progressing() -> Iterator[Callable[[], None]]:
    """Yield a function that reports progress. Raises Unavailable after STALL_S without any."""

    def progress() -> None:
        scope.deadline = trio.current_time() + STALL_S

    with trio.move_on_after(STALL_S) as scope:
        yield progress
    if scope.cancelled_caught:
        raise Unavailable(f"the copy made no progress for {STALL_S:g} s")
