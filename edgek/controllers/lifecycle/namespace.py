"""Creates the two built-in Namespaces and empties Namespaces that are being deleted.

Every Namespace has the finalizer `kubernetes`, so deleting it only marks it. This controller then
deletes its workloads and pods. As in Kubernetes, everything else stays until no pod is left, so
that a pod keeps its policies, account and Secrets to its end. Objects that remain are listed in the
status. When the Namespace is empty, its finalizer is removed. Nothing is deleted merely because its
Namespace is absent.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import attrs

from edgek.api.core import Event, Namespace, NamespaceStatus
from edgek.api.document import Document
from edgek.api.machinery import times
from edgek.api.meta import Condition, Object, ObjectKey, ObjectMeta, set_condition
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.api.stored import project_record
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.reserved import ENSURED
from edgek.controllers.runtime.types import DONE, Controller, Result, Wake
from edgek.controllers.runtime.writes import create, delete, edit, put_status, with_finalizer

FINALIZER = "kubernetes"  # the name kubectl shows
NAME_LABEL = "kubernetes.io/metadata.name"
# The delay before a deleted Namespace is emptied. `kubectl delete -f` may delete both it and its
# contents, and fails on objects that are already gone. Kubernetes waits for five seconds.
CONTENT_STAYS_S = 2.0
DELETES_MAX = 500  # per transaction, so that a large namespace does not hold the store
REMAINING = "NamespaceContentRemaining"

# Owners are deleted before what they own. The registry lists a workload after the kinds it owns.
_WORKLOADS = tuple(k.name for k in reversed(KINDS.kinds) if issubclass(k.cls, Workload))
_FIRST = ("CronJob", *_WORKLOADS, Pod.KIND)


def content_kinds() -> tuple[type[Object], ...]:
    """Return the namespaced kinds in deletion order. Events are left to expire."""
    rows = [k for k in KINDS.kinds if k.namespaced and k.cls is not Event]
    rank = {name: place for place, name in enumerate(_FIRST)}
    return tuple(k.cls for k in sorted(rows, key=lambda k: rank.get(k.name, len(rank))))


def awaits_pods(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether the object stays until the pods of its deleted Namespace are gone."""
    if obj.KIND in _FIRST or not any(_key_of_content(obj, snapshot)):
        return False
    return bool(snapshot.list(Pod, obj.metadata.namespace))


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    namespace = snapshot.get(Namespace, "", key.name)
    if namespace is None:
        return _ensure(key.name)
    if namespace.metadata.deletion_timestamp is not None:
        return _terminate(namespace, snapshot, now)
    meta = with_finalizer(namespace, FINALIZER).metadata
    labels = {**meta.labels, NAME_LABEL: meta.name}
    marked = attrs.evolve(namespace, metadata=attrs.evolve(meta, labels=labels))
    status = attrs.evolve(namespace.status, phase="Active")
    return Result((*edit(namespace, marked), *put_status(namespace, status)))


def completed(doc: Document) -> Document:
    """Add to a new Namespace what `reconcile` would, so that no write follows its creation."""
    if doc["kind"] != Namespace.KIND:
        return doc
    finalizers = list(dict.fromkeys((*doc["metadata"].get("finalizers", ()), FINALIZER)))
    meta = {**doc["metadata"], "finalizers": finalizers}
    return {**doc, "metadata": meta, "status": {"phase": "Active"}}


def _ensure(name: str) -> Result:
    if name not in ENSURED:
        return DONE
    meta = ObjectMeta(name=name, labels={NAME_LABEL: name}, finalizers=(FINALIZER,))
    return Result((create(Namespace(metadata=meta, status=NamespaceStatus(phase="Active"))),))


def _terminate(namespace: Namespace, snapshot: Snapshot, now: float) -> Result:
    inside = [obj for cls in content_kinds() for obj in snapshot.list(cls, namespace.metadata.name)]
    if not inside:
        released = with_finalizer(namespace, FINALIZER, present=False)
        left = released.metadata.finalizers
        held = put_status(namespace, NamespaceStatus(phase="Terminating")) if left else ()
        writes = [*held, *edit(namespace, released)]
        if record := snapshot.find(project_record.key_of(namespace.key.name)):
            writes.append(delete(record))  # It has the passwords of the namespace's project.
        return Result(tuple(writes))
    wait_s = _stays_s(namespace, now)
    due = [obj for obj in inside if obj.metadata.deletion_timestamp is None and wait_s <= 0]
    if any(isinstance(obj, Pod) for obj in inside):
        due = [obj for obj in due if obj.KIND in _FIRST]
    return Result(
        writes=(
            *(delete(obj) for obj in due[:DELETES_MAX]),
            *put_status(namespace, _terminating(namespace, inside, now)),
        ),
        requeue_after_s=max(0.0, wait_s) if wait_s > 0 or len(due) > DELETES_MAX else None,
    )


def _stays_s(namespace: Namespace, now: float) -> float:
    """Return the seconds until its contents are deleted, bounded even if the clock was changed."""
    at = namespace.metadata.deletion_timestamp
    return times.left_s(times.to_epoch(at), CONTENT_STAYS_S, now) if at else 0.0


def _terminating(namespace: Namespace, inside: list[Object], now: float) -> NamespaceStatus:
    counts = Counter(KINDS.of(type(obj)).plural for obj in inside)
    what = ", ".join(f"{plural} has {n} resource instances" for plural, n in counts.items())
    if len(counts) > 1 and any(isinstance(obj, Pod) for obj in inside):
        what += "; the pods must end first"
    condition = Condition(
        type=REMAINING,
        status="True",
        reason="SomeResourcesRemain",
        message=f"Some resources are remaining: {what}",
    )
    conditions = set_condition(namespace.status.conditions, condition, times.from_epoch(now))
    return attrs.evolve(namespace.status, phase="Terminating", conditions=conditions)


def _key_of_content(obj: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Map an object to its Namespace, if that is waiting for the object's deletion."""
    namespace = snapshot.get(Namespace, "", obj.metadata.namespace or "")
    if namespace is not None and namespace.metadata.deletion_timestamp is not None:
        yield namespace.key


def _wakes(wake: Wake) -> None:
    for name in ENSURED:
        wake(ObjectKey(Namespace.KIND, "", name))


CONTROLLER = Controller(
    name="namespace",
    reconcile=reconcile,
    watches={
        Namespace: lambda namespace, _: (namespace.key,),
        **dict.fromkeys(content_kinds(), _key_of_content),
    },
    wakes=_wakes,
)
