"""Finds this node's protected places, for a container that mounts something of the host."""

from __future__ import annotations

import os
from pathlib import Path

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.storageclass import StorageClass
from edgek.host.mounts.folders import SNAPSHOTS
from edgek.host.mounts.protected import Protected
from edgek.pods.dependencies import Dependencies
from edgek.storage.layout import mounts


async def protected(deps: Dependencies) -> Protected:
    """Raises RuntimeUnavailable if Podman has not yet said where its storage is."""
    info = deps.runtime_info.info or await deps.runtime.info()
    classes = {(c.path(), c.is_shared()) for c in deps.snapshot.list(StorageClass) if c.path()}
    for volume in deps.snapshot.list(PersistentVolume):  # Their class may have been deleted.
        here = volume.is_shared() or volume.node() == deps.config.node_name
        if here and volume.is_provisioned() and volume.spec.host_path is not None:
            classes.add((os.path.dirname(volume.spec.host_path.path), volume.is_shared()))

    def find() -> Protected:
        """Look for the protected places on the disks."""
        snapshots = {(directory, False) for directory in _snapshot_directories()}
        return Protected.of(deps.config, info.storage, classes | snapshots)

    return await trio.to_thread.run_sync(find, limiter=deps.writers)


def _snapshot_directories() -> list[str]:
    """Return the directories of snapshots on the local disks. They outlast their grants."""
    table = mounts.parse_mountinfo(Path("/proc/self/mountinfo").read_text(errors="replace"))
    disks = (mount for mount in table if mount.source.startswith("/dev/") or mount.type == "zfs")
    places = (str(disk.point / SNAPSHOTS) for disk in disks)
    return list(filter(os.path.isdir, places))
