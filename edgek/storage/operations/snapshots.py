"""Lists, takes and deletes snapshots, and clones or exports one."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Protocol, TypeVar

from edgek.api.copies import TRASH, KnownCopy
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.machinery.rules import label_problem
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Document
from edgek.controllers.claims.folders import entry_name, placed_note
from edgek.controllers.storage.recovery import short_name
from edgek.errors import BadRequest, Conflict, Unavailable
from edgek.projects.updates.points import point_requests
from edgek.storage import archive, programs
from edgek.storage.copies.interface import TEMPORARY, Copy, Progress
from edgek.storage.operations import new_claims, trash
from edgek.storage.operations.context import Context, Items, Others, gather
from edgek.storage.programs import Send
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import frozen

FREEZE_S, FREEZE_S_MAX = 30, 3600
ARCHIVE = tuple(programs.python_module(archive.__name__))
T = TypeVar("T")


async def listing(context: Context, others: Others, namespace: str, claim: str) -> Document:
    """Return the snapshots, oldest first, and the nodes that did not answer. "" stands for every
    namespace or claim."""
    items, silent = await gather(context, partial(_own_items, context, namespace, claim), others)
    items.sort(key=lambda i: (i["namespace"], i["claim"], i["takenAt"], i["name"]))
    return {"items": items, "silent": silent}


async def _own_items(context: Context, namespace: str, name: str) -> Items:
    """Describe this node's snapshots of the claims that match the namespace and the name."""
    wanted = {
        claim.metadata.uid: claim.key
        for claim in context.cache.snapshot.list(PersistentVolumeClaim)
        if namespace in ("", claim.key.namespace) and name in ("", claim.key.name)
    }
    if context.volumes is None or not wanted:
        return []
    volumes = await context.volumes()
    notes = {}
    for volume in volumes.here():
        if volume.claim_uid() in wanted and volume.is_folder():
            with suppress(Unavailable):
                notes[volume.claim_uid()] = await volumes.other_disk_note(volume)
    items = Items()
    for snapshot, copy in await volumes.snapshots.kept():
        if key := wanted.get(copy.claim_uid):
            item = {"namespace": key.namespace, "claim": key.name, **_described(snapshot, copy)}
            note = notes.get(copy.claim_uid)
            items.append({**item, "note": note} if note else item)
    return items


def _described(name: str, copy: Copy) -> Document:
    """Return a snapshot as an item of the API's answer."""
    taken_at = times.epoch_to_wire(copy.taken_at)
    about: dict[str, object] = {"name": name, "node": copy.node, "takenAt": taken_at}
    if copy.left_out:
        about["leftOut"] = list(copy.left_out)
    if copy.skipped:
        about["skipped"] = copy.skipped
    return {**about, "atomic": copy.atomic, "sizeBytes": copy.size_bytes}


def replaced(context: Context, volume: PersistentVolume) -> Document:
    """Describe a volume that has been replaced, and suggest a name for a claim with its data."""
    key = volume.claim_key()
    snapshot = context.cache.snapshot
    spare = trash.spare_name(key, volume.epoch(), snapshot) if key is not None else ""
    if volume.is_folder():
        name = entry_name(volume)
        copy = short_name(KnownCopy(kind=TRASH, name=name, node=volume.node(), time=None, epoch=0))
        return {
            "oldVolume": name,
            "spareName": spare,
            "folder": volume.data_path(),
            "copy": copy,
            "note": placed_note(volume, snapshot),
        }
    answer = {"oldVolume": volume.metadata.name, "spareName": spare}
    note = placed_note(volume, snapshot)
    return {**answer, "note": note} if note else answer


class Reporter(Protocol):
    """Shows the progress of an operation to its client."""

    progress: Progress | None

    async def working(self, phase: str, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work` and return its result, and show the phase meanwhile."""

    async def say(self, op: str, **fields: object) -> None:
        """Tell the client a fact, such as which snapshot an export reads."""


@frozen
class Snapshot:
    """A snapshot of a volume on this node. Without a `name`, a clone or an export takes a temporary
    one. `freeze_s` limits the freeze while one is taken, and 0 means that there is none."""

    context: Context
    volumes: NodeVolumes
    volume: PersistentVolume
    name: str
    freeze_s: int | None
    reporter: Reporter

    async def take(self) -> Document:
        """Take the snapshot and describe it. Its default name is the time."""
        name = self.name or times.from_epoch(self.context.now()).strftime("%Y%m%d-%H%M%S")
        if problem := label_problem(name):
            raise BadRequest(f"invalid snapshot name {name!r}: {problem}")
        point = self._point_key(name)
        objects = self.context.cache.snapshot
        if objects.find(point) or objects.is_deleted(point):  # It would be removed with that.
            raise Conflict(f"{name} is the name of a restore point", hint="choose another name")
        return _described(*await self._take(name))

    def _point_key(self, name: str) -> ObjectKey:
        """Return the key of the restore point that a snapshot of this name would belong to."""
        claim = self.volume.claim_key()
        return ObjectKey(RestorePoint.KIND, claim.namespace if claim else "", name)

    async def delete(self) -> Document:
        """Remove the snapshot. Raises Conflict if a restore point would then lack it."""
        point = self._point_key(self.name)
        objects = self.context.cache.snapshot
        if objects.find(point):
            raise Conflict(
                f"the snapshot {self.name} is part of a restore point",
                hint=f"run `edgek project delete-point {point.namespace} {self.name}`",
            )
        has_history = objects.has(ProjectHistory, point.namespace)
        if has_history and self.name in point_requests.points_in_use(point.namespace, objects):
            hint = "try again when the project's update or restore has ended"
            raise Conflict(f"the snapshot {self.name} is in use", hint=hint)
        remove = partial(self.volumes.snapshots.remove, self.volume.claim_uid(), self.name)
        await self.reporter.working("Deleting", remove)
        return {"name": self.name}

    async def clone(
        self, source: PersistentVolumeClaim, to: ObjectKey, class_name: str | None = None
    ) -> Document:
        """Make the claim `to` with the snapshot's data, by default of the volume's class."""
        spec = self.volume.spec
        name = ""
        own = claims.volume_class(self.volume, self.context.cache.snapshot)
        class_name = own if class_name is None else class_name
        modes = source.spec.access_modes
        size = str(spec.capacity["storage"])
        target = new_claims.Target(self.context, self.volumes, to, class_name, modes)
        await target.admitted(size)
        try:
            async with self._source() as (name, copy):
                fill = partial(self.volumes.copies.activate, copy.name, keep=bool(self.name))
                await self.reporter.working("Cloning", partial(target.create, size, fill))
        finally:
            await self.volumes.snapshots.drop_temporary(self.volume.claim_uid(), name)
        return _described(self.name, copy)

    async def export(self, output: Send, offset: int = 0) -> Document:
        """Write a tar archive, without its first `offset` bytes."""
        if offset and not self.name:
            raise BadRequest("export volume: an offset needs a snapshot")
        async with self._source() as (name, copy):
            await self.reporter.say("snapshot", **_described(name, copy))
            argv = [*ARCHIVE, "pack", str(await self.volumes.copies.path(copy.name)), str(offset)]
            start = self.context.pod_io.start_as_root
            code, _, errors = await programs.run(start, argv, output=output)
        drop = partial(self.volumes.snapshots.drop_temporary, self.volume.claim_uid(), name)
        await self.reporter.working("Finishing", drop)
        if code:
            raise Unavailable(f"export volume: {errors or code}")
        return _described(self.name, copy)

    async def _take(self, name: str) -> tuple[str, Copy]:
        """Take a snapshot while showing progress, and return its name and its copy."""
        limit_s = FREEZE_S if self.freeze_s is None else self.freeze_s
        if limit_s > FREEZE_S_MAX:
            raise BadRequest(f"a freeze may last at most {FREEZE_S_MAX} s")
        show = partial(setattr, self.reporter, "progress")
        take = partial(self.volumes.snapshots.take, self.volume, name, limit_s, show)
        return await self.reporter.working("Copying", take)

    @asynccontextmanager
    async def _source(self) -> AsyncIterator[tuple[str, Copy]]:
        """Yield the name and the copy of the snapshot to read, taking a temporary one if needed."""
        name = self.name
        if not name:
            name, _ = await self._take("")
        async with self.volumes.snapshots.opened(self.volume.claim_uid(), name) as copy:
            if self.name and not name.startswith(TEMPORARY):
                claim = self.volume.claim_key() or self.volume.key
                command = f"edgek volume clone {claim.namespace}/{claim.name} NEW --snapshot {name}"
                data = await self.volumes.copies.path(copy.name)
                check = partial(self.volumes.damage.check, data, f"the snapshot {name}")
                await self.reporter.working("Checking", partial(check, command=command))
            yield name, copy
        self.volumes.damage.forget(self.volume.claim_uid())
