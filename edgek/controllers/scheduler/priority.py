"""The order of waiting pods: by priority, then other pods before those of Jobs, then by age.

The queue puts each namespace's use before the age (`fairness.py`).

Kubernetes copies the value of a PriorityClass into the pod at creation. Here it is looked up on
demand, so that a node can accept a pod before it has received the class.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import COMPLETION_INDEX, Job, order_in
from edgek.api.meta import Condition, Object, ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.priority import PriorityClass
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.partition import home
from edgek.controllers.runtime.writes import number_in
from edgek.controllers.scheduling.demand import demand

Rank = tuple[int, bool, float, int, ObjectKey, int, str]  # The lowest goes first.

SCHEDULED = "PodScheduled"
QUEUED = "Queue"  # the obstacle of a pod that leaves a host to earlier ones
NEVER = "Never"
# Kubernetes' built-in classes, which need no PriorityClass object.
BUILT_IN = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}


class Refusal(NamedTuple):
    """Why a pod has no node, as its PodScheduled condition says it."""

    message: str
    obstacles: tuple[str, ...]

    @staticmethod
    def of(pod: Pod) -> Refusal | None:
        if (found := refusal_of(pod)) is None:
            return None
        return Refusal(found.message or "", tuple(found.facts.get("obstacles", "").split()))


def priorities(snapshot: Snapshot) -> Callable[[Pod], int]:
    """Return a function that gives a pod's priority, which is 0 if its class does not exist."""
    classes = {c.metadata.name: c for c in snapshot.list(PriorityClass)}
    default = max((c.value for c in classes.values() if c.global_default), default=0)

    def priority(pod: Pod) -> int:
        name = pod.spec.priority_class_name
        if not name:
            return default
        found = classes.get(name)
        return found.value if found is not None else BUILT_IN.get(name, 0)

    return priority


def may_preempt(pod: Pod, snapshot: Snapshot) -> bool:
    if pod.spec.preemption_policy is not None:
        return pod.spec.preemption_policy != NEVER
    found = snapshot.get(PriorityClass, "", pod.spec.priority_class_name or "")
    return found is None or found.preemption_policy != NEVER


def is_missing(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod names a PriorityClass that does not exist."""
    name = pod.spec.priority_class_name
    return (
        bool(name) and name not in BUILT_IN and snapshot.get(PriorityClass, "", name or "") is None
    )


def rank(pod: Pod, priority: int, snapshot: Snapshot) -> Rank:
    """A Job's pod has the age of its Job, so a retry keeps its place. Its index comes next."""
    if is_of_job(pod):
        index = number_in(pod, COMPLETION_INDEX) or 0
        return rank_of_job(workload_of(pod, snapshot) or pod, priority, index, pod.key.name)
    return -priority, False, podstate.created_at(pod), 0, pod.key, 0, ""


def rank_of_job(job: Object, priority: int, index: int = 0, pod: str = "") -> Rank:
    number = order_in(job.metadata.annotations)
    return -priority, True, podstate.created_at(job), number, job.key, index, pod


def with_priority(its_rank: Rank, priority: int) -> Rank:
    return -priority, *its_rank[1:]


def priority_in(its_rank: Rank) -> int:
    return -its_rank[0]


def takes_turns(its_rank: Rank) -> bool:
    """Return whether the pod waits in the queue, behind the other pods of its priority."""
    return its_rank[1]


def in_queue(its_rank: Rank) -> Rank:
    return its_rank[0], True, *its_rank[2:]


def takes_room(pod: Pod) -> bool:
    return any(demand(pod).values())


def runs_to_end(pod: Pod) -> bool:
    """Return whether it is a Job's pod, or a bare one that takes room and ends like one."""
    if pod.metadata.controller_ref() is not None:
        return is_of_job(pod)
    return pod.spec.restart_policy in (NEVER, "OnFailure") and takes_room(pod)


def is_of_job(pod: Pod) -> bool:
    owner = pod.metadata.controller_ref()
    return owner is not None and owner.kind == Job.KIND


def refusal_of(pod: Pod) -> Condition | None:
    """Return the condition of a pod that the scheduler has tried in vain."""
    found = get_condition(pod.status.conditions, SCHEDULED)
    return found if found is not None and found.status == "False" else None


def is_queued(pod: Pod) -> bool:
    refusal = refusal_of(pod)
    return refusal is not None and QUEUED in refusal.facts.get("obstacles", "").split()


def can_be_bound(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether some node may decide about an unbound pod. If not, no pod waits for it."""
    holder = home.holder_of(pod, snapshot)
    if not podstate.is_active(pod) or (holder is pod and is_of_job(pod)):
        return False
    undecided = [c for c in claims.claims_of(pod, snapshot).values() if c and not c.is_decided()]
    return not any(home.waiting(obj, snapshot) for obj in (holder, *undecided) if obj is not pod)
