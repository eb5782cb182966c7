"""Decides which existing volumes can serve a claim, and on which nodes. The functions are pure.

Source: Kubernetes' component-helpers/storage/volume (FindMatchingVolume).
"""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import PROVISIONER, StorageClass
from edgek.api.selectors import matches
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folder_claims
from edgek.controllers.claims.space import report_on
from edgek.controllers.scheduling.affinity import selects


def candidates(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[PersistentVolume]:
    """Return the free volumes that fit the claim, smallest first.

    A volume that the claim names, or that is reserved for it, excludes all others.
    """
    found = _designated(claim, snapshot)
    if found is None:
        found = [
            volume
            for volume in snapshot.indexed(PersistentVolume, "claim", "")
            if _is_selected(volume, claim, snapshot)
            and not snapshot.indexed(PersistentVolumeClaim, "volume", volume.metadata.name)
        ]
    fitting = (volume for volume in found if not mismatch(volume, claim))
    return sorted(fitting, key=lambda volume: (volume.capacity_bytes(), volume.metadata.name))


def provisioner(claim: PersistentVolumeClaim, snapshot: Snapshot) -> StorageClass | None:
    """Return the class that may make a new volume for the claim, if there is one."""
    if claim.spec.selector is not None or _designated(claim, snapshot) is not None:
        return None
    found = claims.storage_class(claims.class_name(claim, snapshot), snapshot)
    return found if found is not None and found.provisions() else None


def why_unmatched(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Explain why no volume exists or can be made for an unbound claim, or return ""."""
    if provisioner(claim, snapshot) is not None or candidates(claim, snapshot):
        return ""
    if folder_claims.is_new(claim):
        return folder_claims.obstacle(claim, snapshot)
    designated = _designated(claim, snapshot)
    if designated:
        return f"volume {designated[0].metadata.name} {mismatch(designated[0], claim)}"
    if designated is not None:
        return f"volume {claim.spec.volume_name} does not exist; create it"
    name = claims.class_name(claim, snapshot)
    wanted = f"{claim.spec.resources.requests['storage']}, {', '.join(claim.spec.access_modes)}"
    if claim.spec.selector is not None:
        return f"no free volume ({wanted}) matches its selector and class; create one"
    if not name:
        return (
            f"no free volume without a class fits it ({wanted}); create one, or remove "
            '`storageClassName: ""` to have one provisioned'
        )
    found = claims.storage_class(name, snapshot)
    if found is None:
        return (
            f"storage class {name} does not exist and no free volume of that class fits; create "
            f"the class with `provisioner: {PROVISIONER}`, or remove storageClassName"
        )
    return (
        f"edgek does not have the provisioner {found.provisioner} of storage class {name}, and no "
        f"free volume of that class fits ({wanted}); create a PersistentVolume, or create the "
        f"class again with `provisioner: {PROVISIONER}`"
    )


def mismatch(volume: PersistentVolume, claim: PersistentVolumeClaim) -> str:
    """Say why the claim cannot bind the volume, as the rest of a sentence, or return ""."""
    ref, spec = volume.spec.claim_ref, claim.spec
    if volume.metadata.deletion_timestamp is not None:
        return "is being deleted"
    if ref is not None and (ref.namespace, ref.name) != claim.key[1:]:
        return f"belongs to claim {ref.namespace}/{ref.name}"
    if ref is not None and ref.uid and ref.uid != claim.metadata.uid:
        return f"belonged to an earlier claim of this name; {how_to_reuse(volume)}"
    if volume.capacity_bytes() < claim.requested_bytes():
        return f"has only {volume.spec.capacity.get('storage', 0)}"
    if missing := [mode for mode in spec.access_modes if mode not in volume.spec.access_modes]:
        return f"does not have the access mode {missing[0]}"
    has = volume.spec.storage_class_name or ""
    if ref is None and spec.storage_class_name not in (None, has):
        return f"has the storage class {has!r}, not {spec.storage_class_name!r}"
    return ""


def how_to_reuse(volume: PersistentVolume) -> str:
    patch = """'{"spec":{"claimRef":null}}'"""
    return f"to use its data again, run `edgek patch pv {volume.metadata.name} -p {patch}`"


def refusal(volume: PersistentVolume, node: Node) -> str:
    """Say why pods on the node cannot use the volume, in the scheduler's form, or return ""."""
    title = volume.title()
    if volume.node():
        here = volume.node() == node.metadata.name
        return "" if here else f"node(s) didn't have {title}, which is on {volume.node()}"
    affinity = volume.spec.node_affinity
    if affinity is not None and affinity.required and not selects(affinity.required, node):
        return f"node(s) didn't match the node affinity of {title}"
    if not volume.is_shared():
        return ""
    report = report_on(node, volume)
    if report is None:
        return f"node(s) hadn't reported on {title} yet"
    return f"node(s) couldn't reach {title} ({report.problem})" if report.problem else ""


def allows(storage_class: StorageClass, node: Node) -> bool:
    """Return whether the class's allowedTopologies include the node."""
    labels = node.metadata.labels
    return not storage_class.allowed_topologies or any(
        all(labels.get(wanted.key) in wanted.values for wanted in term.match_label_expressions)
        for term in storage_class.allowed_topologies
    )


def _designated(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[PersistentVolume] | None:
    """Return the volumes that the claim names or that are reserved for it, or None if any will do.

    A static volume that an earlier claim of this name has released still counts, so that the claim
    does not silently start on a new, empty volume.
    """
    if claim.spec.volume_name:
        named = snapshot.get(PersistentVolume, "", claim.spec.volume_name)
        return [named] if named is not None else []
    name = f"{claim.metadata.namespace}/{claim.metadata.name}"
    found = [
        volume
        for volume in snapshot.indexed(PersistentVolume, "claim", name)
        if not volume.claim_uid() or not volume.is_provisioned()
    ]
    return found if found or claim.folder() else None


def _is_selected(
    volume: PersistentVolume, claim: PersistentVolumeClaim, snapshot: Snapshot
) -> bool:
    selector, has = claim.spec.selector, volume.spec.storage_class_name or ""
    if selector is not None and not matches(selector, volume.metadata.labels):
        return False
    classless = selector is not None and claim.spec.storage_class_name is None and not has
    return classless or has == claims.class_name(claim, snapshot)
