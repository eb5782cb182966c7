"""Decides whether volumes can move to a node, and chooses one. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.pod import Pod
from edgek.api.stored import holds, point_requests
from edgek.api.stored.update_record import group_of
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folders, matching
from edgek.controllers.claims.protection import consumers
from edgek.controllers.claims.space import data_bytes, storage_on
from edgek.controllers.scheduler.needs import needs, refusal
from edgek.controllers.scheduler.placement import namespaces_of
from edgek.controllers.scheduling.demand import room
from edgek.controllers.scheduling.filters import despite_pressure, refusals
from edgek.controllers.scheduling.topology import Topology
from edgek.controllers.storage import move
from edgek.util.humanize import binary_size

Volumes = Sequence[PersistentVolume]


def with_companions(
    volumes: Volumes, snapshot: Snapshot, *, anywhere: bool = False
) -> list[PersistentVolume]:
    """Add the other local volumes of the volumes' pods, and those of their pods in turn. Only
    `anywhere` adds those on other nodes, as after a recovery of one of them."""
    found, nodes = {volume.key: volume for volume in volumes}, {v.node() for v in volumes}
    while more := {
        other.key: other
        for pod in _pods([*found.values()], snapshot)
        for other in _volumes(pod, snapshot)
        if other.node() and (anywhere or other.node() in nodes) and other.key not in found
    }:
        found |= more
    return [*found.values()]


def why_immovable(volumes: Volumes, snapshot: Snapshot) -> str:
    """Explain why the volumes cannot move, whatever the target is, or return ""."""
    every = with_companions(volumes, snapshot)
    for key in filter(None, (volume.claim_key() for volume in every)):
        found = (
            group_of(w) for cls in WORKLOADS.values() for w in snapshot.list(cls, key.namespace)
        )
        if any(g and g.is_led and g.snapshot and key.name in g.claims for g in found):
            return f"claim {key.name} must stay for a rollback until its group's update has ended"
        for attempt in map(point_requests.attempt_of, snapshot.list(ProjectHistory, key.namespace)):
            if attempt and attempt.is_open:
                return (
                    f"claim {key.name} must stay until its project's snapshot or restore has ended"
                )
    for volume in every:
        if problem := why_fixed(volume, snapshot):
            whose = "" if volume in volumes else ", which its pod also uses,"
            return f"claim {_claim_name(volume)}{whose} {problem}"
    if len(every) > len(volumes):
        others = ", ".join(map(_claim_name, every[len(volumes) :]))
        return f"its pod also uses {others}; move them together: {command(every, 'NODE')}"
    if len({volume.node() for volume in volumes}) > 1:
        return "the volumes are on different nodes; move them one by one"
    return ""


def command(volumes: Volumes, node: str) -> str:
    keys = [key for volume in volumes if (key := volume.claim_key())]
    where = "" if keys[0].namespace == "default" else f" -n {keys[0].namespace}"
    return f"edgek volume move {' '.join(key.name for key in keys)} {node}{where}"


def why_unfit(volumes: Volumes, name: str, snapshot: Snapshot) -> str:
    """Explain why the node cannot take the volumes or run their pods, apart from disk space."""
    problem = why_no_storage(volumes, name, snapshot)
    return problem or why_unschedulable(_pods(volumes, snapshot), name, snapshot)


def why_no_storage(volumes: Volumes, name: str, snapshot: Snapshot) -> str:
    """Explain why the node cannot take the volumes, apart from disk space, or return ""."""
    node = snapshot.get(Node, "", name)
    if node is None:
        return f"there is no node {name}; `edgek get nodes` lists them"
    for class_name in sorted({claims.volume_class(volume, snapshot) for volume in volumes}):
        of_class, storage = claims.storage_class(class_name, snapshot), storage_on(node, class_name)
        if of_class is not None and not matching.allows(of_class, node):
            return f"node {name} is not in the allowedTopologies of storage class {class_name}"
        if storage is None or storage.problem or storage.free_bytes is None:
            problem = storage.problem if storage is not None else None
            return f"node {name} cannot use storage class {class_name}: {problem or 'no report'}"
    if node.spec.unschedulable:
        return f"node {name} is cordoned; run `edgek uncordon {name}` first"
    return ""


def why_refused(volumes: Volumes, name: str, snapshot: Snapshot) -> str:
    """Explain why a new move to the node cannot start, or return ""."""
    if name in snapshot.presence.away:
        return f"node {name} is unreachable"
    return why_unfit(volumes, name, snapshot) or why_no_room(volumes, name, snapshot)


def why_no_room(volumes: Volumes, name: str, snapshot: Snapshot) -> str:
    """Say how much the directories of the volumes' classes lack on the node, or return ""."""
    left = _room_left(volumes, name, snapshot) if volumes else 0
    return f"node {name} lacks {binary_size(-left)} of disk space" if left < 0 else ""


def best_target(volumes: Volumes, snapshot: Snapshot) -> tuple[str, list[str]]:
    """Return the fitting node with the most room, or "", and why the others do not fit."""
    names = sorted({n.metadata.name for n in snapshot.list(Node)} - {volumes[0].node()})
    refused = {name: why for name in names if (why := why_refused(volumes, name, snapshot))}
    fitting = (name for name in names if name not in refused)
    best = max(fitting, key=lambda name: _room_left(volumes, name, snapshot), default="")
    return best, [*refused.values()]


def why_fixed(volume: PersistentVolume, snapshot: Snapshot) -> str:
    """Explain why one volume cannot move, in words that follow its claim's name, or return ""."""
    claim, marks = claims.claim_of(volume, snapshot), volume.metadata.annotations
    if volume.is_shared():
        return "has a shared volume, which is not tied to a node"
    if problem := folders.why_fixed(volume, snapshot):
        return f"cannot move: {problem}"
    if claim is None or claim.metadata.deletion_timestamp is not None:
        return "is being deleted"
    if claims.volume_of(claim, snapshot) is None:
        return f"is not bound to exactly one volume; see `edgek why pvc/{claim.metadata.name}`"
    if any(owner.kind == Pod.KIND for owner in claim.metadata.owner_references):
        return "is ephemeral: it ends with its pod"
    if pv.FROM_COPY in marks:
        return f"is still arriving on node {volume.node()}"
    if pv.HOLD in marks and not move.is_held(volume):
        return f"is on hold: {holds.of(volume).message()}"
    return ""


def why_unschedulable(
    pods: Sequence[Pod], name: str, snapshot: Snapshot, *, with_grants: bool = True
) -> str:
    """Explain why the node, which must exist, could not run the pods, or return ""."""
    moving, node = {pod.key for pod in pods}, snapshot.get(Node, "", name)
    assert node is not None
    rooms = {
        n.metadata.name: room(
            n, (p for p in snapshot.on_node(n.metadata.name) if p.key not in moving)
        )
        for n in snapshot.list(Node)
    }
    for pod in pods:
        around = Topology(pod, [*rooms.values()], namespaces_of(snapshot))
        shared = (matching.refusal(v, node) for v in _volumes(pod, snapshot) if v.is_shared())
        lack = refusal(needs(pod, snapshot), node) if with_grants else ""
        # A move to another disk of the same node may be what ends its pressure.
        tested = despite_pressure(pod) if pod.spec.node_name == name else pod
        if reasons := [*refusals(tested, rooms[name], around), *filter(None, (*shared, lack))]:
            why = "; ".join(reason.removeprefix("node(s) ") for reason in reasons)
            return f"pod {pod.metadata.name} cannot run on node {name}: {why}"
        rooms[name] = room(node, (*rooms[name].pods, pod))
    return ""


def _room_left(volumes: Volumes, name: str, snapshot: Snapshot) -> int:
    """Return the free space after the move. Volumes that are on their way to the node count."""
    node = snapshot.get(Node, "", name)
    assert node is not None
    every = snapshot.list(PersistentVolume)
    arriving = [v for v in every if (its := move.move_of(v)) is not None and its.node == name]
    left: dict[str, int] = {}  # by file system
    for volume in (*volumes, *arriving):
        storage = storage_on(node, claims.volume_class(volume, snapshot))
        if storage is not None and (volume in volumes or storage.file_system in left):
            free = left.get(storage.file_system, storage.free_bytes or 0)
            left[storage.file_system] = free - data_bytes(volume, snapshot)
    return min(left.values())


def _pods(volumes: Volumes, snapshot: Snapshot) -> list[Pod]:
    found = filter(None, (claims.claim_of(volume, snapshot) for volume in volumes))
    return [*{pod.key: pod for claim in found for pod in consumers(claim, snapshot)}.values()]


def _volumes(pod: Pod, snapshot: Snapshot) -> Iterator[PersistentVolume]:
    """Yield the volumes that a replacement of the pod needs. It gets new ephemeral ones."""
    found = claims.claims_of(pod, snapshot)
    for source in pod.spec.volumes:
        if source.persistent_volume_claim and (claim := found[pod.claim_name(source)]):
            yield from claims.volumes_of(claim, snapshot)


def _claim_name(volume: PersistentVolume) -> str:
    key = volume.claim_key()
    return key.name if key is not None else volume.metadata.name
