"""Chooses the pods that a ReplicaSet deletes when it has too many. The functions are pure.

Scale-down follows Kubernetes' order: unbound, pending, not ready, lower deletion cost, crowded
node, ready for less time, more restarts, younger. Unlike in Kubernetes, a node is less crowded
after each pod that it gives up, so the remaining pods are spread evenly.

Two kinds of pod are meant to take over from another: one whose node has returned, from its
replacement, and one that a move has created (`moves.py`), from the pod that moves. Such a pod is
*awaited* while it starts, and is then not counted. Once it is available, the other pod goes first.
A pod with a LAN address is the exception: a replacement that has the address keeps it. So is the
last pod on a full-time host (`scheduling/full_time.py`), which only a deletion cost outweighs.

Source: Kubernetes' controller_utils.go (ActivePodsWithRanks).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.hostports import host_ports
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.machinery import times
from edgek.api.meta import Object, get_condition
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, ON_EVERY_HOST
from edgek.api.workload import DRAINED, MOVED_FROM, REPLACES, Workload
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import NodeLiveness, away_since
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.networking import endpoints
from edgek.controllers.partition.lease_slots import is_fenced
from edgek.controllers.policies import lan_policy
from edgek.controllers.scheduling import affinity

DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
REBALANCED = "edgek.dev/rebalanced"  # `rebalancing.py` began this move, and decides on a retry.
# A returned pod that shows no error has this long to become available. Then its replacement stays.
RETURN_S = 300.0


def awaited(
    rs: Workload, pods: Sequence[Pod], lost: Sequence[Pod], snapshot: Snapshot, now: float
) -> set[str | None]:
    """Return the uids of the pods that will take over from another once they are available."""
    presence, min_ready_s = snapshot.presence, rs.spec.min_ready_seconds or 0
    by_uid = {pod.metadata.uid: pod for pod in pods}
    replaced = named(REPLACES, (pod for pod in (*pods, *lost) if pod.spec.node_name))

    def is_returning(pod: Pod) -> bool:
        if pod.metadata.uid not in replaced or presence.stable_in_s(RETURN_S, now) <= 0:
            return False
        if serves_at_host_address(pod) and not _may_share_data(pod):
            # Its clients do not find the replacement, so it is awaited despite Recreate, and also
            # if it fails until its database has started.
            return not _is_exclusive(pod, snapshot)
        return not podstate.is_failing(pod) and may_overlap(rs, pod, snapshot)

    return {
        pod.metadata.uid
        for pod in pods
        if not podstate.is_available(pod, min_ready_s, now)
        and (_is_moving_in(pod, by_uid, snapshot) or is_returning(pod))
    }


def can_replace(staying: Sequence[Pod], victims: Sequence[Pod], snapshot: Snapshot) -> bool:
    """Return whether the victims may go. One that serves needs the others' hosts to be alive."""
    if not any(hosts.is_serving(pod, snapshot) for pod in victims):
        return True
    return can_be_relied_on(staying, snapshot)


def can_be_relied_on(pods: Sequence[Pod], snapshot: Snapshot) -> bool:
    """Return whether those of the pods that look ready are known to be so, and get requests."""
    return hosts.are_dependable(pods, snapshot) and not endpoints.are_held_up(pods, snapshot)


def _is_moving_in(pod: Pod, by_uid: Mapping[str | None, Pod], snapshot: Snapshot) -> bool:
    """Return whether the pod is to take over from one of those. An uncordon ends a drain's move."""
    old = by_uid.get(pod.metadata.annotations.get(MOVED_FROM, ""))
    if old is None:
        return False
    if DRAINED not in pod.metadata.annotations:
        return True
    node = snapshot.get(Node, "", old.spec.node_name or "")
    return node is not None and bool(node.spec.unschedulable)


def may_overlap(rs: Workload, pod: Pod, snapshot: Snapshot) -> bool:
    """Return False for a fenced pod, one with a LAN address, and the only one with Recreate."""
    above = workload_of(rs, snapshot)
    strategy = above.spec.strategy if isinstance(above, Deployment) else None
    single = strategy is not None and strategy.type == "Recreate" and rs.desired() == 1
    return not single and not _is_exclusive(pod, snapshot)


def _is_exclusive(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod needs a lease or a LAN address, which only one pod can hold."""
    return is_fenced(pod, snapshot) or lan_policy(pod, snapshot) is not None


def serves_at_host_address(pod: Pod) -> bool:
    """Return whether it is a Compose service with published ports or the host's network."""
    is_service = COMPOSE_SERVICE in pod.metadata.labels
    return is_service and bool(pod.spec.host_network or host_ports(pod))


def _may_share_data(pod: Pod) -> bool:
    """Return whether a pod on another host could use the same files. A host path may be a share."""
    has_nfs = any(volume.nfs for volume in pod.spec.volumes)
    return has_nfs or bool(pod.claim_names()) or has_host_data(pod)


def has_host_data(pod: Pod) -> bool:
    paths = (volume.host_path.path for volume in pod.spec.volumes if volume.host_path)
    return not all(map(ON_EVERY_HOST.match, paths))


def has_just_moved(pod: Pod, presence: NodeLiveness, now: float) -> bool:
    """Return whether a move has created the pod since the members last changed."""
    moved = MOVED_FROM in pod.metadata.annotations
    return moved and presence.changed <= podstate.created_at(pod) <= now + times.SKEW_S


def failed_moves(pods: Sequence[Pod], snapshot: Snapshot, now: float) -> list[Pod]:
    """Return the failed pods of moves. They are kept, so that the move is not repeated."""
    failed = [
        pod
        for pod in filter(podstate.is_terminal, pods)
        if REBALANCED in pod.metadata.annotations or has_just_moved(pod, snapshot.presence, now)
    ]
    active = {pod.metadata.uid: pod for pod in pods if podstate.is_active(pod)} if failed else {}
    return [pod for pod in failed if _is_moving_in(pod, active, snapshot)]


def named(annotation: str, pods: Iterable[Pod]) -> set[str]:
    """Return the uids that the pods name in this annotation."""
    return {uid for pod in pods if (uid := pod.metadata.annotations.get(annotation))}


def ranked_for_deletion(rs: Workload, pods: Sequence[Pod], snapshot: Snapshot) -> list[Pod]:
    """Sort the pods in the order in which a scale-down deletes them."""
    uids, moved = {pod.metadata.uid for pod in pods}, named(MOVED_FROM, pods)
    on_lan = [p for p in pods if _has_lan_address(p) and not away_since(p, snapshot.presence)]
    keepers = {pod.metadata.uid for pod in on_lan} - named(REPLACES, on_lan)

    def is_ready(pod: Pod) -> bool:
        return hosts.is_serving(pod, snapshot)

    def worth(pod: Pod, *, is_last: bool = False) -> tuple[int, ...]:
        meta = pod.metadata
        gives_way = meta.annotations.get(REPLACES, "") in uids and not is_last
        taken_over = meta.uid in moved or gives_way
        phase = {podstate.PENDING: 0, podstate.RUNNING: 2}.get(pod.status.phase or "Pending", 1)
        placed = bool(pod.spec.node_name), meta.uid in keepers
        return *placed, phase, is_ready(pod), not taken_over, _deletion_cost(pod), is_last

    def seniority(pod: Pod) -> tuple[float, int, float, str]:
        condition = podstate.ready_condition(pod)
        since = condition.last_transition_time if condition is not None and is_ready(pod) else None
        ready_at = times.to_epoch(since) if since is not None else 0.0
        return -ready_at, -podstate.restarts(pod), -podstate.created_at(pod), pod.metadata.name

    crowd, ranks = _pods_per_node(rs, pods, snapshot), {}
    in_order = sorted(pods, key=lambda pod: (worth(pod), seniority(pod)))
    last = _last_on_full_time_host(in_order, snapshot)
    for pod in in_order:
        value = worth(pod, is_last=pod is last)
        ranks[pod.metadata.name] = (value, -crowd[pod.spec.node_name or ""], seniority(pod))
        crowd[pod.spec.node_name or ""] -= 1
    return sorted(pods, key=lambda pod: ranks[pod.metadata.name])


def _last_on_full_time_host(pods: Sequence[Pod], snapshot: Snapshot) -> Pod | None:
    """Return the last such pod, if others are on part-time hosts that they do not prefer."""
    nodes = {node.key.name: node for node in snapshot.list(Node)}
    placed = [(pod, node) for pod in pods if (node := nodes.get(pod.spec.node_name or ""))]
    others = [affinity.preferred(pod, node) for pod, node in placed if node.is_part_time()]
    for pod, node in reversed(placed if others else ()):
        if not node.is_part_time() and affinity.preferred(pod, node) >= max(others):
            return pod
    return None


def _has_lan_address(pod: Pod) -> bool:
    condition = get_condition(pod.status.conditions, LAN_ADDRESS)
    return condition is not None and condition.status == "True"


def _deletion_cost(pod: Pod) -> int:
    text = pod.metadata.annotations.get(DELETION_COST, "0")
    try:
        return int(text)
    except ValueError:
        return 0


def _pods_per_node(rs: Workload, pods: Sequence[Pod], snapshot: Snapshot) -> Counter[str]:
    """Count the active pods of this ReplicaSet and of its siblings on each node."""
    owner = rs.metadata.controller_ref()
    siblings: tuple[Object, ...] = snapshot.owned(type(rs), owner.uid) if owner else ()
    others = (
        pod
        for sibling in siblings
        if sibling.metadata.uid != rs.metadata.uid
        for pod in snapshot.owned(Pod, sibling.metadata.uid or "")
        if podstate.is_active(pod)
    )
    return Counter(pod.spec.node_name or "" for pod in (*pods, *others))
