"""Checks the volumes of a pod that are on a file server or a host's disk, and have no claim.

A helper process looks at them, because a call to a server that is down would block the agent.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from edgek.api import share
from edgek.api.grant import Grant
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.volume import Volume
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import Unavailable
from edgek.host.mounts.prepare import MountSource
from edgek.storage.layout import checks, mounts
from edgek.storage.local import disks
from edgek.storage.local.host_disks import HostDisks


async def sources(
    pod: Pod, grants: Sequence[Grant], get_disks: Callable[[], disks.Disks], host_disks: HostDisks
) -> dict[str, MountSource | str]:
    """Return the source or the problem of each volume on a share. Any other hostPath is listed only
    while its disk is missing, or its file server does not respond."""
    by_name: dict[str, MountSource | str] = {}
    for entry in pod.spec.volumes:
        path = entry.host_path.path if entry.host_path is not None else ""
        try:
            if entry.nfs is not None or share.name_at(path):
                by_name[entry.name] = await _source(entry, grants, get_disks())
            elif path:
                mount = mounts.covering(disks.host_mounts(), path)
                if mount and mount.is_remote:
                    await get_disks().inspect(path)
                await _check_disks(pod, entry.name, path, host_disks)
        except Unavailable as error:
            by_name[entry.name] = error.message
    return by_name


async def _check_disks(pod: Pod, name: str, path: str, host_disks: HostDisks) -> None:
    """Check the disks of each part of a hostPath that the pod mounts, and remember them."""
    used = (m for c in pod.spec.every_container for m in c.volume_mounts if m.name == name)
    for part in sorted({mount.sub_path or "" for mount in used}):
        try:
            real = Path(await trio.to_thread.run_sync(os.path.realpath, f"{path}/{part}"))
        except OSError, ValueError:
            continue  # The checks of the path itself say why.
        await host_disks.check(real)
        await host_disks.check_bindfs(real)
        await host_disks.remember(real)


def is_on_share(pod: Pod, entry: Volume, grants: Sequence[Grant], snapshot: Snapshot) -> bool:
    """Return whether a pod's volume, or that of its claim, is on one of the host's shares."""
    claim = snapshot.get(PersistentVolumeClaim, pod.key.namespace, pod.claim_name(entry) or "")
    volume = claims.volume_of(claim, snapshot) if claim is not None else None
    if volume is None:
        return bool(share.path_of(entry, grants))
    nfs = volume.spec.nfs
    path = share.nfs_path(grants, nfs.server, nfs.path) if nfs else volume.path()
    return bool(share.name_at(path))


async def _source(entry: Volume, grants: Sequence[Grant], helper: disks.Disks) -> MountSource:
    """Check a pod volume's path on a share, create it if allowed, and return what to mount."""
    path = share.path_of(entry, grants)
    if not path:
        nfs = entry.nfs
        named = share.name_at(entry.host_path.path if entry.host_path else "")
        command = share.nfs_command(nfs.server, nfs.path) if nfs else share.named_command(named)
        raise Unavailable(f"its share is not granted on this node. Run `{command}`")
    type_ = "Directory"
    if entry.host_path is not None:
        type_ = entry.host_path.type or ""
    inspection = await helper.inspect(path)
    if share.name_at(inspection.resolved[path]) != share.name_at(path):
        raise Unavailable(f"{path} leads out of its share")
    if problem := checks.static_path(inspection, type_, None, ""):
        raise Unavailable(problem)
    if inspection.mode is None:
        await helper.change("create_host_path", path, file=type_ == "FileOrCreate")
    read_only = entry.nfs is not None and bool(entry.nfs.read_only)
    return MountSource(Path(inspection.resolved[path]), read_only, host_path=True, remote=True)
