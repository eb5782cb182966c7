"""Creates the VolumeReplicas that a ReplicaPolicy asks for. The functions are pure.

Only the node that has a claim's volume creates its replica, so the two sides of a partition never
both do. The replica belongs to the claim, and nothing here deletes one: a copy stays when its
project is down, its claim is waived or the policy is deleted.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.replicapolicy import ReplicaPolicy
from edgek.api.kinds.volumereplica import VolumeReplica, VolumeReplicaSpec
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import Object, ObjectKey, ObjectMeta, OwnerReference
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.runtime.writes import create
from edgek.controllers.storage import places
from edgek.util.classes import frozen

_STEM_CHARS_MAX = 240  # of a name that gets a suffix
_WATCHED = (
    ReplicaPolicy,
    PersistentVolumeClaim,
    PersistentVolume,
    VolumeReplica,
    WorkloadPolicy,
    Pod,
    Node,
)


@frozen
class MissingReplica:
    """A claim that should have a replica, and has none."""

    claim: PersistentVolumeClaim
    node: str  # It has the volume.
    obstacle: str  # why the claim cannot have a replica, or ""
    needs_consent: bool = False  # A part-time host could keep it, if a person agrees.


def has_second_host(snapshot: Snapshot) -> bool:
    return sum(node.metadata.deletion_timestamp is None for node in snapshot.list(Node)) > 1


def lacks(snapshot: Snapshot, namespace: str) -> Iterator[MissingReplica]:
    """Yield the claims with local data that have no replica and are not waived."""
    for place in places.of(snapshot, namespace=namespace):
        claim = place.claim
        is_local_data = place.kind == places.CLAIM or place.is_data()
        if claim is None or place.waived or not is_local_data or not _is_bare(claim, snapshot):
            continue
        volume = claims.volume_of(claim, snapshot)
        if volume is not None and volume.node():
            others = (node for node in snapshot.list(Node) if node.key.name != volume.node())
            obstacle = replicas.why_unsupported(volume, snapshot)
            if obstacle or any(replicas.may_choose(node, namespace, snapshot) for node in others):
                yield MissingReplica(claim, volume.node(), obstacle)
            else:
                obstacle = "all other hosts are part-time hosts"
                yield MissingReplica(claim, volume.node(), obstacle, needs_consent=True)


def bare_namespaces(snapshot: Snapshot, namespace: str | None = None) -> list[str]:
    """Return the namespaces that have a claim without a replica."""
    every = snapshot.list(PersistentVolumeClaim, namespace)
    return sorted({claim.key.namespace for claim in every if _is_bare(claim, snapshot)})


def make(me: str) -> Controller:
    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        policies = [policy for policy in snapshot.list(ReplicaPolicy) if policy.covers(key.name)]
        if not policies or not has_second_host(snapshot):
            return DONE
        due = [lack for lack in lacks(snapshot, key.name) if lack.node == me and not lack.obstacle]
        return Result(tuple(create(_replica(lack.claim, policies[0], snapshot)) for lack in due))

    return Controller("replicapolicy", reconcile, dict.fromkeys(_WATCHED, _keys), local=True)


def _keys(obj: Object, snapshot: Snapshot) -> list[ObjectKey]:
    names = bare_namespaces(snapshot, obj.key.namespace or None)
    return [ObjectKey("Namespace", "", name) for name in names]


def _is_bare(claim: PersistentVolumeClaim, snapshot: Snapshot) -> bool:
    return not (claim.metadata.deletion_timestamp or replicas.replicas_of(claim.key, snapshot))


def _replica(
    claim: PersistentVolumeClaim, policy: ReplicaPolicy, snapshot: Snapshot
) -> VolumeReplica:
    """Name it after the claim, as `x-edgek.replica` does, so that a Compose file which later asks
    for a replica takes this one over."""
    namespace = claim.key.namespace
    uid = claim.metadata.uid or ""
    name = claim.key.name
    if snapshot.get(VolumeReplica, namespace, name) is not None:
        name = f"{name[:_STEM_CHARS_MAX].rstrip('.-')}-{uid[:8]}"
    owner = OwnerReference(
        api_version=claim.API_VERSION, kind=claim.KIND, name=claim.key.name, uid=uid
    )
    return VolumeReplica(
        metadata=ObjectMeta(name=name, namespace=namespace, owner_references=(owner,)),
        spec=VolumeReplicaSpec(claim_name=claim.key.name, interval=policy.spec.interval),
    )
