"""Decides which partition policy applies to a pod and when the pod counts as lost.

A node that sees fewer than half of the members is cut off, so in a cluster of two both nodes
continue. After `lostAfter`, a cut-off node stops its pods with `onPartition: stop` and leaves their
replacement to the other nodes. This is not fencing: a hung agent stops nothing.

A pod with `onPartition: witness` is fenced. It runs only while a majority of voters grants its node
a lease (`edgek/cluster/fencing`). Once the lease expires, a replacement may run elsewhere
(`lease_slots.py`, `failover.py`). A bare pod is never replaced unless it is fenced. A pod with
a local volume is never lost: it waits for its node.

The functions are pure. `workloads/replicaset.py` creates replacements, and each node stops its own
pods.
"""

from __future__ import annotations

import math

from edgek.api import results
from edgek.api.core import Secret
from edgek.api.duration import Duration
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.workloadpolicy import RESTORE, PolicyRollback
from edgek.api.machinery import times
from edgek.api.meta import LabelSelector, Object
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.policies import WorkloadPolicy
from edgek.api.selectors import matches
from edgek.api.stored import digests
from edgek.api.stored.update_record import PROBATION, ROLLED_BACK, update_of, wanted
from edgek.api.workload import OnNodeLost, Workload, on_node_lost
from edgek.cluster.cache import node_liveness
from edgek.cluster.cache.claims import keeps_data_on_node
from edgek.cluster.cache.node_liveness import away_since
from edgek.cluster.cache.snapshot import Snapshot, workload_of

# The default `lostAfter`, counted from when gossip declares the node dead. It equals the time that
# ownership takes to settle (runtime.SETTLE_S), so it adds no delay to a failover. A longer value
# avoids surplus pods after a short network outage.
LOST_AFTER_S = 1.0
# A second copy of a Job's pod does its work twice. With `onPartition: stop`, the cut-off node does
# not wait this long, but stops the pod after LOST_AFTER_S.
JOB_LOST_AFTER_S = 60.0
STOP = "stop"
WITNESS = "witness"
SAFE_UPDATE = PolicyRollback(probation=Duration.parse("1m"), data=RESTORE)
_MOVES = "the pod stops when its lease expires, then moves to a node that reaches most voters"


def lost_in_s(pod: Pod, snapshot: Snapshot, now: float) -> float | None:
    """Return the seconds until the pod is lost (0: now; None: unbound or on a reachable node)."""
    away = away_since(pod, snapshot.presence)
    if away is None:
        return None
    if snapshot.presence.cut_off is not None and on_partition(pod, snapshot) in (STOP, WITNESS):
        return math.inf
    if keeps_data_on_node(pod, snapshot):
        return math.inf
    owner = pod.metadata.controller_ref()
    unset_s = JOB_LOST_AFTER_S if owner is not None and owner.kind == "Job" else LOST_AFTER_S
    return max(0.0, lost_after_s(pod, snapshot, unset_s) - away.for_s(now))


def stop_in_s(pod: Pod, snapshot: Snapshot, now: float) -> float | None:
    """Return the seconds until this cut-off node must stop the pod (0: now; None: no limit)."""
    cut_off = snapshot.presence.cut_off
    if cut_off is None or on_partition(pod, snapshot) != STOP:
        return None
    return max(0.0, lost_after_s(pod, snapshot) - cut_off.for_s(now))


def unheard_message(pod: Pod, snapshot: Snapshot) -> str:
    """Return why a newly started agent must not start the pod yet, or "" if it may.

    If the node was cut off before the restart, other nodes may be running the pod by now.
    """
    if not snapshot.presence.unheard or on_partition(pod, snapshot) != STOP:
        return ""
    return "since its agent started, this node has seen fewer than half of the members"


def needs_lease(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod may run only under a fencing lease."""
    return on_partition(pod, snapshot) == WITNESS


def ends_by_itself(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a pod on an unreachable node will stop when its lease expires.

    A node that became unreachable before it saw the policy runs the pod without a lease
    indefinitely.
    """
    found = next((p for p in policies_of(pod, snapshot) if p.spec.on_partition is not None), None)
    away = away_since(pod, snapshot.presence)
    if away is None or found is None or found.spec.on_partition != WITNESS:
        return False
    if podstate.is_leased(pod):
        return True
    started = any(
        c.state.running or c.state.terminated or c.last_state.terminated
        for c in podstate.container_statuses(pod)
    )
    made = found.metadata.creation_timestamp
    return not started and (made is None or times.to_epoch(made) <= away.since)


def cut_off_message(pod: Pod, snapshot: Snapshot, now: float) -> str | None:
    """Return a message on how being cut off affects a local pod, or None if it does not."""
    left_s, cut_off = stop_in_s(pod, snapshot, now), snapshot.presence.cut_off
    if left_s is None or cut_off is None:
        return None
    at = times.epoch_to_wire(cut_off.since)
    since = f"since {at}, this node sees fewer than half of the members"
    policy = next(p for p in policies_of(pod, snapshot) if p.spec.on_partition is not None)
    verb = f"stops it in {left_s:.0f}s" if left_s else "keeps it stopped"
    return f"{since}; WorkloadPolicy {policy.metadata.name} {verb}"


def away_message(pod: Pod, snapshot: Snapshot, now: float) -> str | None:
    """Return a message on how its node's absence affects the pod, or None if it is reachable."""
    away = away_since(pod, snapshot.presence)
    if away is None:
        return None
    since = node_liveness.away_message(pod.spec.node_name or "", away)
    if keeps_data_on_node(pod, snapshot):
        return f"{since}; the pod waits for that node, because its volume is there"
    fenced, rule = ends_by_itself(pod, snapshot), on_node_lost(pod)
    if rule is OnNodeLost.STAY and fenced:
        return f"{since}; {_MOVES}"
    owner = workload_of(pod, snapshot)
    if rule is not OnNodeLost.REPLACE or (owner is not None and not owner.replaces_lost_pods()):
        ref = pod.metadata.controller_ref()
        why = "it has no controller" if ref is None else f"its {ref.kind} does not replace it"
        return f"{since}; the pod stays bound to that node, because {why}"
    wait_s = lost_in_s(pod, snapshot, now) or 0.0
    if math.isinf(wait_s):
        policy = f"onPartition: {on_partition(pod, snapshot)}"
        return f"{since}; this node is cut off, so other nodes must replace the pod ({policy})"
    if wait_s > 0:
        return f"{since}; the pod is replaced in {wait_s:.0f}s unless the node returns"
    when = " when its lease expires" if fenced else ""
    return f"{since}; the pod is considered lost and is replaced on another node{when}"


def is_lost(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    return lost_in_s(pod, snapshot, now) == 0


def lost_after_s(pod: Pod, snapshot: Snapshot, unset_s: float = LOST_AFTER_S) -> float:
    stated = (policy.spec.lost_after for policy in policies_of(pod, snapshot))
    return next((wait.seconds for wait in stated if wait is not None), unset_s)


def on_partition(pod: Pod, snapshot: Snapshot) -> str:
    """Return what a cut-off node does with the pod: "run", "stop" or "witness"."""
    found = next((p for p in policies_of(pod, snapshot) if p.spec.on_partition is not None), None)
    return (found.spec.on_partition if found is not None else None) or "run"


def lan_policy(pod: Pod, snapshot: Snapshot) -> WorkloadPolicy | None:
    """Return the policy that gives the pod a LAN address."""
    found = () if pod.spec.host_network else policies_of(pod, snapshot)
    return next((p for p in found if p.spec.lan is not None), None)


def policies_of(pod: Pod, snapshot: Snapshot) -> list[WorkloadPolicy]:
    """Return the policies that select the pod, oldest first (then by name). The first one decides,
    so adding a policy changes nothing for pods that already have one."""
    found = [
        policy
        for policy in snapshot.list(WorkloadPolicy, pod.metadata.namespace or "")
        if matches(policy.spec.targets.selector or LabelSelector(), pod.metadata.labels)
        and policy.spec.targets.kind in (None, maker(pod, snapshot))
    ]
    return sorted(found, key=_age)


def policy_for(workload: Workload, setting: str, snapshot: Snapshot) -> WorkloadPolicy | None:
    """Return the oldest policy that has this field of the spec and selects the workload."""
    kind = (workload_of(workload, snapshot) or workload).KIND
    found = (
        policy
        for policy in snapshot.list(WorkloadPolicy, workload.key.namespace)
        if getattr(policy.spec, setting) is not None
        and policy.selects(kind, workload.template().metadata.labels)
    )
    return min(found, key=_age, default=None)


def takes_points(workload: Object, snapshot: Snapshot) -> bool:
    """Return whether the workload is a Compose service whose project has a history, so that a
    restore point precedes each new image."""
    is_service = COMPOSE_PROJECT in workload.metadata.labels
    return is_service and snapshot.has(ProjectHistory, workload.key.namespace)


def may_have_saved_values(workload: Object, snapshot: Snapshot) -> bool:
    """Return whether the workload or its project's history may own copies of its configuration."""
    owned = snapshot.owned(Secret, workload.metadata.uid or "")
    return bool(owned) or takes_points(workload, snapshot)


def rollback_of(workload: Workload, snapshot: Snapshot) -> PolicyRollback | None:
    """Return the policy's rule, or else SAFE_UPDATE for an update of its images. That also covers
    a later template while those images have not passed a probation, and an edited tag of a
    service that takes restore points."""
    if policy := policy_for(workload, "rollback", snapshot):
        return policy.spec.rollback
    if takes_points(workload, snapshot) and _wants_new_image(workload):
        return SAFE_UPDATE
    if not digests.has_record(workload):
        return None
    update, record = update_of(workload), digests.record_of(workload)
    good = update.good if update and update.state in (PROBATION, ROLLED_BACK) else None
    before, now = digests.run_by(good, record) if good else {}, digests.every(workload)
    is_unproven = any(before[image] != now[image] for image in before.keys() & now.keys())
    return SAFE_UPDATE if is_unproven or digests.is_taken(workload) else None


def _wants_new_image(workload: Workload) -> bool:
    """Return whether the wanted template has a tag or a digest that the good template lacks."""
    update = update_of(workload)
    if update is None or update.good is None:
        return False
    if digests.names_in(wanted(workload)) - digests.names_in(update.good):
        return True
    before = digests.run_by(update.good, digests.record_of(workload))
    return any(
        own[0] not in before.get(image, own) for image, own in digests.every(workload).items()
    )


def is_rebalanced(workload: Workload, snapshot: Snapshot) -> bool:
    policy = policy_for(workload, "rebalance", snapshot)
    is_top = workload.SCALES and workload.metadata.controller_ref() is None
    return bool(is_top and policy and policy.spec.rebalance)


def maker(pod: Pod, snapshot: Snapshot) -> str:
    """Return the kind that a user wrote to get this pod, such as Deployment, or Pod itself."""
    owner = workload_of(pod, snapshot, by_name=True)
    ref = (owner.metadata.controller_ref() if owner else None) or pod.metadata.controller_ref()
    return Pod.KIND if ref is None else ref.kind


def is_spare(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    """Return whether its owner already has enough pods on nodes, and so will delete this one."""
    owner = workload_of(pod, snapshot)
    if owner is None or owner.ON_NODE_LOST is not OnNodeLost.REPLACE:
        return False
    bound = snapshot.indexed(Pod, "boundOwner", owner.metadata.uid or "")
    if len(bound) < owner.desired():
        return False
    placed = (p for p in bound if podstate.is_active(p) and not results.is_evicted(p))
    return sum(lost_in_s(p, snapshot, now) != 0 for p in placed) >= owner.desired()


def _age(policy: WorkloadPolicy) -> tuple[bool, str, str]:
    at = policy.metadata.creation_timestamp
    return (at is None, at.isoformat() if at is not None else "", policy.metadata.name)
