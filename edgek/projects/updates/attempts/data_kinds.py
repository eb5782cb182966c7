"""Guesses from names and mounts whether a place holds a media library or a database. It is pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import PurePosixPath

from edgek.api.pod import PodSpec
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.storage.places import IMAGE, WorkloadPlace
from edgek.util.classes import frozen

# The last part of a path that holds a library or its intake. No version has its own format there.
_MEDIA = re.compile(
    r"(.*[/:_. -])?(media|movies?|films?|tv|(tv)?(shows|series)|anime|videos?|music|podcasts"
    r"|(audio|e)?books|comics|photos|pictures|downloads?|torrents)/?",
    re.IGNORECASE,
)
# A word in the name of a database's image or directory.
_DATABASE = re.compile(
    r"(?<![a-z])([a-z]*db|dbdata|databases?|postg[a-z]+|pg(data|sql|vector?)?|mysql|mongo|redis"
    r"|valkey|sqlite|clickhouse|(elastic|open|meili)search|prometheus|etcd)(?![a-z])",
    re.IGNORECASE,
)


@frozen
class _Mount:
    """One container's mount of a volume."""

    image: str
    target: str
    sub_path: PurePosixPath


def is_media(place: WorkloadPlace, spec: PodSpec) -> bool:
    """Return whether a host path or a share is named like a media library, there or in the pod."""
    names = (place.name, *(mount.target for mount in _mounts(place, spec)))
    return place.claim is None and place.kind != IMAGE and any(map(_MEDIA.fullmatch, names))


def is_library(place: WorkloadPlace, snapshot: Snapshot) -> bool:
    """Return whether the place is a media library to all its users, and no database mounts it."""
    specs = pod_specs_using(place, snapshot) or [PodSpec()]
    return all(is_media(place, spec) for spec in specs) and not is_database(place, snapshot)


def is_database(place: WorkloadPlace, snapshot: Snapshot, sub_folder: str = ".") -> bool:
    """Return whether the place's sub-folder is named like a database's, or a database mounts it."""
    path = PurePosixPath(sub_folder)
    names = [PurePosixPath(place.name).name, sub_folder]
    for spec in pod_specs_using(place, snapshot):
        for mount in _mounts(place, spec):
            if path.is_relative_to(mount.sub_path) or mount.sub_path.is_relative_to(path):
                repository = mount.image.rpartition("/")[2].partition(":")[0]
                names += (repository, mount.target)
    return any(map(_DATABASE.search, names))


def pod_specs_using(place: WorkloadPlace, snapshot: Snapshot) -> list[PodSpec]:
    """Return the pod specs of the workloads that use the place."""
    users = map(snapshot.find, place.users)
    return [user.template().spec for user in users if isinstance(user, Workload)]


def _mounts(place: WorkloadPlace, spec: PodSpec) -> Iterator[_Mount]:
    sources = dict[str, str]()
    for volume in spec.volumes:
        if volume.host_path:
            sources[volume.name] = volume.host_path.path
        elif volume.nfs:
            sources[volume.name] = f"{volume.nfs.server}:{volume.nfs.path}"
        elif volume.persistent_volume_claim:
            sources[volume.name] = volume.persistent_volume_claim.claim_name
    for container in spec.containers:
        for mount in container.volume_mounts:
            if sources.get(mount.name, "").rstrip("/") == place.name:
                sub_path = PurePosixPath(mount.sub_path or ".")
                yield _Mount(container.image or "", mount.mount_path, sub_path)
