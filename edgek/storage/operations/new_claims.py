"""Gives a claim its first volume on this node, with data from a clone or an import.

The directory is put in place before the objects are stored, so a crash leaves only an orphan.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolume import PersistentVolume, PersistentVolumeSpec
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import Access
from edgek.errors import BadRequest, Conflict
from edgek.storage.layout.records import Entry
from edgek.storage.operations import lookup, trash
from edgek.storage.operations.context import Context
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import frozen


@frozen
class Target:
    """A claim that does not exist or has no volume yet. In the second case its own spec counts."""

    _context: Context
    _volumes: NodeVolumes
    _key: ObjectKey
    _class_name: str = ""
    _modes: tuple[str, ...] = ("ReadWriteOnce",)

    def directory(self) -> str:
        """Return the class directory that will hold the new volume."""
        return self._volumes.class_directory(self._class())

    async def admitted(self, size: str) -> tuple[PersistentVolume, list[Write]]:
        """Return the volume and the writes that store it. Raises if they would be refused."""
        context = self._context
        key = self._key
        storage_class = self._class()
        old = lookup.claim_at(context, key)
        if old and (old.spec.volume_name or claims.volumes_of(old, context.cache.snapshot)):
            hint = "choose another name"
            raise Conflict(f"the claim {key.name} exists and already has a volume", hint=hint)
        spec = {
            "accessModes": list(self._modes),
            "resources": {"requests": {"storage": size}},
            "storageClassName": storage_class.key.name,
        }
        metadata = {"name": key.name, "namespace": key.namespace}
        claim = structure_lenient(
            {"apiVersion": "v1", "kind": key.kind, "metadata": metadata, "spec": spec}
        )
        assert isinstance(claim, PersistentVolumeClaim)
        if context.rights is not None:
            context.rights.require_to("update" if old else "create", key)
            context.rights.require(Access.to("update", key, "files"))
            powers.refuse(key, context.rights, claim)
        template = PersistentVolumeSpec(
            persistent_volume_reclaim_policy=storage_class.reclaim_policy or "Delete",
            storage_class_name=storage_class.key.name,
        )
        directory = Path(self.directory())
        entry = Entry(
            name="",
            directory=directory,
            path=directory,
            volume=PersistentVolume(spec=template),
            claim=claim,
        )
        # The volume is edgek's own, as a provisioned one is, so the client needs no right to it.
        return await trash.admitted(context, None, key, entry, self._volumes)

    async def create(self, size: str, fill: Callable[[PersistentVolume], Awaitable[None]]) -> None:
        """Have `fill` put the data in place, then store the volume and bind the claim to it."""
        volume, writes = await self.admitted(size)
        await trash.bind(self._context, self._key, volume, writes, fill, "created", "in place")

    def _class(self) -> StorageClass:
        """Return the claim's storage class. Raises BadRequest unless edgek provisions it."""
        snapshot = self._context.cache.snapshot
        old = lookup.claim_at(self._context, self._key)
        name = claims.class_name(old, snapshot) if old else self._class_name
        wanted = name if old or name else claims.default_class(snapshot)
        storage_class = claims.storage_class(wanted, snapshot)
        if storage_class is None or not storage_class.provisions():
            hint = "a new claim can get another one with --storage-class"
            raise BadRequest(f"edgek provisions no volumes of storage class {name!r}", hint=hint)
        return storage_class
