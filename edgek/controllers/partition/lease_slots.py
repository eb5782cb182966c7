"""Assigns lease slots to the fenced pods of a ReplicaSet. The functions are pure.

A fencing lease (`edgek/cluster/fencing`) covers one identity. The identity of a bare pod or of a
StatefulSet's pod is its name. A ReplicaSet's replacement pods have new names, so their identity is
a slot: 0, 1 or 2 for three replicas. Each pod gets the lowest slot that no active pod holds. A
replacement thus takes the lost pod's slot and starts when that lease expires, and no more pods run
than there are slots.

With the Recreate strategy, the slots belong to the Deployment, so two versions never run at once.
Otherwise each ReplicaSet has its own, because a rolling update is meant to overlap.

If two pods hold the same slot (after a partition and a scale-up), the higher-ranked pod keeps it
and the other gets a new one.

Each writer's log replicates separately, so a node may see a pod before its policy. One annotation
therefore marks the pod as fenced until its workload sees no such policy, and another holds the
slot. `controllers/policies.py` decides which pods need a lease.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import count

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.workload import Workload
from edgek.cluster.cache.node_liveness import is_unsure
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.store.api import Write
from edgek.controllers.policies import needs_lease
from edgek.controllers.runtime.writes import create, edit, with_annotations

SLOT = "edgek.dev/seat"  # annotation: a pod's lease slot, such as "Deployment/shop/db/0"
FENCED = "edgek.dev/fenced"  # annotation: its workload created it as a fenced pod
SLOT_CHARS_MAX = 400  # kind, namespace and name need at most 330; users can edit the annotation


def identity(pod: Pod) -> str:
    """Return the identity that the pod's lease covers: its name or its lease slot.

    A slot of another namespace is ignored, because the pod could take that namespace's lease."""
    slot = pod.metadata.annotations.get(SLOT, "")
    is_own = slot.split("/")[1:2] == [pod.key.namespace]
    if is_own and len(slot) <= SLOT_CHARS_MAX and pod.metadata.controller_ref() is not None:
        return slot
    return f"{Pod.KIND}/{pod.metadata.namespace or ''}/{pod.metadata.name}"


def is_fenced(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod needs a lease, according to a policy or to its workload."""
    marked = FENCED in pod.metadata.annotations and pod.metadata.controller_ref() is not None
    return marked or needs_lease(pod, snapshot)


def marked(pod: Pod, snapshot: Snapshot) -> Pod:
    """Return a new pod that already has its identity, marked if it needs a lease."""
    return with_annotations(pod, {FENCED: "true"}) if needs_lease(pod, snapshot) else pod


def unmark(pods: Iterable[Pod], snapshot: Snapshot) -> Iterator[Write]:
    """Remove the mark from the pods that no policy fences any more."""
    for pod in pods:
        if FENCED in pod.metadata.annotations and not needs_lease(pod, snapshot):
            yield from edit(pod, with_annotations(pod, {FENCED: None}))


def assign_slots(
    owner: Workload, pods: Sequence[Pod], made: Sequence[Pod], snapshot: Snapshot
) -> Iterator[Write]:
    """Return the writes that create `made` and assign lease slots where they are needed.

    Active pods (`pods`) that have no slot of their own also get one.
    """
    if not any(needs_lease(pod, snapshot) for pod in (*made, *pods)[:1]):  # all share one policy
        yield from map(create, made)
        yield from unmark(pods, snapshot)
        return
    prefix = _prefix(owner, snapshot)
    wanted = owner.desired()
    taken: set[str] = set()
    unassigned = []
    for pod in sorted(pods, key=_rank):
        slot = identity(pod)
        if slot in taken or not _in_range(prefix, slot, wanted):
            unassigned.append(pod)
        taken.add(slot)
    slots = _free(prefix, taken)
    if not any(is_unsure(pod, snapshot.presence) for pod in pods):  # statuses may be stale
        for pod in unassigned:
            yield from edit(pod, with_annotations(pod, {SLOT: next(slots)}))
    for pod in made:
        yield create(with_annotations(pod, {SLOT: next(slots), FENCED: "true"}))


def _in_range(prefix: str, slot: str, wanted: int) -> bool:
    """Return whether the slot is one of the first `wanted`.

    Higher slots are released after a scale-down. Otherwise a replacement would get a different slot
    than the pod it replaces, and both would run.
    """
    number = slot.removeprefix(f"{prefix}/")
    return number.isdecimal() and int(number) < wanted


def _rank(pod: Pod) -> tuple[bool, bool, float, str]:
    """Rank pods that share a slot: ready first, then running, then oldest."""
    runs = pod.status.phase == podstate.RUNNING
    return not podstate.is_ready(pod), not runs, podstate.created_at(pod), pod.metadata.name


def _prefix(owner: Workload, snapshot: Snapshot) -> str:
    """Return the prefix of its pods' lease slots, such as "Deployment/shop/db"."""
    above = workload_of(owner, snapshot, by_name=True)
    return (above.identity() if above is not None else None) or owner.identity() or ""


def _free(prefix: str, taken: Collection[str]) -> Iterator[str]:
    """Yield the free slots in ascending order, without end."""
    return (slot for n in count() if (slot := f"{prefix}/{n}") not in taken)
