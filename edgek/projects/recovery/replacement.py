"""Transfers a dead host's volumes and pins to a new one, for `edgek node add --replace`. Pure.

It works from the objects that name the dead host, so also after its removal. Each step can repeat.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from attrs import evolve

from edgek.api.answers.failovers import Inventory, LeftHome, LeftVolume
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.meta import Object
from edgek.api.registry import KINDS
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import delete, edit, with_annotations
from edgek.controllers.storage import places, superseded
from edgek.projects.project import Project
from edgek.projects.recovery import new_home

_PINNING = ("Deployment", "StatefulSet", "DaemonSet", "CronJob", "VolumeReplica", "ReplicaPolicy")


def inventory(node: str, snapshot: Snapshot) -> Inventory:
    """Describe the volumes that a node had, the objects that name it, and its projects."""
    volumes = list[LeftVolume]()
    by_volume = {place.volume: place for place in places.of(snapshot)}
    for volume in sorted(snapshot.indexed(PersistentVolume, "node", node), key=lambda v: v.key):
        claim = claims.claim_named_by(volume, snapshot)
        place = by_volume.get(volume.key.name)
        if claim is not None and volume.path():
            volumes.append(
                {
                    "name": volume.key.name,
                    "project": claim.key.namespace,
                    "claim": claim.key.name,
                    "claimUID": claim.metadata.uid,
                    "path": volume.data_path(),
                    "isFolder": volume.is_folder(),
                    "isBound": volume in claims.volumes_of(claim, snapshot),
                    "isReadOnly": bool(place and place.read_only),
                    "sizeBytes": place.size_bytes if place else None,
                    "epoch": volume.epoch(),
                }
            )
    pinned = [obj for obj in _with_pins(snapshot) if _renamed(obj, node, "") != obj]
    homes = _projects_at_home(node, snapshot)
    return {
        "volumes": volumes,
        "pins": sorted(f"{o.KIND.lower()}/{o.key.name} in {o.key.namespace}" for o in pinned),
        "projects": {name: _folder_sizes(name, snapshot) for name in sorted(homes)},
    }


def _folder_sizes(project: str, snapshot: Snapshot) -> LeftHome:
    """Return a project's folder, and the size of each of its data folders, if that is known."""
    measured = {p.name: p.size_bytes for p in places.of(snapshot, namespace=project) if p.claim}
    own = (claim for claim in snapshot.list(PersistentVolumeClaim, project) if claim.folder())
    sizes = {claim.folder(): measured.get(claim.key.name) or 0 for claim in own}
    return {"path": new_home.folder_of(project, snapshot), "folders": sizes}


def _projects_at_home(node: str, snapshot: Snapshot) -> set[str]:
    """Return the Compose projects whose folder is on the node, or was until a failover after which
    the node has not returned.

    One without a data folder counts if an administrator applied it from a folder, and it had a
    volume there."""
    found, with_folders = set(), set()
    for claim in snapshot.list(PersistentVolumeClaim):
        if claim.folder():
            with_folders.add(claim.key.namespace)
            if claim.metadata.annotations.get(pvc.FOLDER_NODE) == node:
                found.add(claim.key.namespace)
    for volume in snapshot.indexed(PersistentVolume, "node", node):
        owner = claims.claim_named_by(volume, snapshot)
        if owner is None:
            continue
        if owner.folder() and volume.is_folder():
            if _has_failed_over(volume, snapshot):
                found.add(owner.key.namespace)
        elif owner.key.namespace not in with_folders and (
            volume in claims.volumes_of(owner, snapshot) or _has_failed_over(volume, snapshot)
        ):
            record = Project(owner.key.namespace, snapshot).own_files()
            if record is not None and record.trusted_folder():
                found.add(record.project)
    return found


def _has_failed_over(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    has_mark = pv.ACCOUNTED_UNTIL in volume.metadata.annotations  # A move leaves none.
    return has_mark and superseded.is_unexamined(volume, snapshot)


def hand_over_data(
    old: str, new: str, volumes: Collection[str], snapshots: Collection[str], snapshot: Snapshot
) -> Iterator[Write]:
    """Yield the writes that give `new` the `volumes` of `old`, whose files are on that host.

    For the volumes in `snapshots`, it also has the snapshots, so their restore points move too."""
    with_snapshots = set()
    for volume in snapshot.indexed(PersistentVolume, "node", old):
        if volume.key.name in snapshots:
            with_snapshots.add(volume.claim_uid())
        if volume.key.name in volumes:
            yield from _reassigned(volume, new, snapshot)
    for point in snapshot.list(RestorePoint):
        parts = tuple(
            evolve(part, node=new) if part.node == old and part.uid in with_snapshots else part
            for part in point.spec.claims
        )
        yield from edit(point, evolve(point, spec=evolve(point.spec, claims=parts)))


def hand_over_pins(old: str, new: str, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that put `new` in the place of `old` in every pin by name, also in the
    templates that a restore would bring back."""
    for obj in (
        *_with_pins(snapshot),
        *snapshot.list(ProjectHistory),
        *snapshot.list(RestorePoint),
    ):
        yield from edit(obj, _renamed(obj, old, new))


def forget_left_volumes(old: str, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the deletions of a removed node's volumes that no claim uses. No file is deleted."""
    for volume in snapshot.indexed(PersistentVolume, "node", old):
        if claims.is_superseded(volume, snapshot) and not volume.metadata.deletion_timestamp:
            yield delete(volume)


def _reassigned(volume: PersistentVolume, new: str, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that give a volume to another node, unless its claim now uses another."""
    claim = claims.claim_of(volume, snapshot)
    if claim is not None:
        renamed = _renamed(volume, volume.node(), new)
        marks: dict[str, str | None] = {pv.NODE: new, pv.CREATED: "true"}
        yield from edit(volume, with_annotations(renamed, marks), expected=True)
        if pvc.SELECTED_NODE in claim.metadata.annotations:
            yield from edit(claim, with_annotations(claim, {pvc.SELECTED_NODE: new}))


def _with_pins(snapshot: Snapshot) -> Iterator[Object]:
    """Yield the objects in which a person can name a node."""
    for kind in (kind for kind in KINDS.kinds if kind.name in _PINNING):
        yield from (obj for obj in snapshot.list(kind.cls) if not obj.metadata.controller_ref())


def _renamed(obj: Object, old: str, new: str) -> Any:
    """Return the object with the node `new` wherever its spec asks for the node `old`."""
    doc = unstructure(obj)
    spec = _renamed_in(doc.get("spec"), old, new)
    return obj if spec == doc.get("spec") else structure_lenient({**doc, "spec": spec})


def _renamed_in(value: Any, old: str, new: str) -> Any:
    if isinstance(value, list):
        return [_renamed_in(each, old, new) for each in value]
    if not isinstance(value, dict):
        return value
    if value.get("key") in (new_home.HOSTNAME, "metadata.name") and "values" in value:
        return {**value, "values": [new if name == old else name for name in value["values"]]}
    return {
        key: new
        if key in ("nodeName", new_home.HOSTNAME) and each == old
        else _renamed_in(each, old, new)
        for key, each in value.items()
    }
