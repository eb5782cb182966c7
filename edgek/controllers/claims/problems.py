"""Finds what is wrong with a claim that was bound, and words the remedy. The functions are pure."""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import NODE, RESTORED_WITHOUT_DATA, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import BIND_COMPLETED, PersistentVolumeClaim
from edgek.api.remedies.advice import command
from edgek.api.stored.home import HOME
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.known_copies import advice
from edgek.controllers.claims.matching import mismatch


def why_unusable(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Explain why no new pod may use the claim until a person acts, or return ""."""
    volumes = claims.volumes_of(claim, snapshot)
    if len(volumes) < 2:
        return why_lost(claim, snapshot)
    listed = " and ".join(f"{v.metadata.name} ({v.node() or 'shared'})" for v in volumes)
    return (
        f"both sides of a partition gave it a volume, so it has {listed}; no new pod starts until "
        f"you choose one; {advice(claim, snapshot)}"
    )


def why_lost(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Explain why the claim's data is out of reach for good, or return ""."""
    name, bound = claim.spec.volume_name or "", claims.volumes_of(claim, snapshot)
    if len(bound) == 1 and hosts.is_removed(bound[0].node(), snapshot):
        return (
            f"its volume is on node {bound[0].node()}, which was removed from the cluster; join "
            f"that host again under the same name; otherwise, {advice(claim, snapshot)}"
        )
    if len(bound) == 1 and RESTORED_WITHOUT_DATA in bound[0].metadata.annotations:
        node = bound[0].node()
        if snapshot.get(Node, "", node) is None:
            here = own_copy(bound[0], bound[0].metadata.annotations.get(HOME, ""))
            return (
                f"it was restored from a backup without its data, which is on node {node}; join "
                f"that host under the same name{here}; otherwise, {advice(claim, snapshot)}"
            )
    if bound or not name or BIND_COMPLETED not in claim.metadata.annotations:
        return ""
    volume = snapshot.get(PersistentVolume, "", name)
    if volume is None:
        again = "" if claim.recorded_epoch() else "create it again if it is static; otherwise, "
        return f"its volume {name} does not exist; {again}{advice(claim, snapshot)}"
    problem = mismatch(volume, claim)
    if claims.is_superseded(volume, snapshot):
        problem = "was replaced by a newer one, which does not exist"
    return f"its volume {name} {problem}; {advice(claim, snapshot)}" if problem else ""


def own_copy(volume: PersistentVolume, node: str) -> str:
    """Return the clause that gives a folder, which its backup lacked, to that node, or "". The node
    starts no pod on it while it is empty."""
    if not volume.is_folder() or volume.spec.node_affinity or node in ("", volume.node()):
        return ""
    take = command("annotate", volume.key, f"{NODE}={node}", "--overwrite")
    return f"; or put your own copy at {volume.data_path()} on node {node}, and run `{take}`"


def why_not_expanded(
    claim: PersistentVolumeClaim, volume: PersistentVolume, snapshot: Snapshot
) -> str:
    """Explain why the volume cannot grow to the claim's request, or return ""."""
    if claim.requested_bytes() <= volume.capacity_bytes():
        return ""
    return volume.why_fixed_size(
        claims.storage_class(volume.spec.storage_class_name or "", snapshot)
    )
