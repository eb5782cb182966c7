"""Finds this node's protected places, for a container that mounts something of the host."""

from __future__ import annotations

import os
from functools import partial

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.storageclass import StorageClass
from edgek.mounts.protected import Protected
from edgek.pods.dependencies import Dependencies


async def protected(deps: Dependencies) -> Protected:
    """Raises RuntimeUnavailable if Podman has not yet said where its storage is."""
    info = deps.runtime_info.info or await deps.runtime.info()
    classes = {(c.path(), c.is_shared()) for c in deps.snapshot.list(StorageClass) if c.path()}
    for volume in deps.snapshot.list(PersistentVolume):  # Their class may have been deleted.
        here = volume.is_shared() or volume.node() == deps.config.node_name
        if here and volume.is_provisioned() and volume.spec.host_path is not None:
            classes.add((os.path.dirname(volume.spec.host_path.path), volume.is_shared()))
    finding = partial(Protected.of, deps.config, info.storage, classes)
    return await trio.to_thread.run_sync(finding, limiter=deps.writers)
