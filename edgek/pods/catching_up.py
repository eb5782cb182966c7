"""Decides what a pod does while this node's store catches up. The functions are pure.

A node with only a part of the changes starts the pods that it ran before, unless they wait for an
update or a volume. After a restart of its agent, it lacks those whose deletion it has received.
"""

from __future__ import annotations

from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.replication.backlog import Behind
from edgek.controllers.policies import STOP, WITNESS, on_partition

WAITING = "this node is catching up with the other members"


def may_start(snapshot: Snapshot, *, has_run: bool) -> bool:
    """Return whether containers may start. Without peers, a pod that has run here runs again."""
    behind = snapshot.presence.behind
    return behind is None or (behind is Behind.INTERRUPTED and has_run)


def ignores_changes(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod stays as it was, even if the replayed history deletes it.

    Its successor could not start yet. A pod that must not run twice follows the store at once.
    """
    if snapshot.presence.behind is None or pod.metadata.deletion_timestamp is not None:
        return False
    return on_partition(pod, snapshot) not in (STOP, WITNESS)
