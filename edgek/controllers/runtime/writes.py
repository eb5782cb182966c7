"""Pure helpers that build store writes from typed objects.

An edit carries the version that the controller read as `base`. Only changed registers are stamped,
so a user's concurrent change to other registers is kept.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from typing import Any

import attrs

from edgek.api.codec import unstructure, unstructure_part
from edgek.api.kinds.pod_state import is_terminal, least_grace_s
from edgek.api.meta import Object, OwnerReference
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.results import LEAST_GRACE_S
from edgek.cluster.store.api import Create, Delete, PutStatus, Replace, Revision, Write

POD_GRACE_S = 30  # Kubernetes' default

BURST_REPLICAS = 500  # pods created or deleted in one transaction, as in Kubernetes

DIGITS_MAX = 19  # of Kubernetes' 64-bit numbers


def create(obj: Object) -> Create:
    return Create(obj.key, unstructure(obj))


def edit(old: Object, new: Object, *, expected: bool = False) -> tuple[Write, ...]:
    """Return the edit, if anything changed. With `expected`, it fails on a concurrent change."""
    if old == new:
        return ()
    return (
        Replace(
            old.key,
            unstructure(new),
            expected=revision(old) if expected else None,
            uid=old.metadata.uid,
            base=unstructure(old),
        ),
    )


def put_status(obj: Any, status: Any) -> tuple[Write, ...]:
    """Return the status write, or nothing if the status is unchanged."""
    if obj.status == status:
        return ()
    return (PutStatus(obj.key, unstructure_part(status), uid=obj.metadata.uid),)


def delete(obj: Object, *, expected: bool = False) -> Delete:
    """Return a deletion, which is immediate except for a pod's grace period."""
    grace = pod_grace_s(obj) if isinstance(obj, Pod) else 0
    return Delete(
        obj.key,
        uid=obj.metadata.uid,
        expected=revision(obj) if expected else None,
        grace_s=grace,
    )


def pod_grace_s(pod: Pod) -> int:
    """0 for a pod that no node has started or whose containers have all ended."""
    if not pod.spec.node_name or is_terminal(pod):
        return 0
    grace = pod.spec.termination_grace_period_seconds
    least_s = LEAST_GRACE_S if pod.spec.results else least_grace_s(pod.metadata.labels)
    return POD_GRACE_S if grace is None else max(grace, least_s)


def revision(obj: Object) -> Revision | None:
    version = obj.metadata.resource_version
    return Revision(int(version)) if version else None


def controller_of(obj: Object) -> OwnerReference:
    """The reference that makes `obj` the managing owner of a child."""
    return OwnerReference(
        api_version=obj.API_VERSION,
        kind=obj.KIND,
        name=obj.metadata.name,
        uid=obj.metadata.uid or "",
        controller=True,
        block_owner_deletion=True,
    )


def with_annotations[T: Object | PodTemplateSpec](obj: T, changes: Mapping[str, str | None]) -> T:
    """Set annotations, or remove those that are None. Returns `obj` if nothing changes."""
    have = obj.metadata.annotations
    want = {k: v for k, v in {**have, **changes}.items() if v is not None}
    if want == dict(have):
        return obj
    return attrs.evolve(obj, metadata=attrs.evolve(obj.metadata, annotations=want))


def number_in(obj: Object, annotation: str) -> int | None:
    """Return the number in an annotation, or None if it is missing or invalid."""
    text = obj.metadata.annotations.get(annotation, "")
    return int(text) if text.isascii() and text.isdigit() and len(text) <= DIGITS_MAX else None


def with_finalizer[T: Object | PodTemplateSpec](obj: T, name: str, *, present: bool = True) -> T:
    """Add or remove a finalizer. Returns `obj` if nothing changes."""
    have = obj.metadata.finalizers
    if (name in have) == present:
        return obj
    want = (*have, name) if present else tuple(f for f in have if f != name)
    return attrs.evolve(obj, metadata=attrs.evolve(obj.metadata, finalizers=want))


def without_owners[T: Object | PodTemplateSpec](obj: T, uids: Container[str]) -> T:
    refs = tuple(ref for ref in obj.metadata.owner_references if ref.uid not in uids)
    return attrs.evolve(obj, metadata=attrs.evolve(obj.metadata, owner_references=refs))
