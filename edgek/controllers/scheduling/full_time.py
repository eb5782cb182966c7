"""A service keeps a pod on a full-time host, so that it answers while part-time hosts are off.

The scheduler, the scale-down of a ReplicaSet and rebalancing each follow this rule. The pod's own
preferences count for more. The functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.workload import OnNodeLost, on_node_lost
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.filters import is_open
from edgek.controllers.scheduling.siblings import siblings


def is_service(pod: Pod) -> bool:
    """The pods of Jobs come and go, and every node has those of DaemonSets."""
    lasts = podstate.is_active(pod) and pod.spec.restart_policy in (None, "Always")
    return lasts and on_node_lost(pod) is not OnNodeLost.PER_NODE


def is_needed(pod: Pod, rooms: Iterable[NodeUsage]) -> bool:
    """Return whether the pod is of a service that has none on a full-time host in working order."""
    full_time = (room for room in rooms if not room.node.is_part_time())
    return is_service(pod) and not any(siblings(pod, r) and is_open(pod, r) for r in full_time)
