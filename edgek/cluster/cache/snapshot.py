"""The read-only view of all objects that controllers use. `index.Index` implements it."""

from __future__ import annotations

from collections.abc import Callable
from itertools import filterfalse
from typing import Protocol, TypeVar

from edgek.api.kinds.pod_state import is_terminal
from edgek.api.meta import LabelSelector, Object, ObjectKey, StrMap
from edgek.api.pod import Pod
from edgek.api.workload import Workload
from edgek.cluster.cache.history import History
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.replication.copies import Copies

T = TypeVar("T", bound=Object)
V = TypeVar("V")


class Snapshot(Protocol):
    """A read-only, typed, indexed view of all objects, consistent for one reconcile."""

    def get(self, cls: type[T], namespace: str, name: str) -> T | None: ...
    def list(
        self, cls: type[T], namespace: str | None = None, selector: LabelSelector | None = None
    ) -> tuple[T, ...]:
        """Sorted by (namespace, name). `namespace=None` means all of them."""
        ...

    def has(self, cls: type[Object], namespace: str | None = None) -> bool:
        """Return whether there is any. Unlike `list`, this does not depend on their contents."""
        ...

    def owned(self, cls: type[T], owner_uid: str) -> tuple[T, ...]:
        """Objects whose ownerReferences name that uid; `Object` means of any kind."""
        ...

    def on_node(self, node_name: str) -> tuple[Pod, ...]:
        """Pods bound to that node ("" for unbound pods)."""
        ...

    def selecting(self, cls: type[T], namespace: str, labels: StrMap) -> tuple[T, ...]:
        """Objects of a kind with `spec.selector` whose selector matches these labels."""
        ...

    def indexed(self, cls: type[T], index: str, value: str) -> tuple[T, ...]:
        """Objects under one value of a named index (see `Kind.indexes`)."""
        ...

    def find(self, key: ObjectKey) -> Object | None: ...
    def tombstoned(self, uid: str) -> bool: ...
    def is_deleted(self, key: ObjectKey) -> bool:
        """Return whether an object of that name was deleted and none exists now."""
        ...

    def derived(self, build: Callable[[Snapshot], V]) -> V:
        """Return `build(snapshot)`, which is computed again only after a change."""
        ...

    def memo(self, build: Callable[[T], V], obj: T) -> V:
        """Return `build(obj)`, which is computed once for each stored version of the object."""
        ...

    def owns(self, obj: Object) -> bool:
        """Return whether this node owns the object, for reconciles that batch other objects.

        A reconcile's own key is always owned.
        """
        ...

    def copies(self, obj: Object) -> Copies:
        """Return which peers have acknowledged this node's writes to the object."""
        ...

    @property
    def presence(self) -> NodeLiveness:
        """Which nodes are unreachable or have just returned. Their Node objects show it too."""
        ...

    @property
    def history(self) -> History:
        """The transitions that this node has seen recently."""
        ...


def workload_of(obj: Object, snapshot: Snapshot, *, by_name: bool = False) -> Workload | None:
    """Return the workload that controls the object, if it exists.

    With `by_name`, a newer workload of the same name counts too. Fencing needs that: the old pods
    must keep their policy and lease while they may run beside the new ones.
    """
    ref = obj.metadata.controller_ref()
    if ref is None:
        return None
    owner = snapshot.find(ObjectKey(ref.kind, obj.metadata.namespace or "", ref.name))
    if isinstance(owner, Workload) and (by_name or owner.metadata.uid == ref.uid):
        return owner
    return None


def unended_on(snapshot: Snapshot, node_name: str) -> tuple[Pod, ...]:
    """Return the node's pods without those that have ended, of which a Job may keep thousands."""
    return tuple(filterfalse(is_terminal, snapshot.indexed(Pod, "nodeUnlessEnded", node_name)))
