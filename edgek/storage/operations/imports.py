"""Unpacks a tar archive beside the volumes. It becomes a claim's only when it has proved complete
and safe."""

from __future__ import annotations

import errno
from functools import partial
from pathlib import Path

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import SELECTED_NODE
from edgek.api.meta import ObjectKey
from edgek.api.quantity import Quantity
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Document
from edgek.errors import BadRequest, Conflict, Unavailable
from edgek.storage import programs
from edgek.storage.layout.on_disk import FREE_SPACE
from edgek.storage.local import room
from edgek.storage.operations import lookup, new_claims
from edgek.storage.operations.context import Context
from edgek.storage.operations.snapshots import ARCHIVE, replaced
from edgek.storage.programs import Source
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import frozen
from edgek.util.humanize import binary_size


def locate(
    context: Context, key: ObjectKey, wanted: str | None = None
) -> tuple[PersistentVolume | None, str]:
    """Return the claim's volume if it has one, and the node that is to take the archive."""
    claim = lookup.claim_at(context, key)
    me = context.config.node_name
    snapshot = context.cache.snapshot
    if claim is not None and (claim.spec.volume_name or claims.volumes_of(claim, snapshot)):
        volume = lookup.volume(snapshot, key)
        node = lookup.node_of(volume, snapshot, me)
        if wanted not in (None, node):
            raise Conflict(f"the claim {key.name} is on node {node}", hint="leave out --node")
        return volume, node
    if wanted:
        return None, lookup.named(snapshot, Node, wanted).key.name
    if claim is None:
        return None, me
    return None, claim.metadata.annotations.get(SELECTED_NODE, me)


@frozen
class Import:
    """The import of an archive into a claim.

    `size` and `class_name` are for a new claim. `owner` is the uid and gid of all files.
    """

    context: Context
    volumes: NodeVolumes
    key: ObjectKey
    volume: PersistentVolume | None
    size: str | None = None
    class_name: str = ""
    replace: bool = False
    owner: tuple[int, int] | None = None
    updates: bool = False  # The claim has a first copy, and the archive has what has changed.

    async def check(self) -> None:
        """Raise if the claim cannot take an archive."""
        volume, snapshot = self.volume, self.context.cache.snapshot
        if self.updates and (volume is None or self.replace or not volume.is_provisioned()):
            raise BadRequest(f"the claim {self.key.name} has no first copy to update")
        if volume is None:
            size = "1Gi" if self.size is None else self.size
            try:
                Quantity.parse(size)
            except ValueError:
                raise BadRequest(f"expected a size such as 10Gi, got {size!r}") from None
            await self._target().admitted(size)
            return
        self.volumes.holds.check_replaceable(volume)
        if self.replace:
            return
        hint = "--replace restarts its pods and moves the present data to the trash"
        claim = claims.claim_of(volume, snapshot)
        users = claims.users_of(claim, snapshot) if claim else ()
        for pod in users:
            if podstate.is_active(pod):
                raise Conflict(f"pod {pod.key.name} uses the claim {self.key.name}", hint=hint)
        if self.updates:
            return
        path = await self.volumes.as_pods_see(str(await self.volumes.ensure(volume)))
        if not await self.volumes.disks.change("is_empty", path):
            raise Conflict(f"the claim {self.key.name} is not empty", hint=hint)

    async def run(self, archive: Source, archive_bytes: int = 0) -> Document:
        """Unpack the archive, and make it the data of a new or existing claim.

        Call `check` first. If `archive_bytes` have no room, the archive is not read.
        """
        volume = self.volume
        if volume is not None and self.updates:
            return await self._update(volume, archive)
        target = self._target()
        directory = self.volumes.directory_for(volume) if volume else str(target.directory())
        async with self.volumes.ledger.staging(directory) as staged:
            usable = await room.require(
                self.volumes,
                directory,
                archive_bytes,
                "import the archive",
                trashes=volume is not None and self.replace,
            )
            size_bytes = await self._unpack(archive, staged, usable)
            fill = partial(self.volumes.replacement.place, staged)
            if volume is None:
                await target.create(self.size or f"{size_bytes // 2**30 + 1}Gi", fill)
            else:
                await self.check()  # A pod may have begun to use it.
                await self.volumes.replacement.replace(volume, fill)
        old = replaced(self.context, volume) if volume else {"oldVolume": ""}
        return {"node": self.context.config.node_name, "sizeBytes": size_bytes, **old}

    async def _update(self, volume: PersistentVolume, archive: Source) -> Document:
        """Update an earlier import in the claim in place. A failure leaves old and new mixed."""
        with self.volumes.writing(volume):
            root = await lookup.root_of(self.context, volume, "upload")
            directory = self.volumes.directory_for(volume)
            usable = await room.require(self.volumes, directory, 0, "update the copy")
            size_bytes = await self._unpack(archive, root, usable, "update")
        return {"node": self.context.config.node_name, "sizeBytes": size_bytes, "oldVolume": ""}

    def _target(self) -> new_claims.Target:
        """Return what creates the claim's first volume."""
        return new_claims.Target(self.context, self.volumes, self.key, self.class_name)

    async def _unpack(
        self, archive: Source, staged: Path, usable: int, verb: str = "unpack"
    ) -> int:
        """Unpack at most `usable` bytes into `staged`, and return the bytes of data."""
        argv = [*ARCHIVE, verb, str(staged), str(usable)]
        if self.owner:
            argv += map(str, self.owner)
        code, output, errors = await programs.run(self.context.pod_io.start_as_root, argv, archive)
        if code == errno.ENOSPC:
            problem = f"it needs more than the {binary_size(usable)} that are available"
            raise Unavailable(f"nothing was imported: {problem}", hint=FREE_SPACE)
        if code:
            problem = errors or f"exit code {code}"
            raise BadRequest(f"nothing was imported: {problem}")
        return int(output)
