"""Finds out what the file systems of volumes support, for the node's status and for containers.

The mount table tells most of it, so the answer follows a volume to any disk. The rest is found out
when a pod starts: by a trial in a directory of edgek's own on that file system, or from the
settings of a pool. No file is ever created among a user's data.
"""

from __future__ import annotations

import logging
from pathlib import Path

from edgek.errors import Unavailable
from edgek.storage.layout import file_systems, mounts
from edgek.storage.layout.checks import Inspection
from edgek.storage.layout.mounts import HostMount
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.local.disks import Disks, host_table
from edgek.storage.local.host_disks import pools
from edgek.storage.local.state import VolumeState

log = logging.getLogger(__name__)


class DiskFeatures:
    """Each method takes a host path, and the inspection of where edgek reaches it."""

    def __init__(self, disks: Disks, state: VolumeState) -> None:
        self._disks, self._state = disks, state

    def of(self, path: str, inspection: Inspection, *, shared: bool) -> dict[str, bool | None]:
        """Return the features as fields of a `NodeVolume`. This touches no disk."""
        disk = _disk(path, inspection)
        records = (r for r in self._state.features.values() if r["on"] == _identity(disk))
        found: dict[str, bool] = next((record["found"] for record in records), {})
        return file_systems.features(disk, inspection.mount, found, shared=shared)

    async def renew(self, path: str, inspection: Inspection) -> bool:
        """Find out what the mount table does not tell, and return whether that is news. A failure
        leaves it unknown, and does not keep a pod from starting."""
        disk = _disk(path, inspection)
        if not file_systems.needs_trial(disk):
            return False
        before = dict(self._state.features)
        try:
            if disk.type == file_systems.POOL:
                await self._read_pool(disk, inspection)
            else:
                await self._try_out(disk, inspection)
            await self._state.save()
        except Unavailable as error:
            log.warning("volumes.features_unknown path=%s error=%s", path, error)
        return self._state.features != before

    async def _read_pool(self, disk: HostMount, inspection: Inspection) -> None:
        for pool in pools(Path(disk.point), False, host_table()):
            settings = await self._disks.change("pool_settings", str(pool))
            branches = await self._disks.branches(pool)
            below = [mounts.covering(inspection.tables.host, str(each)) for each in branches]
            self._note(str(pool), disk, file_systems.of_pool(settings, below))

    async def _try_out(self, disk: HostMount, inspection: Inspection) -> None:
        """Run the trial in a class directory on that file system, if there is one."""
        own = inspection.path if inspection.path in self._state.directories else ""
        for directory in list(self._state.directories):
            mount = mounts.covering(inspection.tables.host, directory)
            if not own and mount is not None and mount.device == disk.device:
                other = await self._disks.inspect(directory)  # Its path may have a link.
                own = directory if other.mount.device == disk.device else ""
        if own and (found := await self._disks.change("probe", f"{own}/{MARKER}")):
            self._note(own, disk, found)

    def _note(self, place: str, disk: HostMount, found: dict[str, bool]) -> None:
        """Replace what was found at this place, and elsewhere on its file system."""
        others = {k: r for k, r in self._state.features.items() if r["on"] != _identity(disk)}
        self._state.features = others | {place: {"on": _identity(disk), "found": found}}


def _disk(path: str, inspection: Inspection) -> HostMount:
    """Return the host's mount that has the files, also if they were inspected through a view."""
    if inspection.path in (path, str(Path(path).parent)):
        return inspection.mount
    return mounts.covering(inspection.tables.host, path) or inspection.mount


def _identity(disk: HostMount) -> str:
    """Return what tells a file system from one that takes its place."""
    return f"{disk.type} {disk.source} {disk.device}"
