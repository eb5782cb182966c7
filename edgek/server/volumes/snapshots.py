"""The routes of snapshots, below /apis/edgek.dev/v1/volumes. The query names a claim.

GET    snapshots                     those of a claim or a namespace, from all nodes
POST   snapshot?snapshot=            takes one
DELETE snapshot?snapshot=
POST   rollback?snapshot=            makes one the claim's data
POST   clone?to=[&snapshot=]         makes a new claim
GET    export[?snapshot=&offset=]    a tar archive; it also takes `volume` for `claim`

`node` names the node of a snapshot, if that is not the volume's. `freeze` is the limit of the
freeze in seconds, or 0 for none. All but the first are answered with the records of
`storage/file_access.py`: any number of "progress", for an export "snapshot" and "data", and then
"done" or "error".
"""

from __future__ import annotations

import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TypeVar

import trio
from attrs import define

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.machinery.rules import label_problem
from edgek.api.meta import ObjectKey
from edgek.errors import BadRequest, Conflict, EdgekError, Unavailable
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request, Send, Stream
from edgek.server.streams import forward
from edgek.server.volumes import lookup, new_claims, trash
from edgek.storage import archive
from edgek.storage.copies.interface import Copy, Progress
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.store.api import Document
from edgek.util import pacing

FREEZE_S, FREEZE_S_MAX = 30, 3600
PROGRESS_S = 0.25
_STDOUT = 1
T = TypeVar("T")


async def listing(context: Context, request: Request) -> Document:
    """Return the snapshots, oldest first, and the nodes that did not answer."""
    if request.query.get("claim") and not request.peer.node:
        lookup.named(context.cache.snapshot, PersistentVolumeClaim, request.query, "claim")
    own = partial(_own_items, request)
    items, silent = await trash.gather(context, request, own, "it did not answer")
    items.sort(key=lambda i: (i["namespace"], i["claim"], i["takenAt"], i["name"]))
    return {"items": items, "silent": silent}


async def _own_items(request: Request, context: Context) -> list[Document]:
    namespace, name = request.query.get("namespace"), request.query.get("claim")
    wanted = {
        claim.metadata.uid: claim.key
        for claim in context.cache.snapshot.list(PersistentVolumeClaim)
        if (namespace or ("default" if name else "")) in ("", claim.key.namespace)
        and name in ("", claim.key.name)
    }
    if context.volumes is None or not wanted:
        return []
    return [
        {"namespace": key.namespace, "claim": key.name, **_described(snapshot, copy)}
        for snapshot, copy in await (await context.volumes()).snapshots.kept()
        if (key := wanted.get(copy.claim_uid))
    ]


def _described(name: str, copy: Copy) -> Document:
    taken_at = times.from_epoch(copy.taken_at).strftime("%Y-%m-%dT%H:%M:%SZ")
    about = {"name": name, "node": copy.node, "takenAt": taken_at}
    return {**about, "atomic": copy.atomic, "sizeBytes": copy.size_bytes}


async def run(context: Context, request: Request, action: str) -> Answer:
    """Start one of ACTIONS on the node of the snapshot or the volume."""
    query = request.query
    if query.get("volume") and action != "export":
        raise BadRequest(f"{action}: expected a claim, not a volume")
    volume = lookup.volume(context.cache.snapshot, query)
    node = lookup.node_of(volume, context.cache.snapshot, context.config.node_name)
    what = f"volume {volume.metadata.name}"
    is_taken = (request.method, action) != ("POST", "snapshot") and query.get("snapshot")
    if is_taken and query.get("node", node) != node:
        what, home, node = f"snapshot {query.get('snapshot')}", node, query.get("node")
        if action == "rollback":
            raise Conflict(
                f"{what} is on node {node}, but the claim is now on node {home}",
                hint=f"clone or export the snapshot, or move the claim back to {node}",
            )
    if lookup.is_elsewhere(context, request, node, what):
        return forward.stream(context, request, node)
    volumes = await lookup.node_volumes(context)

    async def produce(send: Send) -> None:
        job = _Job(context, request, volume, volumes, send)
        try:
            await job.say("done", **await ACTIONS[request.method, action](job))
        except EdgekError as error:
            await job.say("error", message=error.message, hint=error.hint)

    return Stream(produce, "application/octet-stream", paged=True)


def record(op: str, **fields: object) -> bytes:
    return json.dumps({"op": op, **fields}).encode() + b"\n"


def reported(phase: str, work: Callable[[Send], Awaitable[Document]]) -> Stream:
    """Answer with "progress" records while `work` runs, and then with "done" or "error"."""
    finished, turn = trio.Event(), trio.Lock()

    async def produce(send: Send) -> None:
        async def say(data: bytes) -> None:
            with suppress(trio.BrokenResourceError):  # The client has left, which cancels this.
                async with turn:
                    await send(data)

        async def beat() -> None:
            """It is not cancelled, because a TLS stream cannot be used after a cancelled send."""
            while not finished.is_set():
                await say(record("progress", phase=phase))
                with trio.move_on_after(PROGRESS_S):
                    await finished.wait()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(beat)
            try:
                last = record("done", **await work(say))
            except EdgekError as error:
                last = record("error", message=error.message, hint=error.hint)
            finished.set()
        await send(last)

    return Stream(produce, "application/octet-stream", paged=True)


def replaced(context: Context, volume: PersistentVolume) -> Document:
    """Describe a volume that has been given up, and suggest a name for a claim with its data."""
    key, snapshot = volume.claim_key(), context.cache.snapshot
    spare = trash.spare_name(key, volume.epoch(), snapshot) if key is not None else ""
    return {"oldVolume": volume.metadata.name, "spareName": spare}


def archive_command(*arguments: object) -> list[str]:
    return [sys.executable, "-I", "-S", "-X", "utf8", archive.__file__, *map(str, arguments)]


def pacer_of(context: Context, request: Request) -> pacing.Pacer:
    """The node's own limit applies only to data that leaves or enters it."""
    is_remote = request.peer.node or request.peer.address
    pacer = pacing.of_node(context.config) if is_remote else pacing.Pacer()
    return pacer.limited(request.query.integer("bandwidth") or 0)


@define
class _Job:
    context: Context
    request: Request
    volume: PersistentVolume
    volumes: NodeVolumes
    send: Send
    progress: Progress | None = None

    @property
    def name(self) -> str:
        return self.request.query.get("snapshot")

    async def say(self, op: str, **fields: object) -> None:
        await self.send(record(op, **fields))

    async def working(self, phase: str, work: Callable[[], Awaitable[T]]) -> T:
        """Report progress during `work`. This also keeps the client's connection alive."""
        outcome: T | EdgekError
        self.progress = None

        async def report() -> None:
            with suppress(trio.BrokenResourceError):
                while True:
                    now = self.progress
                    counts = {"done": now.done_bytes, "total": now.total_bytes} if now else {}
                    await self.say("progress", phase=now.phase if now else phase, **counts)
                    with trio.move_on_after(PROGRESS_S):
                        await finished.wait()
                        return

        finished = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(report)
            try:
                outcome = await work()
            except EdgekError as error:
                outcome = error
            finished.set()
        if isinstance(outcome, EdgekError):
            raise outcome
        return outcome

    async def take(self, name: str) -> tuple[str, Copy]:
        given = self.request.query.integer("freeze")
        if given is not None and given > FREEZE_S_MAX:
            raise BadRequest(f"a freeze may last at most {FREEZE_S_MAX} s")
        limit_s, show = FREEZE_S if given is None else given, partial(setattr, self, "progress")
        take = partial(self.volumes.snapshots.take, self.volume, name, limit_s, show)
        return await self.working("Copying", take)

    @asynccontextmanager
    async def source(self) -> AsyncIterator[tuple[str, Copy]]:
        """Yield the snapshot that the request names, or a temporary one."""
        name = self.name or (await self.take(""))[0]
        async with self.volumes.snapshots.opened(self.volume.claim_uid(), name) as copy:
            yield name, copy

    async def drop_temporary(self, name: str) -> None:
        await self.volumes.snapshots.drop_temporary(self.volume.claim_uid(), name)


async def _take(job: _Job) -> Document:
    name = job.name or times.from_epoch(job.context.now()).strftime("%Y%m%d-%H%M%S")
    if problem := label_problem(name):
        raise BadRequest(f"invalid snapshot name {name!r}: {problem}")
    return _described(*await job.take(name))


async def _delete(job: _Job) -> Document:
    await job.working(
        "Deleting", partial(job.volumes.snapshots.remove, job.volume.claim_uid(), job.name)
    )
    return {"name": job.name}


async def _rollback(job: _Job) -> Document:
    async with job.volumes.snapshots.opened(job.volume.claim_uid(), job.name) as copy:
        fill = partial(job.volumes.copies.activate, copy.name, keep=True, trashes=True)
        await job.working("Restoring", partial(job.volumes.snapshots.replace, job.volume, fill))
    return {**_described(job.name, copy), **replaced(job.context, job.volume)}


async def _clone(job: _Job) -> Document:
    query = job.request.query
    source = lookup.named(job.context.cache.snapshot, PersistentVolumeClaim, query, "claim")
    key = ObjectKey(source.KIND, query.get("toNamespace", source.key.namespace), query.get("to"))
    if not key.name:
        raise BadRequest("clone volume: the query needs to=CLAIM")
    class_name = query.get("storageClass", job.volume.spec.storage_class_name or "")
    target = new_claims.Target(job.context, job.volumes, key, class_name, source.spec.access_modes)
    size = str(job.volume.spec.capacity["storage"])
    await target.admitted(size)
    name = ""
    try:
        async with job.source() as (name, copy):
            fill = partial(job.volumes.copies.activate, copy.name, keep=bool(job.name))
            await job.working("Cloning", partial(target.create, size, fill))
    finally:
        await job.drop_temporary(name)
    return _described(job.name, copy)


async def _export(job: _Job) -> Document:
    offset, pacer = job.request.query.integer("offset") or 0, pacer_of(job.context, job.request)
    if offset and not job.name:
        raise BadRequest("export volume: an offset needs a snapshot")
    async with job.source() as (name, copy):
        await job.say("snapshot", **_described(name, copy))
        argv = archive_command("pack", await job.volumes.copies.path(copy.name), offset)
        errors = b""
        async with await job.context.pod_io.start_as_root(argv) as session:
            while received := await session.receive():
                if received[0] == _STDOUT:
                    await pacer.pace(len(received[1]))
                    await job.send(record("data", size=len(received[1])) + received[1])
                else:
                    errors = (errors + received[1])[-2048:]
            code = await session.wait()
    await job.working("Finishing", partial(job.drop_temporary, name))
    if code:
        raise Unavailable(f"export volume: {errors.decode(errors='replace').strip() or code}")
    return _described(job.name, copy)


ACTIONS: dict[tuple[str, str], Callable[[_Job], Awaitable[Document]]] = {
    ("POST", "snapshot"): _take, ("DELETE", "snapshot"): _delete, ("POST", "rollback"): _rollback,
    ("POST", "clone"): _clone, ("GET", "export"): _export,
}  # fmt: skip
