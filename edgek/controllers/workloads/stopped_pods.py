"""Keeps the pods of a stopped Compose service, and starts them again. The functions are pure.

`stop` scales a Deployment to zero. Its ReplicaSet then gives each pod that has containers the
annotation STOP instead of deleting it. The pod's node ends the containers, and reports the phase
Succeeded with the reason Stopped. So whatever ignores a finished pod also ignores a stopped one.

When replicas are wanted again, the ReplicaSet removes the annotation, but only after that report.
So a client restarts a single pod by adding the annotation. A pod is replaced instead if only
another node can take it. The stopped pods of an earlier template are deleted.
"""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api import levels
from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import Condition
from edgek.api.pod import Pod
from edgek.api.podspec.options import REPLICAS_BEFORE_STOP, STOP
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.store.api import Write
from edgek.controllers.admission import chain
from edgek.controllers.runtime.writes import delete, edit, with_annotations
from edgek.controllers.scheduler.placement import place, room_of
from edgek.controllers.scheduling.refusal import codes_of
from edgek.controllers.workloads.deployment import find_new
from edgek.util.classes import define, evolve, field

LEVEL = 8  # The previous release would delete a stopped pod, or let it run on.
_NO_ROOM = {"Cordon", "Port", "Requests", "Device"}  # A node does not wait for these by itself.


@define
class Resumption:
    """What becomes of a ReplicaSet's stopped pods."""

    writes: list[Write] = field(factory=list)
    replicas: int = 0  # how many of the missing replicas they are, now or later
    started: list[str] = field(factory=list)  # the names of those that start now
    refusal: chain.Refusal | None = None  # why one cannot start yet


def can_be_kept(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a stop of the pod's service would keep the pod, with its containers."""
    if not podstate.keeps_containers(pod) or not podstate.is_active(pod):
        return False
    has_containers = any(c.container_id for c in pod.status.container_statuses)
    is_replica = isinstance(workload_of(pod, snapshot), ReplicaSet)
    return has_containers and is_replica and not levels.lacking(LEVEL, snapshot.list(Member))


def is_kept(pod: Pod) -> bool:
    """Return whether the pod is stopped or stopping, and can be started again."""
    is_over = podstate.is_deleting(pod) or pod.status.phase == podstate.FAILED
    return podstate.is_told_to_stop(pod) and not is_over


def stays(pod: Pod, rs: Workload, snapshot: Snapshot) -> bool:
    """Return whether a surplus pod is stopped instead of deleted."""
    if rs.desired() or not can_be_kept(pod, snapshot):
        return False
    return _wanted_set(rs, snapshot) == rs.key.name


def stop(pod: Pod) -> tuple[Write, ...]:
    """Return no write while the pod's status is still that of its last stop, which would then pass
    for the report of this one."""
    if podstate.is_waking(pod):
        return ()
    return edit(pod, with_annotations(pod, {STOP: "true"}))


def resume(rs: Workload, kept: Sequence[Pod], missing: int, snapshot: Snapshot) -> Resumption:
    """Start kept pods for the missing replicas, and delete those that are not needed any more."""
    if _wanted_set(rs, snapshot) not in (rs.key.name, ""):
        return Resumption([delete(pod) for pod in kept])
    if not rs.desired():
        return Resumption()
    out, room, away = Resumption(), chain.Room(snapshot), snapshot.presence.away
    for pod in sorted(kept, key=lambda p: (p.spec.node_name in away, -podstate.created_at(p))):
        if out.replicas >= missing:
            out.writes.append(delete(pod))
        elif pod.spec.node_name in away:  # From now on it is a replica on an unreachable node.
            _start(pod, out)
        elif not podstate.has_stopped(pod):
            out.replicas += 1
        else:
            _place(pod, rs, room, snapshot, out)
    return out


def _wanted_set(rs: Workload, snapshot: Snapshot) -> str | None:
    """Return the name of the ReplicaSet whose pods the Deployment runs, or would after a `start`.

    It is "" if that set does not exist yet, and None if no pods are wanted, as after `scale`."""
    owner = workload_of(rs, snapshot)
    if not isinstance(owner, Deployment) or owner.metadata.deletion_timestamp is not None:
        return None
    if not owner.desired() and REPLICAS_BEFORE_STOP not in owner.metadata.annotations:
        return None
    new = find_new(as_run(owner), snapshot.owned(ReplicaSet, owner.metadata.uid or ""))
    return new.key.name if new is not None else ""


def _place(pod: Pod, rs: Workload, room: chain.Room, snapshot: Snapshot, out: Resumption) -> None:
    """Start a stopped pod on its node, replace it by one on another, or let it wait for room."""
    home = pod.spec.node_name or ""
    nodes = (_in_order(n) if n.key.name == home else n for n in snapshot.list(Node))
    rooms = [room_of(node, snapshot, without=pod) for node in nodes]
    placement = place(pod, snapshot, rooms)
    reasons = placement.refused.get(home, ())
    if reasons and placement.node is not None and not rs.template().spec.node_name:
        out.writes.append(delete(pod))
        return
    refusal = room.take(with_annotations(pod, {STOP: None}))
    is_full = any(here.name == home and here.left("pods") < 1 for here in rooms)
    if is_full or _NO_ROOM.intersection(codes_of(reasons)):
        message = f"the stopped pod {pod.key.name} cannot start on {home}: {', '.join(reasons)}"
        refusal = chain.Refusal(message, node=home)
    if refusal is None:
        _start(pod, out)
    else:
        out.replicas += 1
        out.refusal = refusal


def _in_order(node: Node) -> Node:
    """A host that has just booted, or is short of disk, is no reason to give up the pod's files."""
    ready = (Condition(type="Ready", status="True"),)
    return evolve(node, status=evolve(node.status, conditions=ready))


def _start(pod: Pod, out: Resumption) -> None:
    out.writes += edit(pod, with_annotations(pod, {STOP: None}))
    out.replicas += 1
    out.started.append(pod.key.name)
