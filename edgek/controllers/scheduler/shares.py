"""The shares that a pod's volumes need."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import share
from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.pod import Pod
from edgek.api.volume import NFSVolumeSource
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduling.need import Need


def needs(pod: Pod, snapshot: Snapshot) -> Iterator[Need]:
    for entry in pod.spec.volumes:
        if entry.nfs is not None:
            yield _export(entry.nfs)
        elif entry.host_path is not None:
            yield from _at(entry.host_path.path)
    for claim in filter(None, claims.claims_of(pod, snapshot).values()):
        if volume := snapshot.get(PersistentVolume, "", claim.spec.volume_name or ""):
            yield from of_volume(volume, snapshot)


def of_volume(volume: PersistentVolume, snapshot: Snapshot) -> Iterator[Need]:
    if volume.spec.nfs is not None:
        yield _export(volume.spec.nfs, volume)
    elif source := volume.spec.host_path or volume.spec.local:
        yield from _at(source.path)


def _export(nfs: NFSVolumeSource, volume: PersistentVolume | None = None) -> Need:
    """A PersistentVolume also works with a mount from /etc/fstab, which its node reports."""

    def met(node: Node) -> bool:
        mounted = volume and any(r.path for r in node.status.volumes if r.name == volume.key.name)
        return bool(mounted or share.nfs_path(node.grants(share.TYPE), nfs.server, nfs.path))

    command = share.nfs_command(nfs.server, nfs.path, volume.spec.mount_options if volume else ())
    what = f"the share {share.nfs_source(nfs.server, nfs.path)}"
    return Need(what, command, met, required=volume is None)


def _at(path: str) -> Iterator[Need]:
    if name := share.name_at(path):
        command = share.named_command(name)
        yield Need(f"the share {name}", command, lambda node: bool(node.grant(share.TYPE, name)))
