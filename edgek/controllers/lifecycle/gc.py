"""Garbage collection: deletes the dependents of deleted owners.

Only a tombstone for the owner's uid proves that it was deleted. An owner that is merely absent
keeps its dependents alive. An owner is leaving if it has a tombstone or is being deleted in the
foreground. The rules for each object are:

    all owners are leaving        Delete it. Its own dependents follow.
    some owners are leaving       Remove the references to those owners.
    deleted with `orphan`         Remove its reference from each dependent, then the finalizer.
    `foregroundDeletion`          Apply the first two rules to the dependents. Remove the finalizer
                                  when none blocks it.
    deleted with a finalizer of   Remove the finalizer, because that controller does not run here.
    a Kubernetes controller

Source: Kubernetes' pkg/controller/garbagecollector.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import attrs

from edgek.api.core import Event, Namespace
from edgek.api.kinds import persistentvolume, persistentvolumeclaim
from edgek.api.meta import Object, ObjectKey, OwnerReference
from edgek.api.registry import KINDS
from edgek.cluster.cache.claims import users_of
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.lifecycle.namespace import FINALIZER as NAMESPACE_FINALIZER
from edgek.controllers.lifecycle.namespace import awaits_pods
from edgek.controllers.partition.home import may_be_stale
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.runtime.writes import delete, edit, without_owners

FOREGROUND, ORPHAN = "foregroundDeletion", "orphan"
KUBERNETES_DOMAINS = (".kubernetes.io", ".k8s.io")  # reserved for its own components
# Finalizers with Kubernetes' names that edgek's own controllers remove, and the kind of each.
SERVED = {
    NAMESPACE_FINALIZER: Namespace.KIND,
    persistentvolume.PROTECTION: persistentvolume.KIND.name,
    persistentvolumeclaim.PROTECTION: persistentvolumeclaim.KIND.name,
}
DEPENDENTS_MAX = 500  # per transaction; the rest follows at once


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    obj = snapshot.find(key)
    if obj is None:
        return DONE
    if obj.metadata.deletion_timestamp is not None:
        if ORPHAN in obj.metadata.finalizers:
            return _orphan(obj, snapshot)
        if FOREGROUND in obj.metadata.finalizers:
            return _foreground(obj, snapshot)
        unserved = [name for name in obj.metadata.finalizers if _is_unserved(name, obj)]
        return Result(edit(obj, _finished(obj, *unserved))) if unserved else DONE
    return _collect(obj, snapshot)


def keys_of(obj: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    meta = obj.metadata
    if isinstance(obj, persistentvolumeclaim.PersistentVolumeClaim):
        # A claim decides which node owns its unplaced pods, so this node may just have got them.
        yield from (pod.key for pod in users_of(obj, snapshot) if not pod.spec.node_name)
    for ref in meta.owner_references:
        if (owner := _waiting_owner(ref, obj, snapshot)) is not None:
            yield owner.key
    held = snapshot.find(obj.key)
    if held is None or held.metadata.uid != meta.uid:
        yield from (child.key for child in snapshot.owned(Object, meta.uid or ""))
    elif meta.owner_references or meta.deletion_timestamp is not None:
        yield obj.key


CONTROLLER = Controller(
    name="gc",
    reconcile=reconcile,
    watches={k.cls: keys_of for k in KINDS.kinds if k.cls is not Event},
    workers=4,
)


def gone_owners(obj: Object, snapshot: Snapshot) -> list[OwnerReference]:
    """Return the owners known to be deleted. If all are, the object is deleted next.

    As in Kubernetes, a namespaced owner never takes a cluster-wide object, such as a volume, along.
    """
    return [
        ref
        for ref in obj.metadata.owner_references
        if _owner(ref, obj, snapshot) is None
        and snapshot.tombstoned(ref.uid)
        and (obj.metadata.namespace or ((row := KINDS.get(ref.kind)) and not row.namespaced))
    ]


def owner_key(ref: OwnerReference, obj: Object) -> ObjectKey:
    row = KINDS.get(ref.kind)
    namespaced = row is None or row.namespaced
    return ObjectKey(ref.kind, (obj.metadata.namespace or "") if namespaced else "", ref.name)


def blocking(obj: Object, snapshot: Snapshot) -> tuple[Object, ...]:
    """Return the dependents that hold up a deletion in the foreground.

    In a ring of owners, a dependent that itself waits for the object does not.
    """
    waiting, unvisited = set[ObjectKey](), [obj]
    while unvisited:
        for owner in _blocked_owners(unvisited.pop(), snapshot):
            if owner.key not in waiting:
                waiting.add(owner.key)
                unvisited.append(owner)
    return tuple(
        child
        for child in snapshot.owned(Object, obj.metadata.uid or "")
        if child.key not in waiting
        and any(owner.key == obj.key for owner in _blocked_owners(child, snapshot))
    )


def _collect(obj: Object, snapshot: Snapshot) -> Result:
    """Delete an object whose owners are all leaving, or else drop those that are."""
    leaving, refs = _leaving_owners(obj, snapshot), obj.metadata.owner_references
    if not leaving:
        return DONE
    if any(ref.uid not in leaving for ref in refs):
        return Result(edit(obj, without_owners(obj, leaving), expected=True))
    if _may_have_new_owners(obj, snapshot):
        return Result(requeue_after_s=BACK_S)
    is_awaited = any(_waiting_owner(ref, obj, snapshot) for ref in refs)
    if not is_awaited and awaits_pods(obj, snapshot):
        return DONE  # It is deleted with its namespace.
    write = delete(obj)
    if is_awaited and snapshot.owned(Object, obj.metadata.uid or ""):
        write = attrs.evolve(write, add_finalizers=(FOREGROUND,))
    return Result((write,))


def _may_have_new_owners(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether it is a claim that another node may have saved before its owner was deleted.

    A StatefulSet does that when a scale-down is undone or its retention policy changes. The claim
    of an ephemeral volume, whose name begins with that of its pod, never changes its owner.

    A StatefulSet's claim is therefore not deleted on a minority that did not create it, or in the
    five seconds after a host returns (`node_liveness.BACK_S`).
    """
    if not isinstance(obj, persistentvolumeclaim.PersistentVolumeClaim):
        return False
    pods = (ref.name for ref in obj.metadata.owner_references if ref.kind == "Pod")
    ephemeral = any(obj.metadata.name.startswith(f"{pod}-") for pod in pods)
    return not ephemeral and may_be_stale(obj, snapshot)


def _is_unserved(finalizer: str, obj: Object) -> bool:
    """Return whether only a Kubernetes controller would remove it. Exported objects have these."""
    if finalizer in SERVED:
        return SERVED[finalizer] != obj.KIND
    domain = finalizer.rpartition("/")[0]
    return f".{domain}".endswith(KUBERNETES_DOMAINS)


def _owner(ref: OwnerReference, obj: Object, snapshot: Snapshot) -> Object | None:
    owner = snapshot.find(owner_key(ref, obj))
    return owner if owner is not None and owner.metadata.uid == ref.uid else None


def _waiting_owner(ref: OwnerReference, obj: Object, snapshot: Snapshot) -> Object | None:
    """Return the owner if it is being deleted in the foreground."""
    owner = _owner(ref, obj, snapshot)
    if owner is None or owner.metadata.deletion_timestamp is None:
        return None
    finalizers = owner.metadata.finalizers
    return owner if FOREGROUND in finalizers and ORPHAN not in finalizers else None


def _blocked_owners(obj: Object, snapshot: Snapshot) -> Iterator[Object]:
    for ref in obj.metadata.owner_references:
        if ref.block_owner_deletion and (owner := _waiting_owner(ref, obj, snapshot)):
            yield owner


def _leaving_owners(obj: Object, snapshot: Snapshot) -> set[str]:
    """Return their uids."""
    waiting = (ref for ref in obj.metadata.owner_references if _waiting_owner(ref, obj, snapshot))
    return {ref.uid for ref in (*waiting, *gone_owners(obj, snapshot))}


def _orphan(obj: Object, snapshot: Snapshot) -> Result:
    uid = obj.metadata.uid or ""
    children = snapshot.owned(Object, uid)
    writes: list[Write] = []
    for child in children[:DEPENDENTS_MAX]:
        # An owner that was deleted at about the same time must not remain as the only one.
        dropped = {uid, *_leaving_owners(child, snapshot)}
        writes += edit(child, without_owners(child, dropped), expected=True)
    if len(children) <= DEPENDENTS_MAX:
        writes += edit(obj, _finished(obj, ORPHAN))
    return Result(tuple(writes), requeue_after_s=0.0 if len(children) > DEPENDENTS_MAX else None)


def _foreground(obj: Object, snapshot: Snapshot) -> Result:
    if not blocking(obj, snapshot):
        return Result(edit(obj, _finished(obj, FOREGROUND)))
    children = snapshot.owned(Object, obj.metadata.uid or "")
    due = [_collect(c, snapshot) for c in children if c.metadata.deletion_timestamp is None]
    writes = [write for result in due for write in result.writes]
    again_s = next((result.requeue_after_s for result in due if result.requeue_after_s), None)
    return Result(
        tuple(writes[:DEPENDENTS_MAX]),
        requeue_after_s=0.0 if len(writes) > DEPENDENTS_MAX else again_s,
    )


def _finished(obj: Any, *finalizers: str) -> Any:
    left = tuple(f for f in obj.metadata.finalizers if f not in finalizers)
    return attrs.evolve(obj, metadata=attrs.evolve(obj.metadata, finalizers=left))
