"""The rules for the checks of a replica. `edgek/storage/replicas/checker.py` applies them."""

from __future__ import annotations

from hashlib import blake2s

from edgek.api.kinds.volumereplica import COPY_ANEW, DifferingFile, ReplicaCheck, VolumeReplica
from edgek.api.machinery import times
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import replicas

WEEK_S = 7 * 24 * 3600.0


def current(replica: VolumeReplica) -> ReplicaCheck | None:
    """Return the results for the present copy, which may be empty, or None without a copy."""
    copy, check = replica.status.copy, replica.status.check
    if copy is None:
        return None
    is_of_copy = check is not None and (check.node, check.epoch) == (copy.node, copy.epoch)
    return check if is_of_copy else ReplicaCheck(node=copy.node, epoch=copy.epoch)


def obstacle(replica: VolumeReplica, snapshot: Snapshot) -> str:
    """Return why the replica cannot be checked now, or ""."""
    copy, volume = replica.status.copy, replicas.volume_of(replica, snapshot)
    if copy is None or volume is None or copy.epoch != volume.epoch():
        return "it has no complete copy of the present data yet"
    for node in (volume.node(), copy.node):
        if replicas.is_lost(node, snapshot):
            return f"node {node} is unreachable"
    return ""


def due_in_s(replica: VolumeReplica, now: float) -> float:
    """Return the seconds until the weekly check. A time far ahead is from a wrong clock."""
    check = current(replica)
    last = (check.time if check else None) or replica.metadata.creation_timestamp
    age_s = now - times.to_epoch(last) if last else WEEK_S
    return max(0.0, WEEK_S - age_s) if age_s > -WEEK_S else 0.0


def request_for(file: DifferingFile) -> str:
    """Return the annotation by which a person has the live file copied anew."""
    return COPY_ANEW + blake2s(file.path.encode(), digest_size=6).hexdigest()
