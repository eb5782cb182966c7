"""The grace period during which other nodes leave a new pod to the node that created it.

While membership views differ, two nodes may own one ReplicaSet, and each may see the other's pods
as misplaced or surplus. If each corrected the other, they would create and delete pods as fast as
they can write. The grace period gives the views time to converge. The functions are pure.
"""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod

MADE_BY = "edgek.dev/made-by"  # annotation: the node whose controller created the pod

# Views converge within gossip's timeouts, a few seconds. With a lower value, two owners create and
# delete pods more often. With a higher one, surplus pods run longer after a membership change.
CREATOR_GRACE_S = 10.0


def creator_grace_s(pod: Pod, node_name: str, now: float) -> float:
    """Return the seconds for which `node_name` must still leave the pod to its creator.

    The result is 0 for its own pods, for pods with no recorded creator, and if the clock went back.
    """
    if pod.metadata.annotations.get(MADE_BY, node_name) == node_name:
        return 0.0
    age_s = now - podstate.created_at(pod)
    return max(0.0, CREATOR_GRACE_S - age_s) if age_s >= 0 else 0.0
