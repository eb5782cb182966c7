"""Chooses the host that a project is advised to move to after it has left a folder. It is pure."""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import ACCOUNTED_UNTIL, PersistentVolume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas


def advised_node(present: PersistentVolume, stale: PersistentVolume, snapshot: Snapshot) -> str:
    """Return the node for `edgek project move`, given a claim's volume and its stale folder.

    A project that left without a move goes back once the old node can take it. Until then, and
    after a move, it gets a folder where it runs, unless it has one there."""
    node = snapshot.get(Node, "", stale.node())
    is_cordoned = node is not None and node.spec.unschedulable
    can_take_it = not (is_cordoned or replicas.is_lost(stale.node(), snapshot))
    left_without_move = ACCOUNTED_UNTIL in stale.metadata.annotations
    goes_back = present.is_folder() or (left_without_move and can_take_it)
    return stale.node() if goes_back else present.node()
