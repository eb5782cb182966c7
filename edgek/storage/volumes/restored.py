"""Keeps the pods of a restored workload from starting without the data that its backup lacked."""

from __future__ import annotations

from pathlib import Path

from edgek.api.advice import command
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.cache import claims
from edgek.cache.snapshot import Snapshot
from edgek.mounts.model import PathRefused
from edgek.storage.layout import checks
from edgek.storage.volumes.directories import Directories


async def check(pod: Pod, owner: Object, volumes: Directories, snapshot: Snapshot) -> None:
    """Raises PathRefused or Unavailable. A folder may have become a claim's since the restore."""
    accept = command("annotate", owner.key, f"{RESTORED_WITHOUT}-")
    bound = (claims.volume_of(c, snapshot) for c in claims.claims_of(pod, snapshot).values() if c)
    tops = [volume.data_path() for volume in bound if volume is not None and volume.is_folder()]
    tops += (volume.host_path.path for volume in pod.spec.volumes if volume.host_path)
    for line in owner.metadata.annotations[RESTORED_WITHOUT].splitlines():
        is_used = ".." not in Path(line).parts and any(map(Path(line).is_relative_to, tops))
        if is_used and not await volumes.disks.change("has_files", volumes.reach(line)):
            raise PathRefused(checks.not_restored(line, accept))
