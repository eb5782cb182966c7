"""Says which restore point a project has in its replicas. The functions are pure.

The copies that one pass has made carry its id, and are of one instant. A copy without an id was
made by an older release, and is a single part with its own time. The statuses can lag behind the
disk, so the node with the copies asks `storage/replicas/keeper.py` before it uses them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from edgek.api.copies import REPLICA, KnownCopy, ranked
from edgek.api.kinds.volumereplica import ReplicaCopy, VolumeReplica
from edgek.api.machinery import times
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas
from edgek.controllers.storage import places
from edgek.util.classes import frozen


@frozen
class ClaimCopy:
    """One claim's copy."""

    replica: VolumeReplica
    copy: ReplicaCopy

    @property
    def claim(self) -> str:
        return self.replica.spec.claim_name

    @property
    def time(self) -> float:
        """The time of its data, in seconds since the epoch."""
        return times.to_epoch(self.copy.time)


@frozen(kw_only=True)
class ReplicaPoint:
    """The copies that one node has of a project's claims."""

    namespace: str
    node: str
    parts: tuple[ClaimCopy, ...]  # at least one, sorted by claim
    lacks: tuple[str, ...]  # the places with data that it lacks, as `edgek data` names them
    spans_hosts: bool  # The project's volumes are on several hosts, which share no instant.
    is_usable: bool  # Its node is reachable, and can read the copies.

    @property
    def claims(self) -> tuple[str, ...]:
        """The names of the claims that it has."""
        return tuple(part.claim for part in self.parts)

    @property
    def time(self) -> float:
        """The time of its oldest part. It may lack any later write."""
        return min(part.time for part in self.parts)

    @property
    def is_one_instant(self) -> bool:
        """Whether all its parts were copied during one freeze."""
        passes = {part.copy.point for part in self.parts}
        return len(self.parts) == 1 or (len(passes) == 1 and None not in passes)


def of(namespace: str, snapshot: Snapshot, source: str = "") -> list[ReplicaPoint]:
    """Return the project's point on each node that has copies, the best first.

    With `source`, only the claims count whose volumes are on that node, or on none."""
    by_node = defaultdict[str, list[ClaimCopy]](list)
    for replica in snapshot.list(VolumeReplica, namespace):
        if replica.status.copy is not None:
            by_node[replica.status.copy.node].append(ClaimCopy(replica, replica.status.copy))
    nodes = sorted(by_node, reverse=True)  # It breaks ties alike on all nodes and in all releases.
    points = list(filter(None, (from_parts(by_node[node], snapshot, source) for node in nodes)))
    most_claims = max((len(point.parts) for point in points), default=0)
    return ranked(points, lambda point: _as_copy(point, most_claims))


def best(namespace: str, snapshot: Snapshot, source: str = "") -> ReplicaPoint | None:
    """Return the first point that `of` gives, or None if the project has no copy."""
    return next(iter(of(namespace, snapshot, source)), None)


def from_parts(
    parts: Iterable[ClaimCopy], snapshot: Snapshot, source: str = ""
) -> ReplicaPoint | None:
    """Return the point that these copies of one project on one node make, or None if none of them
    counts. `source` is as for `of`."""
    counted = (part for part in parts if _counts(part, snapshot, source))
    by_claim = {part.claim: part for part in sorted(counted, key=lambda p: (p.claim, p.time))}
    if not by_claim:
        return None
    kept = tuple(by_claim.values())
    namespace = kept[0].replica.key.namespace
    node = kept[0].copy.node
    written = [place for place in places.of(snapshot, namespace=namespace) if not place.read_only]
    names = {place.name for place in written if not source or place.node in (source, "")}
    has_problem = any(replicas.disk_problem(part.replica, node, snapshot) for part in kept)
    return ReplicaPoint(
        namespace=namespace,
        node=node,
        parts=kept,
        lacks=tuple(sorted(names.difference(by_claim))),
        spans_hosts=len({place.node for place in written if place.claim and place.node}) > 1,
        is_usable=not (has_problem or replicas.is_lost(node, snapshot)),
    )


def _counts(part: ClaimCopy, snapshot: Snapshot, source: str) -> bool:
    """Return whether the part's claim exists, and has no volume on another node than `source`."""
    if replicas.claim_of(part.replica, snapshot) is None:
        return False
    volume = replicas.volume_of(part.replica, snapshot)
    if volume and volume.node() == part.copy.node and volume.epoch() > part.copy.epoch:
        return False  # A failover has made the volume of this copy.
    return volume is None or source in ("", volume.node())


def _as_copy(point: ReplicaPoint, most_claims: int) -> KnownCopy:
    """Describe a point for `ranked`. It has no standing here, since a failover can only use a
    replica that it can read, and the command asks before it takes a doubtful one."""
    return KnownCopy(
        kind=REPLICA,
        name=point.node,
        node=point.node,
        time=point.time,
        epoch=0,
        reachable=point.is_usable,
        missing_claims=most_claims - len(point.parts),
        mixed=not point.is_one_instant,
    )
