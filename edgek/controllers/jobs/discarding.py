"""The only cases in which a deleted pod goes without its results."""

from __future__ import annotations

from edgek.api import results
from edgek.api.core import Namespace
from edgek.api.kinds.pod_state import is_deleting
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot


def why_discarded(pod: Pod, snapshot: Snapshot) -> str:
    """Return why the pod's deletion does not wait for its results, or ""."""
    if not is_deleting(pod):
        return ""
    if not pod.metadata.deletion_grace_period_seconds:
        return "the pod was deleted by force"
    namespace = snapshot.get(Namespace, "", pod.key.namespace)
    if namespace is not None and namespace.metadata.deletion_timestamp is not None:
        return "its namespace was deleted"
    key = results.claim_key(pod)
    claim = snapshot.find(key)
    is_deleted = claim.metadata.deletion_timestamp if claim else snapshot.is_deleted(key)
    return f"the volume {key.name} was deleted" if is_deleted else ""


def loss_by_force(pod: Pod, snapshot: Snapshot) -> str:
    """Say what a deletion without any grace period discards, or return "".

    A pod that runs on a reachable host is only killed by it, and then sends what it has."""
    is_away = pod.spec.node_name in snapshot.presence.away
    if not (results.has_unsent(pod) and (results.is_copying(pod) or is_away)):
        return ""
    return (
        f"deleting pod {pod.key.name} by force discards its results and its log on host "
        f"{pod.spec.node_name}, which have not arrived in the volume {results.claim_key(pod).name}"
    )
