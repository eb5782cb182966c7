"""The first volume of a claim that names a folder of a node. The functions are pure."""

from __future__ import annotations

import json
from pathlib import PurePosixPath

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.persistentvolume import PersistentVolume, PersistentVolumeSpec
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectMeta
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot


def is_new(claim: PersistentVolumeClaim) -> bool:
    """Return whether it names a folder and has never had a volume."""
    had = claim.spec.volume_name or pvc.BIND_COMPLETED in claim.metadata.annotations
    return bool(claim.folder()) and not had


def volume(claim: PersistentVolumeClaim) -> PersistentVolume:
    marks = claim.metadata.annotations
    own = {pv.NODE: marks.get(pvc.FOLDER_NODE, "")} | {
        k: marks[k] for k in marks.keys() & {pv.ONLY}
    }
    name = f"folder-{claim.metadata.uid or claim.metadata.name}"
    return PersistentVolume(
        metadata=ObjectMeta(name=name, annotations=own, finalizers=(pv.PROTECTION,)),
        spec=PersistentVolumeSpec(
            access_modes=claim.spec.access_modes,
            capacity={"storage": claim.spec.resources.requests["storage"]},
            claim_ref=claim.reference(),
            host_path=HostPathVolumeSource(path=marks[pvc.FOLDER], type="DirectoryOrCreate"),
            persistent_volume_reclaim_policy="Retain",
            storage_class_name=pvc.FOLDER_CLASS,
            volume_mode="Filesystem",
        ),
    )


def is_made_for_folder(volume: PersistentVolume) -> bool:
    """Return whether edgek has made the volume for a claim's folder, and not a person.

    One from a move or a restore has the class of the volume that brought its data."""
    is_placed = volume.key.name.startswith("folder-") and pv.EPOCH in volume.metadata.annotations
    return volume.is_folder() and (is_placed or volume.spec.storage_class_name == pvc.FOLDER_CLASS)


def may_be_stale(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    """Return whether a new claim's obstacle is that its folder's newest data is elsewhere."""
    if not is_new(claim):
        return False
    new = volume(claim)
    if snapshot.get(Node, "", new.node()) is None:
        return False
    return any(not _overlaps(last, new) for *_, last in _histories(new, snapshot))


def obstacle(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Explain why a new claim must not start on its folder, or return ""."""
    new = volume(claim)
    if snapshot.get(Node, "", new.node()) is None:
        return f"its folder {claim.folder()} is on node {new.node()}, which is not in the cluster"
    for *_, last in _histories(new, snapshot):
        if _overlaps(last, new):
            continue
        name, had = last.metadata.name, last.claim_key()
        said = f"{claim.folder()} may be stale: the newest data of {had} is in the volume {name}"
        said += f" ({last.data_path()} on node {last.node()})"
        if claims.claim_named_by(last, snapshot) is not None:
            return f"{said}; use that claim, or delete it first"
        keep = f"to go on with the folder as it is, run `edgek delete pv {name}`"
        if had != claim.key:  # It may have only a part of the folder.
            return f"{said}; copy what you need from there; {keep}"
        patch = json.dumps({"spec": {"claimRef": {"uid": None}}}, separators=(",", ":"))
        return f"{said}; to use that data, run `edgek patch pv {name} -p '{patch}'`; {keep}"
    return ""


def replaced(claim: PersistentVolumeClaim, snapshot: Snapshot) -> tuple[PersistentVolume, ...]:
    """Return the volumes that deleted claims have left on this folder. They hold nothing else.
    One that records an unfinished restore stays, and keeps pods off the folder."""
    alone = (first for first, *later in _histories(volume(claim), snapshot) if not later)
    ours = (each for each in alone if each.spec.storage_class_name == pvc.FOLDER_CLASS)
    whole = (each for each in ours if pv.PLACING not in each.metadata.annotations)
    return tuple(v for v in whole if v.is_folder() and snapshot.tombstoned(v.claim_uid()))


def _histories(new: PersistentVolume, snapshot: Snapshot) -> list[list[PersistentVolume]]:
    """Return the volumes, oldest first, of each other claim that has had this name or folder."""
    found: dict[str, list[PersistentVolume]] = {}
    for each in sorted(snapshot.list(PersistentVolume), key=PersistentVolume.epoch):
        if each.claim_uid() not in ("", new.claim_uid()) and not each.metadata.deletion_timestamp:
            found.setdefault(each.claim_uid(), []).append(each)
    return [
        volumes
        for volumes in found.values()
        if any(v.claim_key() == new.claim_key() or _overlaps(v, new) for v in volumes)
    ]


def _overlaps(one: PersistentVolume, other: PersistentVolume) -> bool:
    paths = sorted(PurePosixPath(each.data_path()) for each in (one, other))
    return one.is_folder() and one.node() == other.node() and paths[1].is_relative_to(paths[0])
