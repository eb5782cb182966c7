"""Tells `host/facts/disk.py` which disks to watch, and what takes the most space on one."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import trio

from edgek.api.kinds.node import (
    LACKS_INODES,
    USED_BY,
    USED_BY_CLAIM,
    USED_BY_HOST,
    USED_BY_IMAGES,
    USED_BY_INPUTS,
    USED_BY_PODS,
    USER,
)
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.cluster.cache import claims
from edgek.cluster.cache.cache import Cache
from edgek.config import Config
from edgek.host.facts.disk import DiskShortage, Places
from edgek.host.facts.grants import Grants
from edgek.host.facts.health import HealthRegistry
from edgek.pods.interface import Pods
from edgek.util.classes import frozen
from edgek.util.humanize import binary_size

NAMED_MAX = 3
ADOPTION_S = 10.0  # how long to wait, after a start, until the containers are known


class _User(NamedTuple):
    size: int
    text: str
    kind: str  # a value of the fact USED_BY
    name: str = ""


@frozen
class Disks:
    _config: Config
    _cache: Cache
    _health: HealthRegistry
    _grants: Grants
    _pods: Pods | None  # A witness has none.

    def places(self) -> Places:
        store = self._pods.store_directory() if self._pods is not None else None
        own = (self._config.state_dir, *filter(None, (store,)))
        return Places(own, self._folders, self._lasting)

    def _lasting(self) -> list[Path]:
        """Return the state directory, and the places of this host's volumes that edgek has made or
        that are projects' folders. Those on a file server or a missing disk are left out."""
        usable = {v.name for v in self._health.volumes if not v.problem and not v.shared}
        volumes = (v for v in self._cache.snapshot.list(PersistentVolume) if v.key.name in usable)
        places = {Path(v.path()) for v in volumes if v.is_provisioned() or v.is_folder()}
        return [self._config.state_dir, *sorted(places)]

    def _folders(self) -> dict[Path, Path]:
        granted = self._grants.of("folder")
        if not granted:
            return {}
        # An idle agent does not need their memory.
        from edgek.host.mounts.folders import Folder
        from edgek.host.mounts.table import Table
        from edgek.util.mountinfo import entries

        table, ways = Table(entries()), dict[Path, Path]()
        for folder in map(Folder.of, granted):
            view = folder.view(0)
            for point in (view, *(entry.point for entry in table.below(view))):
                ways[folder.path / point.relative_to(view)] = point
        return ways

    async def users(self, lack: DiskShortage) -> tuple[str, dict[str, str]]:
        """Return a sentence that names the largest users of a disk, and the condition's facts."""
        if lack.what == LACKS_INODES:
            return "", {}
        if self._pods is not None:
            with trio.move_on_after(ADOPTION_S):
                await self._pods.adopted.wait()
        users = list(self._claims(lack.path))
        if self._pods is not None and lack.path in self.places().own:
            images = sum(image.size_bytes or 0 for image in self._health.images or ())
            users.append(_User(images, "images", USED_BY_IMAGES))
            for key, size in (await self._pods.written_bytes()).items():
                name = f"{key.namespace}/{key.name}"
                users.append(_User(size, f"pod {name}", USED_BY_PODS, name))
        if lack.path == self._config.state_dir:
            users.append(_User(await self._inputs_bytes(), "inputs of Jobs", USED_BY_INPUTS))
        rest = lack.room.size - lack.room.free - sum(user.size for user in users)
        users.append(_User(rest, "other files", USED_BY_HOST))
        largest = sorted((user for user in users if user.size > 0), reverse=True)[:NAMED_MAX]
        if not largest:
            return "", {}
        named = ", ".join(f"{user.text} ({binary_size(user.size)})" for user in largest)
        return f"The largest users: {named}", {USED_BY: largest[0].kind, USER: largest[0].name}

    async def _inputs_bytes(self) -> int:
        # An idle agent does not need their memory.
        from edgek.storage.context import INPUTS_DIRECTORY
        from edgek.storage.inputs.on_disk import used_bytes

        return await trio.to_thread.run_sync(used_bytes, self._config.state_dir / INPUTS_DIRECTORY)

    def _claims(self, directory: Path) -> Iterator[_User]:
        snapshot = self._cache.snapshot
        for report in self._health.volumes:
            volume = snapshot.get(PersistentVolume, "", report.name)
            claim = claims.claim_of(volume, snapshot) if volume is not None else None
            if claim is not None and Path(report.path).is_relative_to(directory):
                name = f"{claim.key.namespace}/{claim.key.name}"
                yield _User(report.used_bytes or 0, f"claim {name}", USED_BY_CLAIM, name)
