"""Ranks the feasible nodes for a pod by a sum of scores, each from 0 to 100.

A node's zone is its topology.kubernetes.io/zone label. The pod's preferred affinities and soft
spread constraints form one score, which weighs most because the user asked for it. A replacement
pod prefers its predecessor's node (`siblings.py`).

Ties are broken by a rendezvous hash of the pod, so equal nodes share pods evenly and every node
computes the same result.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from fractions import Fraction

from edgek.api.pod import Pod
from edgek.cluster.ownership import weight
from edgek.controllers.scheduling.demand import NodeUsage, demand
from edgek.controllers.scheduling.filters import condition_taints, tolerated
from edgek.controllers.scheduling.images import locality
from edgek.controllers.scheduling.siblings import siblings, vacated
from edgek.controllers.scheduling.topology import Topology
from edgek.util.classes import frozen

# A workload on a single node fails with that node, so spreading outweighs even resource use.
SPREAD_WEIGHT = 2
PREFERENCE_WEIGHT = 3  # the user's preferences outweigh the default scores
ZONE = "topology.kubernetes.io/zone"


@frozen
class Score:
    node: str
    room: int  # higher with more free CPU and memory
    spread: int  # higher with fewer pods of the same controller
    zone: int | None = None  # the same as `spread`, for the node's zone
    images: int | None = None  # higher if the node has the pod's images
    previous_node: int | None = None  # 100 on the node of the pod that it replaces
    preference: int | None = None  # from the pod's soft constraints; None if it has none
    taints: int | None = None  # below 0 for PreferNoSchedule taints
    disk: int | None = None  # higher with more room for the pod's new volumes

    def points(self) -> dict[str, int]:
        """Return the components of the total, omitting those that do not apply."""
        parts = {
            "resources": self.room,
            "spread": SPREAD_WEIGHT * self.spread,
            "zone": self.zone,
            "images": self.images,
            "previous node": self.previous_node,
            "preference": None if self.preference is None else PREFERENCE_WEIGHT * self.preference,
            "taints": self.taints,
            "disk": self.disk,
        }
        return {name: points for name, points in parts.items() if points is not None}

    @property
    def total(self) -> int:
        return sum(self.points().values())

    def __str__(self) -> str:
        parts = ", ".join(f"{name} {points}" for name, points in self.points().items())
        return f"{self.node} {self.total} ({parts})"


def scores(
    pod: Pod,
    rooms: Sequence[NodeUsage],
    topology: Topology | None = None,
    disk: Mapping[str, int] | None = None,
) -> tuple[Score, ...]:
    """Rank the nodes, best first. `around` is the topology over all nodes, or None for these."""
    if not rooms:
        return ()
    counts = [siblings(pod, room) for room in rooms]
    most = max(counts)
    zones = _zones(counts, rooms)
    images = locality(pod, rooms)
    previous_node = vacated(pod, rooms, counts)
    preferences = (topology or Topology(pod, rooms, {})).preferences(rooms)
    scored = [
        Score(
            node=room.name,
            room=free_percent(pod, room),
            spread=100 if not most else 100 - 100 * count // most,
            zone=None if zones is None else zones[n],
            images=None if images is None else images[n],
            previous_node=None if previous_node is None else previous_node[n],
            preference=None if preferences is None else preferences[n],
            taints=-50 * min(soft_taints(pod, room), 2) or None,
            disk=disk.get(room.name) if disk else None,
        )
        for n, (room, count) in enumerate(zip(rooms, counts, strict=True))
    ]
    uid = pod.metadata.uid or pod.metadata.name
    return tuple(sorted(scored, key=lambda s: (-s.total, -weight(uid, s.node))))


def _zones(sibling_counts: Sequence[int], rooms: Sequence[NodeUsage]) -> list[int] | None:
    """Score each node from 0 to 100. Return None if no node has a zone label."""
    names = [room.node.metadata.labels.get(ZONE) for room in rooms]
    if not any(names):
        return None
    counts: Counter[str | None] = Counter()
    for name, count in zip(names, sibling_counts, strict=True):
        counts[name] += count
    most = max(counts.values())
    return [100 if not most else 100 - 100 * counts[name] // most for name in names]


def free_percent(pod: Pod, room: NodeUsage) -> int:
    """Return the mean percentage of CPU and memory that is free once the pod is on the node."""
    wanted = demand(pod)
    shares = []
    for resource in ("cpu", "memory"):
        capacity = room.capacity(resource)
        left = room.left(resource) - wanted.get(resource, 0)
        shares.append(Fraction(max(left, 0), capacity) if capacity else Fraction(0))
    return int(100 * sum(shares) / len(shares))


def soft_taints(pod: Pod, room: NodeUsage) -> int:
    taints = (*room.node.spec.taints, *condition_taints(room.node))
    return sum(t.effect == "PreferNoSchedule" and not tolerated(pod, t) for t in taints)
