"""Says what data the cluster loses its hold on if a node is removed. The functions are pure."""

from __future__ import annotations

from typing import Any

from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.pod_state import is_stopped
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import known_copies
from edgek.controllers.nodes.disk_pressure import is_failing


def by_removal(node: str, snapshot: Snapshot) -> dict[str, Any]:
    """Return the node's volumes with the copies that are left, the replicas that it keeps, and the
    pods that cannot run without it."""
    here = sorted((v for v in snapshot.list(PersistentVolume) if v.node() == node), key=_name)
    kept = (r for r in snapshot.list(VolumeReplica) if r.status.copy and r.status.copy.node == node)
    host = snapshot.get(Node, "", node)
    return {
        "volumes": [_described(v, snapshot) for v in here],
        "hasFailingDisk": bool(host and _has_failing_disk(host)),
        "replicas": [
            {"namespace": r.key.namespace, "name": r.key.name, "claim": r.spec.claim_name}
            for r in kept
        ],
        "waitingPods": [
            f"{pod.key.namespace}/{pod.key.name}"
            for pod in snapshot.on_node(node)
            if not is_stopped(pod)
            if pod.metadata.owner_references and claims.keeps_data_on_node(pod, snapshot)
        ],
    }


def warnings(node: str, snapshot: Snapshot) -> tuple[str, ...]:
    """Return a sentence for each claim whose volume is on the node."""
    here = (volume for volume in snapshot.list(PersistentVolume) if volume.node() == node)
    return tuple(
        f"claim {claim.key.namespace}/{claim.key.name} cannot be used without node {node}, which "
        f"has its volume; {known_copies.advice(claim, snapshot)}"
        for volume in sorted(here, key=_name)
        if (claim := claims.claim_of(volume, snapshot)) is not None
    )


def _has_failing_disk(node: Node) -> bool:
    return is_failing(node) or any(report.reason() == "ReadOnly" for report in node.status.volumes)


def _described(volume: PersistentVolume, snapshot: Snapshot) -> dict[str, Any]:
    """A volume that no claim uses has an empty `claim`."""
    claim = claims.claim_of(volume, snapshot)
    copies = [
        {"kind": copy.kind, "name": copy.name, "node": copy.node, "reachable": copy.reachable}
        | {"time": None if copy.time is None else times.epoch_to_wire(copy.time)}
        for copy in (known_copies.of(claim, snapshot) if claim is not None else ())
        if copy.node != volume.node() and not copy.problem
    ]
    namespace, name = (claim.key.namespace, claim.key.name) if claim is not None else ("", "")
    return {"name": _name(volume), "namespace": namespace, "claim": name, "copies": copies}


def _name(volume: PersistentVolume) -> str:
    return volume.key.name
