"""Deletes active pods that do not tolerate a NoExecute taint of their node.

Such a pod is deleted at once, with its grace period. A pod with `tolerationSeconds` is deleted that
long after the taint's `timeAdded` or, if that is unset, after this agent first saw the taint. For a
pod that is younger than the taint, the time counts from its creation. A pod with an unlimited
toleration stays. Node conditions (such as a hung Podman) and absent nodes never cause an eviction.
A pod with a local volume ignores `tolerationSeconds`, because its replacement would be placed on
the same node and evicted again.

Source: Kubernetes' pkg/controller/tainteviction.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from edgek.api.core import Node, Taint
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.claims import keeps_data_on_node
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.scheduling.filters import tolerates

EVICTIONS_MAX = 100  # per transaction; the next ones follow at once
SEEN_MAX = 1024  # taints whose first-seen time is kept; the oldest is dropped first

FirstSeen = dict[tuple[str, str, str], float]  # node uid, taint key, value -> epoch seconds


def make() -> Controller:
    seen: FirstSeen = {}

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        node = snapshot.get(Node, "", key.name)
        return DONE if node is None else evict(node, snapshot, now, seen)

    return Controller(
        name="eviction", reconcile=reconcile, watches={Node: _key_of_node, Pod: _key_of_pod}
    )


def evict(node: Node, snapshot: Snapshot, now: float, seen: FirstSeen) -> Result:
    taints = [t for t in node.spec.taints if t.effect == "NoExecute"]
    _forget(node, taints, seen)
    added = {taint: _added(node, taint, now, seen) for taint in taints}
    if not added:
        return DONE
    writes: list[Write] = []
    notices: list[Notice] = []
    next_s = math.inf
    for pod in snapshot.on_node(node.metadata.name):
        if not podstate.is_active(pod):
            continue
        tolerant = all(any(tolerates(mine, t) for mine in pod.spec.tolerations) for t in taints)
        if tolerant and keeps_data_on_node(pod, snapshot):
            continue
        created = _created(pod, now)
        left_s = min(max(added[t], created) + tolerated_s(pod, t) - now for t in taints)
        if left_s > 0:
            next_s = min(next_s, left_s)
        elif len(writes) < EVICTIONS_MAX:
            writes += disrupt(pod, "DeletionByTaintManager")
            message = (
                f"Deleting pod {pod.key.namespace}/{pod.key.name}: its node has a NoExecute taint"
            )
            notices.append(Notice(pod, "Normal", "TaintManagerEviction", message))
        else:
            next_s = 0.0
    requeue = None if math.isinf(next_s) else next_s
    return Result(tuple(writes), tuple(notices), requeue)


def tolerated_s(pod: Pod, taint: Taint) -> float:
    """Return how many seconds the pod tolerates the taint, from 0 to math.inf."""
    bounds = [
        math.inf if t.toleration_seconds is None else float(max(t.toleration_seconds, 0))
        for t in pod.spec.tolerations
        if tolerates(t, taint)
    ]
    return min(bounds, default=0.0)


def _created(pod: Pod, now: float) -> float:
    """Return when the pod was created. Its creator's clock may be ahead of this host's."""
    at = pod.metadata.creation_timestamp
    return min(times.to_epoch(at), now) if at else 0.0


def _added(node: Node, taint: Taint, now: float, seen: FirstSeen) -> float:
    if taint.time_added is not None:
        return times.to_epoch(taint.time_added)
    name = _name(node, taint)
    while name not in seen and len(seen) >= SEEN_MAX:
        del seen[next(iter(seen))]
    return seen.setdefault(name, now)


def _forget(node: Node, taints: list[Taint], seen: FirstSeen) -> None:
    """Forget removed taints, so that the time starts again if one is added back."""
    uid, now_there = node.metadata.uid or "", {_name(node, t) for t in taints}
    for name in [n for n in seen if n[0] == uid and n not in now_there]:
        del seen[name]


def _name(node: Node, taint: Taint) -> tuple[str, str, str]:
    return (node.metadata.uid or "", taint.key, taint.value or "")


def _key_of_node(node: Node, _: Snapshot) -> Iterator[ObjectKey]:
    if any(t.effect == "NoExecute" for t in node.spec.taints):
        yield node.key


def _key_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    node = snapshot.get(Node, "", pod.spec.node_name) if pod.spec.node_name else None
    if node is not None:
        yield from _key_of_node(node, snapshot)
