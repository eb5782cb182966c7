"""Finds the top owner and the namespace of an Event's object, while they still exist."""

from __future__ import annotations

from edgek.api.core import Namespace
from edgek.api.meta import ObjectKey, OwnerReference
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal.occurrence import Subject
from edgek.cluster.store.api import Store

OWNERS_MAX = 8  # References can form a circle.
# The namespaces that always exist may not be stored yet, and a join gives them other uids.
_LASTING = {"": "", "default": "", "kube-system": ""}


def top_owner(about: Subject, controller: OwnerReference | None, snapshot: Snapshot) -> Subject:
    """`controller` is that of `about`, which may be gone, or None to look it up."""
    top = about
    for _ in range(OWNERS_MAX):
        if controller is None:
            obj = snapshot.find(ObjectKey(top.kind, top.namespace, top.name))
            if obj is not None and obj.metadata.uid == top.uid:
                controller = obj.metadata.controller_ref()
        if controller is None:
            break
        top = Subject(controller.kind, about.namespace, controller.name, controller.uid)
        controller = None
    return top


def namespace_uid(name: str, store: Store) -> str | None:
    """Return what tells this namespace from others of its name, or None if there is none.

    The cache would lack a namespace that the Event's own commit has created."""
    if name in _LASTING:
        return _LASTING[name]
    found = store.get(ObjectKey(Namespace.KIND, "", name))
    return None if found is None else str(found["metadata"]["uid"])


def namespaces(store: Store) -> dict[str, str]:
    found = (doc["metadata"] for doc in store.list(Namespace.KIND).docs)
    return {meta["name"]: meta["uid"] for meta in found} | _LASTING
