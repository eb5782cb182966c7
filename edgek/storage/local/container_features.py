"""Builds the file that tells a container what its volumes support."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from edgek.api import share, volume_features
from edgek.api.container import Container
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.volume import Volume
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import Unavailable
from edgek.host.mounts.model import Mount
from edgek.host.mounts.usage import MEMORY
from edgek.storage.layout import file_systems
from edgek.storage.layout.mounts import HostMount
from edgek.storage.local.directories import Directories

_TMPFS = HostMount("", "tmpfs", "", ())  # It is mounted only in Podman's namespace.


async def text(
    pod: Pod,
    container: Container,
    mounts: Sequence[Mount],
    volumes: Directories,
    snapshot: Snapshot,
    *,
    first: bool,
) -> str:
    """Return a JSON object by mount path. Each entry has a line, so that `grep` can read it.
    `first` means that this is not a restart, which would not be worth a new probe."""
    entries = {entry.name: entry for entry in pod.spec.volumes}
    by_path = {mount.destination: mount for mount in mounts}
    lines = []
    for wanted in container.volume_mounts:
        entry, mount = entries[wanted.name], by_path.get(wanted.mount_path)
        is_projected = entry.config_map or entry.secret or entry.projected or entry.downward_api
        if mount is None or is_projected or entry.inputs:
            continue
        shared = _is_shared(pod, entry, snapshot)
        in_memory = entry.empty_dir is not None and entry.empty_dir.medium == MEMORY
        fields: dict[str, Any] = {"size_enforced": in_memory, "shared": shared}
        if in_memory:
            fields |= file_systems.features(_TMPFS, _TMPFS, {}, shared=False)
        else:
            fields |= await _of_mount(mount, volumes, shared=shared, renew=first)
        report = NodeVolume(name=entry.name, **fields)
        features = volume_features.of_report(report)
        lines.append(f"  {json.dumps(wanted.mount_path)}: {json.dumps(features)}")
    return "{\n" + ",\n".join(lines) + "\n}\n"


async def _of_mount(
    mount: Mount, volumes: Directories, *, shared: bool, renew: bool
) -> dict[str, bool | None]:
    """Return the features of the mounted path, or none if its disk cannot be inspected.
    They are also unknown for a host path or static volume that is mounted with subPathExpr."""
    path = mount.source
    try:
        if mount.host_path and not mount.own and mount.part is not None:
            if mount.part.expands:  # It may name any disk below the path.
                return {}
            path /= mount.part.path
        reached = str(path) if mount.own or mount.remote else volumes.reach(str(path))
        inspection = await volumes.disks.inspect(reached)
        real = Path(inspection.resolved[reached])
        if not (mount.own or mount.remote) and volumes.folders().holding(real):
            path = real  # A link leads into a granted folder.
            inspection = await volumes.disks.inspect(volumes.reach(str(path)))
    except Unavailable:
        return {}
    if renew and await volumes.features.renew(str(path), inspection):
        volumes.recheck()
    return volumes.features.of(str(path), inspection, shared=shared)


def _is_shared(pod: Pod, entry: Volume, snapshot: Snapshot) -> bool:
    claim = snapshot.get(PersistentVolumeClaim, pod.key.namespace, pod.claim_name(entry) or "")
    volume = claims.volume_of(claim, snapshot) if claim is not None else None
    if volume is not None:
        return volume.is_shared()
    path = entry.host_path.path if entry.host_path is not None else ""
    return entry.nfs is not None or bool(share.name_at(path))
