"""Finds out what the file systems of volumes support, for the node's status and for containers.

The mount table tells most of it, so the answer follows a volume to any disk. The rest is found out
when a pod starts: by a probe in a directory of edgek's own on that file system, or from the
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
    """Each method takes a host path, and the result of inspecting it."""

    def __init__(self, disks: Disks, state: VolumeState) -> None:
        self._disks, self._state = disks, state

    def of(self, path: str, inspection: Inspection, *, shared: bool) -> dict[str, bool | None]:
        """Return the features as fields of a `NodeVolume`. This touches no disk."""
        disk = _disk(path, inspection)
        records = (r for r in self._state.features.values() if r["on"] == _mount_key(disk))
        found: dict[str, bool] = next((record["found"] for record in records), {})
        return file_systems.features(disk, inspection.mount, found, shared=shared)

    async def renew(self, path: str, inspection: Inspection) -> bool:
        """Probe the features that the mount table does not show, and return whether they changed. A
        failure leaves them unknown, and does not keep a pod from starting."""
        disk = _disk(path, inspection)
        if not file_systems.needs_trial(disk):
            return False
        before = dict(self._state.features)
        try:
            if disk.type == file_systems.POOL:
                await self._read_pool(disk, inspection)
            else:
                await self._probe(disk, inspection)
            await self._state.save()
        except Unavailable as error:
            log.warning("volumes.features_unknown path=%s error=%s", path, error)
        return self._state.features != before

    async def _read_pool(self, disk: HostMount, inspection: Inspection) -> None:
        for pool in pools(Path(disk.point), False, host_table()):
            settings = await self._disks.change("pool_settings", str(pool))
            branches = await self._disks.branches(pool)
            below = [mounts.covering(inspection.tables.host, str(each)) for each in branches]
            self._store(str(pool), disk, file_systems.of_pool(settings, below))

    async def _probe(self, disk: HostMount, inspection: Inspection) -> None:
        """Probe the features in a class directory on that file system, if there is one."""
        own = inspection.path if inspection.path in self._state.directories else ""
        for directory in list(self._state.directories):
            mount = mounts.covering(inspection.tables.host, directory)
            if not own and mount is not None and mount.device == disk.device:
                other = await self._disks.inspect(directory)  # Its path may have a link.
                own = directory if other.mount.device == disk.device else ""
        if own and (found := await self._disks.change("probe", f"{own}/{MARKER}")):
            self._store(own, disk, found)

    def _store(self, place: str, disk: HostMount, found: dict[str, bool]) -> None:
        """Store the features that were found, in place of all others for that file system."""
        others = {k: r for k, r in self._state.features.items() if r["on"] != _mount_key(disk)}
        self._state.features = others | {place: {"on": _mount_key(disk), "found": found}}


def _disk(path: str, inspection: Inspection) -> HostMount:
    """Return the host's mount that has the files, even if they were inspected through a grant."""
    if inspection.path in (path, str(Path(path).parent)):
        return inspection.mount
    return mounts.covering(inspection.tables.host, path) or inspection.mount


def _mount_key(disk: HostMount) -> str:
    """Return a key that changes when another file system is mounted here."""
    return f"{disk.type} {disk.source} {disk.device}"
