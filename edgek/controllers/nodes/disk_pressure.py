"""Evicts pods from this node when it is low on disk space, as the kubelet does.

The controller sets the pod's status to Failed with reason Evicted. Statuses are kept and replicated
in memory, so this works with a full disk. The pod's worker then removes the containers, and the
pod's controller creates a replacement, which the scheduler puts on a node that has room.
The evicted pod gets its grace period.

After PATIENCE_S of pressure, one pod is evicted every PAUSE_S until the pressure ends: lowest
priority first, then youngest. A pod is evicted only if a controller will replace it, it does not
tolerate the pressure, and another node has room for it after counting earlier evictions. A single
node therefore evicts nothing. A pod with data on the node stays, and so does one that the scheduler
would put there again. `pods/eviction` uses the same rule for memory and process IDs.

As in Kubernetes, PodDisruptionBudgets are ignored: a pod that cannot write its files is no more
useful than one that is starting. Evicting one pod at a time protects Services instead.

A node whose store rejects writes also hands its controller work to the next member.

Source: Kubernetes' pkg/kubelet/eviction.
"""

from __future__ import annotations

from collections.abc import Iterator

import attrs
from attrs import define

from edgek.api import parsed_texts, results
from edgek.api.core import Node, Taint
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod_state import EVICTED
from edgek.api.machinery import times
from edgek.api.meta import Condition, ObjectKey, set_condition
from edgek.api.pod import Pod, PodStatus
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.workload import OnNodeLost, on_node_lost
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.scheduler.placement import place, room_of
from edgek.controllers.scheduler.priority import priorities
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.filters import DISK_PRESSURE, tolerated

# Brief pressure (an image is unpacked, a log is rotated) should evict nothing. A longer value
# delays the move of pods that cannot write.
PATIENCE_S = 10.0
# The pause between evictions lets the replacement start and the freed space be noticed. A longer
# value makes a node with many pods slower to empty.
PAUSE_S = 5.0
TAINT = Taint(key=DISK_PRESSURE, effect="NoSchedule")


@define
class Pace:
    """When this agent evicted last, in seconds since the epoch."""

    last: float | None = None

    def wait_s(self, since: float, now: float) -> float:
        """Return the seconds until the next eviction, bounded even if the clock was set back."""
        pause = 0.0 if self.last is None else times.left_s(self.last, PAUSE_S, now)
        return max(times.left_s(since, PATIENCE_S, now), pause)


def make(node_name: str) -> Controller:
    key, pace = ObjectKey(Node.KIND, "", node_name), Pace()

    def reconcile(snapshot: Snapshot, asked: ObjectKey, now: float) -> Result:
        node = snapshot.get(Node, "", node_name) if asked == key else None
        return DONE if node is None else relieve(node, snapshot, now, pace)

    def of_node(node: Node, snapshot: Snapshot) -> Iterator[ObjectKey]:
        """Queue this node when its pressure changes, or when any node changes during pressure."""
        own = snapshot.get(Node, "", node_name)
        if any(n and n.key == key and pressure_since(n) is not None for n in (own, node)):
            yield key

    def of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
        own = snapshot.get(Node, "", node_name)
        if pod.spec.node_name and own is not None and pressure_since(own) is not None:
            yield key

    return Controller(
        name="pressure",
        reconcile=reconcile,
        watches={Node: of_node, Pod: of_pod},
        local=True,
    )


def relieve(node: Node, snapshot: Snapshot, now: float, pace: Pace) -> Result:
    """Evict at most one pod from this node."""
    since = pressure_since(node)
    if since is None:
        return DONE
    wait_s = pace.wait_s(since, now)
    if wait_s > 0:
        return Result(requeue_after_s=wait_s)
    stuck = None
    rooms = _rooms(node, snapshot)
    for pod in leaving(node, snapshot):
        if new_node(pod, node, rooms, snapshot) is not None:
            pace.last = now
            message = f"The node was {_trouble(node)}: {_cause(node)}"
            status = evicted(pod, message, now)
            if pod.spec.results and any(c.container_id for c in podstate.container_statuses(pod)):
                status = results.before_copy(status, times.from_epoch(now))
            return Result(
                writes=put_status(pod, status),
                notices=(Notice(pod, "Warning", EVICTED, message),),
                requeue_after_s=PAUSE_S,
            )
        stuck = stuck or pod
    if stuck is None:
        return DONE
    message = f"{_stuck(node, snapshot)}. {_cause(node)}"
    return Result(notices=(Notice(node, "Warning", "EvictionBlocked", message),))


def pressure_since(node: Node) -> float | None:
    """Return when the node's disk pressure began, in seconds since the epoch, or None."""
    short = [c for c in node.status.conditions if _is_short(c)]
    at = [times.to_epoch(c.last_transition_time) for c in short if c.last_transition_time]
    return min(at, default=0.0) if short else None


def is_failing(node: Node) -> bool:
    """Return whether the store's disk is read-only or faulty, so that room is not what lacks."""
    refusals = (c.message or "" for c in node.status.conditions if c.type == "StoreReady")
    return any(map(parsed_texts.is_disk_failure, refusals))


def leaving(node: Node, snapshot: Snapshot) -> list[Pod]:
    """Return the pods that may be evicted, in eviction order."""
    priority = priorities(snapshot)
    pods = snapshot.on_node(node.metadata.name)
    free = (p for p in pods if _is_replaceable(p, snapshot) and not tolerated(p, TAINT))
    return sorted(free, key=lambda p: (priority(p), -podstate.created_at(p), p.metadata.name))


def can_move(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod's replacement would run on another node, which has no pressure."""
    node = snapshot.get(Node, "", pod.spec.node_name or "")
    if node is None or not _is_replaceable(pod, snapshot):
        return False
    return new_node(pod, node, _rooms(node, snapshot), snapshot) is not None


def _is_replaceable(pod: Pod, snapshot: Snapshot) -> bool:
    from edgek.controllers.nodes.device_moves import why_it_stays  # An idle agent does not need it.

    is_replaced = podstate.is_active(pod) and on_node_lost(pod) is OnNodeLost.REPLACE
    return is_replaced and not why_it_stays(pod, snapshot)


def new_node(pod: Pod, node: Node, rooms: dict[str, NodeUsage], snapshot: Snapshot) -> str | None:
    """Return the other node, without pressure, that would get the pod's replacement, or None."""
    here = node.metadata.name
    without = tuple(p for p in rooms[here].pods if p.metadata.uid != pod.metadata.uid)
    around = {**rooms, here: attrs.evolve(rooms[here], pods=without)}
    placement = place(pod, snapshot, tuple(around.values()))
    return None if placement.is_short or placement.node == here else placement.node


def evicted(pod: Pod, message: str, now: float) -> PodStatus:
    at = times.from_epoch(now)
    conditions = pod.status.conditions
    for condition in (
        Condition(
            type="DisruptionTarget", status="True", reason="TerminationByKubelet", message=message
        ),
        Condition(type="ContainersReady", status="False", reason="PodFailed"),
        Condition(type="Ready", status="False", reason="PodFailed"),
    ):
        conditions = set_condition(conditions, condition, at)
    return attrs.evolve(
        pod.status, phase=podstate.FAILED, reason=EVICTED, message=message, conditions=conditions
    )


def pressure_messages(snapshot: Snapshot) -> dict[str, str]:
    """Map the name of each node under disk pressure to a message about it."""
    messages = {n.metadata.name: pressure_message(n, snapshot) for n in snapshot.list(Node)}
    return {name: text for name, text in messages.items() if text is not None}


def pressure_message(node: Node, snapshot: Snapshot) -> str | None:
    """Return a message on how disk pressure affects the node's pods, or None without pressure."""
    if pressure_since(node) is None:
        return None
    here, rooms = leaving(node, snapshot), _rooms(node, snapshot)
    staying = [p for p in here if new_node(p, node, rooms, snapshot) is None]
    # The owner of a Compose project gets the step for this disk in its message.
    has_projects = any(
        COMPOSE_SERVICE in p.metadata.labels for p in snapshot.on_node(node.key.name)
    )
    hint = "" if has_projects else _hint(node)
    if not here:
        return f"{_trouble(node)}: it keeps its pods and has none to evict{hint}"
    if len(staying) == len(here):
        return _stuck(node, snapshot) + hint
    moving = len(here) - len(staying)
    return f"{_trouble(node)}: evicting {moving} pods, one every {PAUSE_S:.0f}s{hint}"


# --- room ------------------------------------------------------------------------------------


def _rooms(node: Node, snapshot: Snapshot) -> dict[str, NodeUsage]:
    """Return all nodes' capacity, counting pods evicted from here on their likely new nodes.

    A store that rejects writes cannot learn where the replacements were scheduled.
    """
    rooms = {n.metadata.name: room_of(n, snapshot) for n in snapshot.list(Node)}
    for pod in snapshot.on_node(node.metadata.name):
        is_evicted = podstate.is_evicted(pod) or results.is_evicted(pod)
        if is_evicted and not _is_replaced(pod, snapshot):
            again = attrs.evolve(pod, status=PodStatus(phase=podstate.PENDING))
            to = new_node(again, node, rooms, snapshot)
            if to is not None:
                rooms[to] = rooms[to].with_pod(again)
    return rooms


def _is_replaced(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether its owner has a newer active pod that is not on this node."""
    ref, born = pod.metadata.controller_ref(), podstate.created_at(pod)
    here, siblings = pod.spec.node_name, snapshot.owned(Pod, ref.uid if ref is not None else "")
    return any(
        podstate.is_active(p) and podstate.created_at(p) > born and p.spec.node_name != here
        for p in siblings
    )


# --- messages --------------------------------------------------------------------------------


def _trouble(node: Node) -> str:
    return "unable to write to its failing disk" if is_failing(node) else "low on disk space"


def _stuck(node: Node, snapshot: Snapshot) -> str:
    alone = len(snapshot.list(Node)) == 1
    why = "there is no other node" if alone else "no other node can take them"
    return f"{_trouble(node)}, but its pods are not evicted: {why}"


def _cause(node: Node) -> str:
    messages = (c.message for c in node.status.conditions if _is_short(c))
    cause = next((message for message in messages if message), "See the node's conditions.")
    return cause + _hint(node)


def _hint(node: Node) -> str:
    hint = " (`edgek volume rm CLAIM:PATH` removes files from a volume)"
    return hint if node.status.volumes and not is_failing(node) else ""


def _is_short(condition: Condition) -> bool:
    return (condition.type, condition.status) in (("DiskPressure", "True"), ("StoreReady", "False"))
