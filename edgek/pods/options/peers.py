"""Finds the containers of a Compose pod whose dependencies have moved to other addresses. Pure.

Programs such as nginx resolve a name only once, so these containers need a restart.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.cluster.cache.node_liveness import away_since
from edgek.cluster.cache.snapshot import Snapshot

Known = dict[tuple[str, str], frozenset[str]]  # by container id and dependency, its addresses


def moved(pod: Pod, running: Mapping[str, str], known: Known, snapshot: Snapshot) -> dict[str, str]:
    """Return each move once, by container, and update `known`. `running` has ids by name."""
    for key in [key for key in known if key[0] not in running.values()]:
        del known[key]
    found = {}
    for name, other, goal in entries(pod.metadata.annotations, DEPENDS_ON):
        if goal == "completed" or name not in running:
            continue
        peers = [
            peer
            for peer in snapshot.list(Pod, pod.key.namespace)
            if any(c.name == other for c in peer.spec.containers)
            and podstate.is_active(peer)
            and away_since(peer, snapshot.presence) is None
        ]
        now = frozenset(peer.status.pod_ip for peer in peers if peer.status.pod_ip)
        before = known[running[name], other] = known.get((running[name], other)) or now
        if before and before.isdisjoint(now) and any(map(podstate.is_ready, peers)):
            found[name] = f"{other}, on which it depends, has a new address"
            known[running[name], other] = now
    return found
