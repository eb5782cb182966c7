"""Builds the document of `edgek volume status` from the cache."""

from __future__ import annotations

import time
from typing import Any, NamedTuple

from edgek.api import volume_features
from edgek.api.core import Node
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import UNSETTLED
from edgek.status.behaviours import registry as behaviours
from edgek.storage.operations import lookup


class Pair(NamedTuple):
    """A claim and its volume. An unbound claim or volume lacks the other."""

    claim: PersistentVolumeClaim | None
    volume: PersistentVolume | None


def report(
    snapshot: Snapshot, only: ObjectKey | None = None, namespace: str = ""
) -> dict[str, Any]:
    """Return one item for each claim and volume, and each node's free space by class.
    `only` is the key of a claim or a volume."""
    items = [_item(*pair, snapshot) for pair in _selected(snapshot, only, namespace)]
    items.sort(
        key=lambda item: (not item["claim"], item["namespace"], item["claim"], item["volume"])
    )
    storage = [
        {
            "node": node.metadata.name,
            "storageClass": entry.storage_class,
            "path": entry.path,
            "freeBytes": entry.free_bytes,
            "problem": entry.problem or "",
        }
        for node in sorted(snapshot.list(Node), key=lambda node: node.metadata.name)
        for entry in node.status.storage
    ]
    return {"items": items, "storage": storage}


def _selected(snapshot: Snapshot, only: ObjectKey | None, namespace: str) -> list[Pair]:
    """Return the claims and volumes to show: those of `only`, or else of the namespace."""
    pairs = [
        Pair(claim, volume)
        for claim in snapshot.list(PersistentVolumeClaim)
        for volume in claims.volumes_of(claim, snapshot) or (None,)
    ]
    bound = {volume.key for _, volume in pairs if volume is not None}
    pairs += [Pair(None, v) for v in snapshot.list(PersistentVolume) if v.key not in bound]
    if only is None:
        return [p for p in pairs if p.claim is None or namespace in ("", p.claim.key.namespace)]
    find = lookup.volume if only.kind == PersistentVolume.KIND else lookup.claim
    find(snapshot, only)  # It raises NotFound.
    return [pair for pair in pairs if only in (obj.key for obj in pair if obj is not None)]


def _item(
    claim: PersistentVolumeClaim | None, volume: PersistentVolume | None, snapshot: Snapshot
) -> dict[str, Any]:
    """Describe a claim and its volume as one item of the status."""
    subject = claim or volume
    assert subject is not None
    node = volume.node() if volume else ""
    reports = lookup.reports(volume, snapshot) if volume else {}
    reported = next(iter(reports.values()), NodeVolume(name=""))
    path = reported.path or ""
    if volume and not path:
        source = volume.spec.host_path or volume.spec.local
        path = source.path if source else ""
    requested_bytes = None
    if claim:
        requested_bytes = claim.requested_bytes()
    elif volume:
        requested_bytes = volume.capacity_bytes()
    phase = subject.status.phase or "Pending"
    problem = reported.problem or ""
    if node in snapshot.presence.away:
        problem = f"node {node} is unreachable"
    if claim and volume and len(claims.volumes_of(claim, snapshot)) > 1:
        problem = f"pv/{volume.metadata.name} is one of several volumes of this claim"
    former = volume.claim_key() if volume and not claim and volume.claim_uid() else None
    features: volume_features.Features = dict.fromkeys(volume_features.FIELDS)
    if volume:
        features = volume_features.of_volume(volume, snapshot.list(Node))
    deleted = subject.metadata.deletion_timestamp is not None
    return {
        "namespace": claim.key.namespace if claim else "",
        "claim": claim.key.name if claim else "",
        "volume": volume.key.name if volume else "",
        "phase": "Terminating" if deleted else phase,
        "storageClass": (volume or subject).spec.storage_class_name or "",
        "node": node,
        "path": path,
        "usedBytes": None if former and reported.problem else reported.used_bytes,
        "requestedBytes": requested_bytes,
        **features,
        "problem": problem,
        "formerClaim": f"{former.namespace}/{former.name}" if former else "",
        "replicas": _replicas(claim, snapshot) if claim else [],
        "moveProgress": _move_progress(volume) if volume else None,
    }


def _move_progress(volume: PersistentVolume) -> dict[str, int] | None:
    """Return `doneBytes` and `totalBytes` of a move, if the volume's node reports them."""
    facts = volume.status.facts
    return {name: int(value) for name, value in facts.items() if value.isdecimal()} or None


def _replicas(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[dict[str, Any]]:
    """Describe each replica of the claim: its node, the age of its copy, and its problem."""
    items = []
    now = time.time()
    for replica in snapshot.list(VolumeReplica, claim.key.namespace):
        if replica.spec.claim_name != claim.key.name:
            continue
        copy = replica.status.copy
        state = behaviours.settled(replica, snapshot, now)
        taken = times.to_epoch(copy.time) if copy else None
        item = {
            "name": replica.key.name,
            "node": copy.node if copy else replica.status.node or "",
            "time": None if taken is None else times.epoch_to_wire(taken),
            "ageSeconds": None if taken is None else max(0, int(now - taken)),
            "problem": state.reason if state.state == UNSETTLED else "",
        }
        items.append(item)
    return items
