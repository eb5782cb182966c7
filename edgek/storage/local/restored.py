"""Keeps the pods of a restored workload from starting without the data that its backup lacked.

A pod starts within a minute once the files are there, or once a person has accepted the loss.
"""

from __future__ import annotations

from pathlib import Path

from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.mounts.model import PathRefused
from edgek.storage.layout import checks
from edgek.storage.local.directories import Directories


async def check(pod: Pod, owner: Object, volumes: Directories, snapshot: Snapshot) -> None:
    """Raise PathRefused if the pod mounts a path that its restored owner's backup lacked, and that
    is still empty. The path may have become a claim's folder since the restore. Raises Unavailable
    if the disk cannot be read."""
    accept = command("annotate", owner.key, f"{RESTORED_WITHOUT}-")
    bound = (claims.volume_of(c, snapshot) for c in claims.claims_of(pod, snapshot).values() if c)
    mounted = [volume.data_path() for volume in bound if volume is not None and volume.is_folder()]
    mounted += (volume.host_path.path for volume in pod.spec.volumes if volume.host_path)
    for path in owner.metadata.annotations[RESTORED_WITHOUT].splitlines():
        is_used = ".." not in Path(path).parts and any(map(Path(path).is_relative_to, mounted))
        if is_used and not await volumes.disks.change("has_files", volumes.reach(path)):
            raise PathRefused(checks.not_restored(path, str(accept)))
