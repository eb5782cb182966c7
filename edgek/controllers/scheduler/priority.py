"""Looks up a pod's priority from the current value of its PriorityClass.

Kubernetes copies the value into the pod at creation. Here it is looked up on demand, so that a node
can accept a pod before it has received the class.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.pod import Pod
from edgek.api.priority import PriorityClass
from edgek.cluster.cache.snapshot import Snapshot

NEVER = "Never"
# Kubernetes' built-in classes, which need no PriorityClass object.
BUILT_IN = {"system-cluster-critical": 2_000_000_000, "system-node-critical": 2_000_001_000}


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
