"""Makes a pod's claims ready to be mounted, and applies its fsGroup."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.podspec import mount_options
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import Unavailable
from edgek.host.mounts.prepare import MountSource
from edgek.host.mounts.protected import Protected
from edgek.storage.layout import mounts
from edgek.storage.local.directories import Directories, directory_of


async def sources(
    pod: Pod, volumes: Directories, snapshot: Snapshot, *, first: bool
) -> dict[str, MountSource | str]:
    """Return the source or the problem of each pod volume that has a claim. `first` means that the
    pod has no containers yet, so that fsGroup is applied."""
    by_name: dict[str, MountSource | str] = {}
    for entry in pod.spec.volumes:
        if name := pod.claim_name(entry):
            source = entry.persistent_volume_claim
            read_only = source is not None and bool(source.read_only)
            try:
                by_name[entry.name] = await _source(pod, name, read_only, volumes, snapshot, first)
            except Unavailable as error:
                by_name[entry.name] = error.message
    return by_name


async def check_static(
    pod: Pod,
    volumes: Directories,
    snapshot: Snapshot,
    protected: Callable[[], Awaitable[Protected]],
) -> None:
    """Raises PathRefused if a static volume of the pod is a protected place. Call it before
    `sources`, which creates paths and changes groups there."""
    for name in pod.claim_names():
        claim = snapshot.get(PersistentVolumeClaim, pod.metadata.namespace or "", name)
        volume = claims.volume_of(claim, snapshot) if claim is not None else None
        if volume is None:
            continue
        source = volume.spec.host_path or volume.spec.local
        if source is None or directory_of(volume) or volume.is_shared():
            continue
        mount = mounts.covering(volumes.disks.tables().host, source.path)
        if mount is None or not mount.is_remote:
            await trio.to_thread.run_sync((await protected()).check, Path(source.path))


async def _source(
    pod: Pod, name: str, read_only: bool, volumes: Directories, snapshot: Snapshot, first: bool
) -> MountSource:
    """Prepare the volume of the claim `name` for the pod, and return what to mount."""
    claim = snapshot.get(PersistentVolumeClaim, pod.metadata.namespace or "", name)
    volume = claims.volume_of(claim, snapshot) if claim is not None else None
    if claim is None or volume is None:
        raise Unavailable(f"the claim {name} is not bound")
    path = await volumes.ensure(volume, for_new_pod=first)
    if not directory_of(volume):
        await volumes.host_disks.remember(path)
    options = mount_options_of(claim, volume, snapshot)
    read_only = read_only or mount_options.READ_ONLY in options
    is_local_provisioned = bool(directory_of(volume)) and not volume.is_shared()
    # As in Kubernetes, fsGroup does not apply to hostPath and NFS volumes.
    security = pod.spec.security_context
    takes_group = (
        first and not read_only and (is_local_provisioned or volume.spec.local is not None)
    )
    if takes_group and security is not None and security.fs_group is not None:
        always = security.fs_group_change_policy == "Always"
        mapped = not is_local_provisioned and volumes.folders().keeps_owners(path)
        place = volumes.reach(str(path)) if mapped else str(path)
        await volumes.disks.apply_group(place, security.fs_group, always=always)
    mount = mounts.covering(volumes.disks.tables().host, str(path))
    is_granted = volumes.folders().keeps_owners(path)  # Its view works on a file server too.
    remote = volume.is_shared() or (mount is not None and mount.is_remote and not is_granted)
    own = bool(directory_of(volume))
    return MountSource(
        path,
        read_only,
        host_path=not is_local_provisioned,
        provisioned=is_local_provisioned,
        remote=remote,
        own=own,
        restrictions=tuple(each for each in options if each in mount_options.RESTRICTIONS),
    )


def mount_options_of(
    claim: PersistentVolumeClaim, volume: PersistentVolume, snapshot: Snapshot
) -> tuple[str, ...]:
    """Return the options that the claim, its volume or the volume's class asks of every mount."""
    of_class = claims.storage_class(volume.spec.storage_class_name or "", snapshot)
    stated = [*volume.spec.mount_options, *(of_class.mount_options if of_class else ())]
    if volume.is_read_only() or set(claim.spec.access_modes) == {"ReadOnlyMany"}:
        stated.append(mount_options.READ_ONLY)
    return mount_options.applied(stated)
