"""Asks the agent which replicas are not the last copy of their data."""

from __future__ import annotations

from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.controllers.claims import replicas
from edgek.procedures.kit import site

_KINDS = ("Node", "PersistentVolume", "PersistentVolumeClaim", "VolumeReplica")


def names() -> list[str]:
    """Return the names of the copies whose volumes are intact on another host that is reachable.
    There are none if the agent does not answer."""
    try:
        client = Client()
        _, *others = site.hosts(client)
        snapshot = site.index(client, _KINDS)
    except Failure:
        return []
    reachable = {host["name"] for host in others if site.is_reachable(host)}
    found = []
    for replica in snapshot.list(VolumeReplica):
        volume = replicas.volume_of(replica, snapshot)
        if volume and volume.node() in reachable and replicas.is_intact(volume, snapshot):
            found.append(replicas.copy_name(replica, snapshot))
    return found
