"""Builds a StatefulSet's pods and claims, and applies its retention policy. The functions are pure.

This module deletes no claim. As in Kubernetes, the policy only chooses the claim's owner, and the
garbage collector deletes the claim once that owner has a tombstone:

    whenScaled: Delete     the pod, from when a scale-down makes it surplus
    whenDeleted: Delete    otherwise the StatefulSet

Unlike in Kubernetes, a scale-down that is undone while the pod still stops keeps its claims, and
changing `whenDeleted` to Retain also keeps those of earlier scale-downs. A grace period of 0 counts
as 1, so that a deleted pod stays until its node has confirmed the stop.

Source: Kubernetes' pkg/controller/statefulset/stateful_set_utils.go.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import (
    DELETE,
    POD_INDEX,
    POD_NAME,
    REVISION,
    StatefulSet,
    retention,
)
from edgek.api.meta import LabelSelector, Object, ObjectMeta, OwnerReference
from edgek.api.pod import Pod, PodStatus
from edgek.api.podspec.pinning import pinned
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.lifecycle.gc import gone_owners
from edgek.controllers.partition import home
from edgek.controllers.runtime.writes import controller_of, edit
from edgek.controllers.workloads.history import template_of


def pod_name(sts: StatefulSet, ordinal: int) -> str:
    return f"{sts.metadata.name}-{ordinal}"


def ordinal_of(pod: Pod, sts: StatefulSet) -> int | None:
    """Return the ordinal in the pod's name, or None if the set would not give it that name."""
    digits = pod.metadata.name.rpartition("-")[2]
    fits = digits.isdecimal() and pod.metadata.name == pod_name(sts, int(digits))
    return int(digits) if fits else None


def revision_of(pod: Pod) -> str:
    return pod.metadata.labels.get(REVISION, "")


def new_pod(sts: StatefulSet, ordinal: int, revision: ControllerRevision) -> Pod:
    """Build the pod. A claim template replaces a volume of the same name."""
    template, name = template_of(revision), pod_name(sts, ordinal)
    claimed = sts.claim_volumes(name)
    others = (v for v in template.spec.volumes if all(v.name != c.name for c in claimed))
    identity = {POD_NAME: name, POD_INDEX: str(ordinal), REVISION: revision.metadata.name}
    grace_s = template.spec.termination_grace_period_seconds
    return Pod(
        metadata=ObjectMeta(
            name=name,
            namespace=sts.metadata.namespace,
            labels={**template.metadata.labels, **identity},
            annotations=template.metadata.annotations,
            finalizers=template.metadata.finalizers,
            owner_references=(controller_of(sts),),
        ),
        spec=evolve(
            pinned(template.spec),
            hostname=name,
            subdomain=sts.spec.service_name,
            volumes=(*claimed, *others),
            # With 0, a deletion would free the name before the node has stopped the pod.
            termination_grace_period_seconds=1 if grace_s == 0 else grace_s,
        ),
        status=PodStatus(phase=podstate.PENDING),
    )


def missing_claims(sts: StatefulSet, pod: Pod, snapshot: Snapshot) -> list[PersistentVolumeClaim]:
    """Build the claims that the templates give the pod and that do not exist."""
    selected = (sts.selector() or LabelSelector()).match_labels
    return [
        PersistentVolumeClaim(
            metadata=ObjectMeta(
                name=name,
                namespace=sts.metadata.namespace,
                labels={**template.metadata.labels, **selected},
                annotations={**template.metadata.annotations, **home.inherited(sts, snapshot)},
                owner_references=_owners(sts, None),
            ),
            spec=template.spec,
            status=template.status,
        )
        for name, template, found in _claims(sts, pod, snapshot)
        if found is None
    ]


def leaving_claim(sts: StatefulSet, pod: Pod, snapshot: Snapshot) -> str:
    """Return the name of one of its claims that is leaving, or ""."""
    found = _claims(sts, pod, snapshot)
    return next((name for name, _, claim in found if claim and is_leaving(claim, snapshot)), "")


def is_leaving(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether the object is being deleted, or will be because its owners are gone."""
    owners = obj.metadata.owner_references
    abandoned = bool(owners) and len(gone_owners(obj, snapshot)) == len(owners)
    return abandoned or obj.metadata.deletion_timestamp is not None


def retention_writes(
    sts: StatefulSet, pods: Mapping[int, Pod], snapshot: Snapshot
) -> Iterator[Write]:
    """Give the claims the owners that the policy asks for, and keep all their other owners."""
    owned = snapshot.owned(PersistentVolumeClaim, sts.metadata.uid or "")
    claims = {claim.key: (claim, _owners(sts, None)) for claim in owned}  # Some have no pod.
    for ordinal, pod in pods.items():
        owners = _owners(sts, None if ordinal in sts.ordinals() else pod)
        claims |= {c.key: (c, owners) for _, _, c in _claims(sts, pod, snapshot) if c is not None}
    for claim, owners in claims.values():
        others = tuple(r for r in claim.metadata.owner_references if not _is_ours(r, claim, sts))
        wanted = others if any(ref.controller for ref in others) else (*others, *owners)
        if claim.metadata.deletion_timestamp is None:
            meta = evolve(claim.metadata, owner_references=wanted)
            yield from edit(claim, evolve(claim, metadata=meta), expected=True)


def _owners(sts: StatefulSet, surplus: Pod | None) -> tuple[OwnerReference, ...]:
    if surplus is not None and retention(sts).when_scaled == DELETE:
        return (controller_of(surplus),)
    return (controller_of(sts),) if retention(sts).when_deleted == DELETE else ()


def _is_ours(ref: OwnerReference, claim: PersistentVolumeClaim, sts: StatefulSet) -> bool:
    if ref.kind == Pod.KIND:
        return claim.metadata.name.endswith(f"-{ref.name}")
    return (ref.kind, ref.name) == (sts.KIND, sts.metadata.name)


def _claims(
    sts: StatefulSet, pod: Pod, snapshot: Snapshot
) -> Iterator[tuple[str, PersistentVolumeClaim, PersistentVolumeClaim | None]]:
    """Yield the name, the template and the stored object of each of the pod's claims."""
    for template in sts.spec.volume_claim_templates:
        name = f"{template.metadata.name}-{pod.metadata.name}"
        yield name, template, snapshot.get(PersistentVolumeClaim, sts.key.namespace, name)
