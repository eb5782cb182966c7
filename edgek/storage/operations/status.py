"""Builds the document of `edgek volume status` from the cache."""

from __future__ import annotations

import time
from typing import Any

from edgek.api.core import Node
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.behaviours import registry as behaviours
from edgek.cache import claims
from edgek.cache.snapshot import Snapshot
from edgek.explain.settled import UNSETTLED
from edgek.storage.operations import lookup

Pair = tuple[PersistentVolumeClaim | None, PersistentVolume | None]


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
    pairs: list[Pair] = [
        (claim, volume)
        for claim in snapshot.list(PersistentVolumeClaim)
        for volume in claims.volumes_of(claim, snapshot) or (None,)
    ]
    bound = {volume.key for _, volume in pairs if volume is not None}
    pairs += [(None, v) for v in snapshot.list(PersistentVolume) if v.key not in bound]
    if only is None:
        return [(c, v) for c, v in pairs if c is None or namespace in ("", c.key.namespace)]
    find = lookup.volume if only.kind == PersistentVolume.KIND else lookup.claim
    find(snapshot, only)  # It raises NotFound.
    return [pair for pair in pairs if only in (each.key for each in pair if each is not None)]


def _item(
    claim: PersistentVolumeClaim | None, volume: PersistentVolume | None, snapshot: Snapshot
) -> dict[str, Any]:
    subject = claim or volume
    assert subject is not None
    node = volume.node() if volume else ""
    reports = lookup.reports(volume, snapshot) if volume else {}
    seen = next(iter(reports.values()), NodeVolume(name=""))
    source = volume and (volume.spec.host_path or volume.spec.local)
    problem = seen.problem or ""
    if node in snapshot.presence.away:
        problem = f"node {node} is unreachable"
    if claim and volume and len(claims.volumes_of(claim, snapshot)) > 1:
        problem = f"pv/{volume.metadata.name} is one of several volumes of this claim"
    former = volume.claim_key() if volume and not claim and volume.claim_uid() else None
    deleted = subject.metadata.deletion_timestamp is not None
    return {
        "namespace": claim.key.namespace if claim else "",
        "claim": claim.key.name if claim else "",
        "volume": volume.key.name if volume else "",
        "phase": "Terminating" if deleted else subject.status.phase or "Pending",
        "storageClass": (volume or subject).spec.storage_class_name or "",
        "node": node,
        "path": seen.path or (source.path if source else ""),
        "usedBytes": seen.used_bytes,
        "requestedBytes": claim.requested_bytes() if claim else volume and volume.capacity_bytes(),
        "atomicRename": seen.atomic_rename,
        "locks": seen.locks,
        "reflinks": seen.reflinks,
        "sizeEnforced": seen.size_enforced,
        "shared": volume.is_shared() if volume else None,
        "problem": problem,
        "formerClaim": f"{former.namespace}/{former.name}" if former else "",
        "replicas": _replicas(claim, snapshot) if claim else [],
    }


def _replicas(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[dict[str, Any]]:
    found, now = [], time.time()
    for replica in snapshot.list(VolumeReplica, claim.key.namespace):
        if replica.spec.claim_name != claim.key.name:
            continue
        copy, state = replica.status.copy, behaviours.settled(replica, snapshot, now)
        taken = times.to_epoch(copy.time) if copy else None
        item = {
            "name": replica.key.name,
            "node": copy.node if copy else replica.status.node or "",
            "time": None if taken is None else times.epoch_to_wire(taken),
            "ageSeconds": None if taken is None else max(0, int(now - taken)),
            "problem": state.reason if state.state == UNSETTLED else "",
        }
        found.append(item)
    return found
