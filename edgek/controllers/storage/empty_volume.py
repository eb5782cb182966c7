"""Chooses the node on which a claim starts again without data. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.core import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.chain import sample_pod
from edgek.controllers.claims import matching
from edgek.controllers.claims.protection import consumers
from edgek.controllers.claims.space import storage_on
from edgek.controllers.scheduling.affinity import admits
from edgek.controllers.storage import move_checks, recovery


def node_for(key: ObjectKey, me: str, snapshot: Snapshot) -> str:
    """Return a node that can run the claim's pods. It is `me` unless another is better."""
    claim = snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
    if claim is None:
        return me
    pods = _pods(claim, snapshot)
    used_with = {name for pod in pods for name in pod.claim_names()} - {key.name}
    others = [c for c in snapshot.list(PersistentVolumeClaim, key.namespace) if c.key != key]
    companions = _nodes_of((c for c in others if c.key.name in used_with), snapshot)
    # A project with folders moves from one node only, so its data stays together.
    has_folders = any(each.folder() for each in (claim, *others))
    home = _nodes_of(others, snapshot) if has_folders else set()

    def rank(node: Node) -> tuple[bool, ...]:
        name = node.key.name
        return (
            all(admits(pod, node) for pod in pods),  # It may only lack room for a while.
            name in companions,
            not move_checks.why_unschedulable(pods, name, snapshot),
            name in home,
            name == me,
            not node.is_part_time(),
        )

    reachable = hosts.reachable(snapshot)
    nodes = (node for node in snapshot.list(Node) if node.key.name in reachable)
    usable = [node for node in nodes if _can_store(claim, node, snapshot)]
    return max(usable, key=rank).key.name if usable else me


def _pods(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[Pod]:
    """Return the pods that need the claim, or else those that its stopped workloads would make."""
    if pods := consumers(claim, snapshot):
        return pods
    workloads = (w for cls in WORKLOADS.values() for w in snapshot.list(cls, claim.key.namespace))
    samples = (sample_pod(w) for w in workloads if w.metadata.controller_ref() is None)
    return [pod for pod in samples if claim.key.name in pod.claim_names()]


def _nodes_of(found: Iterable[PersistentVolumeClaim], snapshot: Snapshot) -> set[str]:
    return {volume.node() for claim in found for volume in claims.volumes_of(claim, snapshot)}


def _can_store(claim: PersistentVolumeClaim, node: Node, snapshot: Snapshot) -> bool:
    class_name = recovery.class_name(claim, snapshot)
    of_class, storage = claims.storage_class(class_name, snapshot), storage_on(node, class_name)
    if storage is None or storage.problem:
        return False
    return of_class is None or matching.allows(of_class, node)
