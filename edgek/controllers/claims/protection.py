"""Finds the pods that use a claim, and explains why a deleted claim or volume still exists.

Source: Kubernetes' pkg/controller/volume/pvcprotection.
"""

from __future__ import annotations

from edgek.api.kinds import persistentvolume, persistentvolumeclaim
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import ephemeral

FINALIZERS = (
    persistentvolume.PROTECTION,
    persistentvolume.RETAINING,
    persistentvolumeclaim.PROTECTION,
)
PODS_NAMED_MAX = 5


def why_protected(obj: Object, snapshot: Snapshot) -> str:
    """Say what the deletion of a claim or a volume waits for, or return ""."""
    if isinstance(obj, PersistentVolume) and (claim := claims.claim_of(obj, snapshot)):
        return (
            f"it stays until its claim {claim.metadata.namespace}/{claim.metadata.name} is deleted"
        )
    if isinstance(obj, PersistentVolume) and persistentvolume.RETAINING in obj.metadata.finalizers:
        node = f"node {obj.node()}" if obj.node() else "a node"
        return f"it stays until {node} has recorded the reclaim policy Retain on the volume's disk"
    pods = holders(obj, snapshot) if isinstance(obj, PersistentVolumeClaim) else []
    if not pods:
        return ""
    names = ", ".join(pod.metadata.name for pod in pods[:PODS_NAMED_MAX])
    more = f" and {len(pods) - PODS_NAMED_MAX} more" if len(pods) > PODS_NAMED_MAX else ""
    return f"it stays until the pods that use it are deleted: {names}{more}"


def holders(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[Pod]:
    """Return the pods that delay the claim's deletion: as in Kubernetes, all that have a node.

    A stopped pod that waits for the deletion of its own ephemeral claim does not. Nor does that of
    a stopped Compose service.
    """
    return [
        pod
        for pod in (*claims.users_of(claim, snapshot), *claims.senders_to(claim, snapshot))
        if pod.spec.node_name
        and not podstate.is_stopped(pod)
        and not ephemeral.is_foreign(claim, pod)
        and not (
            ephemeral.is_owned_by(claim, pod) and pod.metadata.deletion_grace_period_seconds == 0
        )
    ]


def consumers(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[Pod]:
    """Return the pods that use the claim or wait for it."""
    users = claims.users_of(claim, snapshot)
    return [
        pod for pod in users if podstate.is_active(pod) and not ephemeral.is_foreign(claim, pod)
    ]
