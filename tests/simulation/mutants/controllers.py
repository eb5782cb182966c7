"""Bugs of ownership and failover, each planted by replacing one small thing.

A mutant is a name and what to replace: (module or class, attribute, replacement). The simulation
must break under every one of them within a few seeds; one that it lives with is a hole in the
invariants (`test_many_hosts_mutants.py`).
"""

from __future__ import annotations

from typing import Any

from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.controllers.networking import endpoints
from edgek.controllers.runtime import loop
from edgek.controllers.runtime.sharding import Ownership
from edgek.controllers.scheduler import controller as scheduler
from edgek.controllers.workloads import replicaset
from tests.simulation.controllers import hosts

Change = tuple[Any, str, Any]


def _settle_never(self: Ownership, now: float) -> bool:
    self._due = None
    return False


MUTANTS: dict[str, tuple[Change, ...]] = {
    "endpoints of a node that is away stay ready": (
        (endpoints, "away_since", lambda pod, presence: None),
    ),
    "pods of a lost node count for ever": (
        (replicaset, "lost_in_s", lambda pod, snapshot, now: None),
    ),
    "surplus is removed on the word of a node that is only just back": (
        # Two guards ask this, and either is enough here: `is_unsure` and `surplus.can_replace`.
        (NodeLiveness, "unsure", lambda self: set()),
    ),
    "a stand-in is not told from the pods it stands in for": (
        (replicaset, "_unreplaced", lambda active, lost: []),
    ),
    "what another node has just made is surplus at once": (
        (replicaset, "creator_grace_s", lambda pod, node_name, now: 0.0),
        (scheduler, "creator_grace_s", lambda pod, node_name, now: 0.0),
    ),
    "two owners repeat themselves as fast as they can": (
        (loop.Repeats, "note", lambda self, key, writes, now: 0.0),
    ),
    "everybody owns everything": ((Ownership, "owns", lambda self, uid: True),),
    "nobody takes up what a dead member owned": ((Ownership, "settle", _settle_never),),
    "the dead decide": ((hosts, "eligible_owners", lambda view: frozenset(view.peers)),),
}
