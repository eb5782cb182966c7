"""Lets a host lead a project in a minority, if all its claims are pinned there. It is pure.

The majority may meanwhile add claims and replicas, or replace the pods, without that host knowing.
So one pinned claim is enough for the majority to leave the lead to that host, and never to skip it.
"""

from __future__ import annotations

from edgek.api.cluster import Member
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME_PINNED
from edgek.cluster.cache import claims, part_time
from edgek.cluster.cache.node_liveness import EVERYBODY
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition import home
from edgek.projects.updates import history


def candidates(namespace: str, snapshot: Snapshot) -> list[str]:
    """Return the hosts that may be leading the project on another side of a partition.

    A failover takes a host's pins away, so the labels that have caused them count too."""
    members = snapshot.list(Member)
    if len(members) <= 2 or not history.of(namespace, snapshot):
        return []
    full_time = part_time.pinning(members, part_time.hosts(snapshot), EVERYBODY)
    return sorted({node for node, pin in _data(namespace, snapshot) if node in (*full_time, pin)})


def may_lead(namespace: str, snapshot: Snapshot) -> bool:
    """Return whether the project is on one host, and needs none that is unreachable from here."""
    data, away = _data(namespace, snapshot), snapshot.presence.away
    if len(data) != 1:
        return False
    host, pin = data.pop()
    if host != pin or host in away or host not in candidates(namespace, snapshot):
        return False
    own = (home.holder_of(it, snapshot) for it in snapshot.list(PersistentVolumeClaim, namespace))
    if snapshot.has(VolumeReplica, namespace) or any(home.may_be_stale(it, snapshot) for it in own):
        return False
    pods = (pod for pod in snapshot.list(Pod, namespace) if not podstate.is_terminal(pod))
    return not any(pod.spec.node_name in away for pod in pods)


def _data(namespace: str, snapshot: Snapshot) -> set[tuple[str, str | None]]:
    """Return the node of each claim's volume, with the node to which the claim is pinned."""
    return {
        (volume.node(), home.holder_of(claim, snapshot).metadata.annotations.get(HOME_PINNED))
        for claim in snapshot.list(PersistentVolumeClaim, namespace)
        for volume in claims.volumes_of(claim, snapshot)
    }
