"""Looks up the claims of a pod, and the volumes and the class of a claim."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import BUILT_IN, DEFAULT, IS_DEFAULT, StorageClass
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot


def claims_of(pod: Pod, snapshot: Snapshot) -> dict[str, PersistentVolumeClaim | None]:
    """Return the pod's claims by name. The value is None for a claim that does not exist."""
    namespace = pod.metadata.namespace or ""
    return {n: snapshot.get(PersistentVolumeClaim, namespace, n) for n in pod.claim_names()}


def users_of(claim: PersistentVolumeClaim, snapshot: Snapshot) -> tuple[Pod, ...]:
    """Return the pods that name the claim, in any phase."""
    return snapshot.indexed(Pod, "claim", f"{claim.metadata.namespace}/{claim.metadata.name}")


def senders_to(claim: PersistentVolumeClaim, snapshot: Snapshot) -> tuple[Pod, ...]:
    """Return the pods whose results go to the claim, in any phase."""
    return snapshot.indexed(Pod, "results", f"{claim.metadata.namespace}/{claim.metadata.name}")


def volumes_of(claim: PersistentVolumeClaim, snapshot: Snapshot) -> tuple[PersistentVolume, ...]:
    """Return the volumes that are bound to this incarnation of the claim and not being deleted.

    Only those of the claim's epoch count. There are several only if both sides of a partition
    bound or switched it.
    """
    found = every_volume_of(claim, snapshot)
    epoch = _highest(claim, found)
    return tuple(volume for volume in found if volume.epoch() == epoch)


def epoch_of(claim: PersistentVolumeClaim, snapshot: Snapshot) -> int:
    """Return the highest epoch that a volume of the claim ever had, or 0."""
    return _highest(claim, every_volume_of(claim, snapshot))


def every_volume_of(
    claim: PersistentVolumeClaim, snapshot: Snapshot
) -> tuple[PersistentVolume, ...]:
    """Return the claim's volumes of all epochs."""
    name = f"{claim.metadata.namespace}/{claim.metadata.name}"
    return tuple(
        volume
        for volume in snapshot.indexed(PersistentVolume, "claim", name)
        if volume.claim_uid() == claim.metadata.uid
        and (volume.metadata.deletion_timestamp is None or _is_named(volume, claim))
    )


def volume_of(claim: PersistentVolumeClaim, snapshot: Snapshot) -> PersistentVolume | None:
    """Return the volume that pods may mount: the only one, which the claim also names."""
    found = volumes_of(claim, snapshot)
    return found[0] if len(found) == 1 and _is_named(found[0], claim) else None


def claim_of(volume: PersistentVolume, snapshot: Snapshot) -> PersistentVolumeClaim | None:
    """Return the claim that the volume is bound to, unless it is gone or has a newer volume."""
    return None if is_superseded(volume, snapshot) else claim_named_by(volume, snapshot)


def is_superseded(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether its claim has been switched to a volume of a higher epoch."""
    claim = claim_named_by(volume, snapshot)
    return claim is not None and epoch_of(claim, snapshot) > volume.epoch()


def claim_named_by(volume: PersistentVolume, snapshot: Snapshot) -> PersistentVolumeClaim | None:
    """Return the claim that the volume is or was bound to, if that incarnation of it exists."""
    key = volume.claim_key()
    claim = key and snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
    return claim if claim and claim.metadata.uid == volume.claim_uid() else None


def pinned_node(pod: Pod, snapshot: Snapshot) -> str:
    """Return the only node on which the pod can run because its data is there, or ""."""
    volumes = (volume_of(c, snapshot) for c in claims_of(pod, snapshot).values() if c is not None)
    return next((v.node() for v in volumes if v is not None and v.node()), "")


def keeps_data_on_node(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether no pod on another node could replace it, because a volume of it is local.

    Ephemeral volumes do not count, because a replacement gets new ones.
    """
    sources = (volume.persistent_volume_claim for volume in pod.spec.volumes)
    names = (source.claim_name for source in sources if source is not None)
    found = (snapshot.get(PersistentVolumeClaim, pod.key.namespace, name) for name in names)
    return any(
        v.node() for claim in found if claim is not None for v in volumes_of(claim, snapshot)
    )


def storage_class(name: str, snapshot: Snapshot) -> StorageClass | None:
    return snapshot.get(StorageClass, "", name) or BUILT_IN.get(name)


def class_name(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Return the class that the claim names, or else that of its volume, or else the default."""
    if claim.spec.storage_class_name is not None:
        return claim.spec.storage_class_name
    if not claim.spec.volume_name:
        return default_class(snapshot)
    volume = snapshot.get(PersistentVolume, "", claim.spec.volume_name)
    return volume.spec.storage_class_name or "" if volume is not None else ""


def volume_class(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Return the class that keeps the volume's copies and successors. A folder's own class may
    make no local volumes."""
    name = volume.spec.storage_class_name or ""
    return local_class(name, snapshot) if volume.is_folder() else name


def local_class(name: str, snapshot: Snapshot) -> str:
    """Return the class of this name if it makes local volumes, or else one that does."""
    found = ((each, storage_class(each, snapshot)) for each in (name, default_class(snapshot)))
    return next((n for n, c in found if c and c.provisions() and not c.is_shared()), DEFAULT)


def default_class(snapshot: Snapshot) -> str:
    return default_among(snapshot.list(StorageClass))


def default_among(classes: Iterable[StorageClass]) -> str:
    """Return the name of the newest class that is marked as the default, or the built-in one."""
    marked = (c.metadata for c in classes)
    found = [meta for meta in marked if meta.annotations.get(IS_DEFAULT) == "true"]
    return max(found, key=lambda meta: str(meta.creation_timestamp)).name if found else DEFAULT


def _highest(claim: PersistentVolumeClaim, volumes: Iterable[PersistentVolume]) -> int:
    return max((claim.recorded_epoch(), *(volume.epoch() for volume in volumes)))


def _is_named(volume: PersistentVolume, claim: PersistentVolumeClaim) -> bool:
    return claim.spec.volume_name == volume.metadata.name
