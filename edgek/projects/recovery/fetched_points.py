"""Makes a local restore point of a point in a replica or a backup. The functions are pure.

`storage/operations/fetch_point.py` first puts the point's files on the hosts of the project's data,
as snapshots. The restore is then like any other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import count
from pathlib import PurePosixPath

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import (
    FROM_BACKUP,
    FROM_OTHER_CLUSTER,
    FROM_REPLICA,
    ClaimSnapshot,
    RestorePoint,
    RestorePointSpec,
    WorkloadVersion,
)
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.stored.project_record import ProjectRecord
from edgek.api.volume import Volume
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Create, Write
from edgek.controllers.admission.chain import Room
from edgek.controllers.claims import replicas
from edgek.controllers.claims.known_copies import problem_of
from edgek.controllers.runtime.writes import create
from edgek.controllers.storage import losses
from edgek.projects.project import Project
from edgek.projects.updates import history
from edgek.projects.updates.points import timeline
from edgek.projects.updates.records import saved_config, saved_files, versions
from edgek.util.classes import evolve, frozen

LOCAL = "local"
REPLICA = "replica"
BACKUP = "backup"


@frozen(kw_only=True)
class FetchedClaim:
    """One claim's data in a replica or a backup."""

    time: float
    snapshot: str = ""  # restic's id, in a backup
    size_bytes: int | None = None


@frozen(kw_only=True)
class OtherPoint:
    """A restore point of a project that is stored in a replica or a backup."""

    project: str
    store: str
    id: str  # restic's id of a backup's objects; a replica's node, with @TIME for a former copy
    taken_at: float  # Later writes may be missing from it.
    parts: Mapping[str, FetchedClaim]  # by the claim's name
    schedule: str = ""  # of a backup
    lacks: tuple[str, ...] = ()
    is_whole: bool = True  # It has every claim that was to be copied.
    is_one_instant: bool = True
    is_foreign: bool = False  # Another cluster has made it.
    after_restore_of: tuple[str, ...] = ()  # the other projects whose restore started the backup

    @property
    def name(self) -> str:
        return f"{self.store}-{self.id}"

    @property
    def node(self) -> str:
        """Return the node that has a replica."""
        return self.id.partition("@")[0]

    @property
    def reason(self) -> str:
        """Return the reason of the local point that is made of it."""
        if self.is_foreign:
            return FROM_OTHER_CLUSTER
        return FROM_BACKUP if self.store == BACKUP else FROM_REPLICA


@frozen
class Contents:
    """The objects and versions of a point, without the data of its volumes."""

    objects: Snapshot  # A replica has none of its own, so these are then the present ones.
    workloads: tuple[WorkloadVersion, ...]
    lacks: tuple[str, ...] = ()


def volumes_of(project: str, snapshot: Snapshot) -> dict[str, PersistentVolume]:
    """Return the volumes of the project's claims, by the claims' names."""
    names = (claim.key.name for claim in snapshot.list(PersistentVolumeClaim, project))
    volumes = {name: update_marks.volume_named(project, name, snapshot.find) for name in names}
    return {name: volume for name, volume in volumes.items() if volume}


def lost_nodes(other: OtherPoint, snapshot: Snapshot) -> list[str]:
    """Return the nodes on which one of the point's claims is lost."""
    volumes = (v for name, v in volumes_of(other.project, snapshot).items() if name in other.parts)
    return sorted({volume.node() for volume in volumes if is_lost(volume, snapshot)})


def is_lost(volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the volume's node is unreachable or removed, or cannot use it."""
    return replicas.is_lost(volume.node(), snapshot) or bool(problem_of(volume, snapshot))


def planned(other: OtherPoint, contents: Contents, snapshot: Snapshot) -> RestorePoint:
    """Return the local point that a fetch would make, or that an earlier fetch has made."""
    volumes = volumes_of(other.project, snapshot)
    claims = []
    for name, part in sorted(other.parts.items()):
        claim = ClaimSnapshot(name=name, size_bytes=part.size_bytes, written_bytes=part.size_bytes)
        if name in volumes:
            claim = evolve(claim, uid=volumes[name].claim_uid(), node=volumes[name].node())
        claims.append(claim)
    spec = RestorePointSpec(
        taken_at=times.from_epoch(other.taken_at),
        reason=other.reason,
        claims=tuple(claims),
        workloads=tuple(relocated_versions(other.project, contents, snapshot)),
        lacks=contents.lacks,
    )
    gaps = "\n".join(_gaps(other, contents))
    meta = ObjectMeta(
        name=_local_name(other, spec, snapshot),
        namespace=other.project,
        annotations={history.GAPS: gaps} if gaps else {},
    )
    return RestorePoint(metadata=meta, spec=spec)


def create_point(point: RestorePoint, contents: Contents, snapshot: Snapshot) -> list[Write]:
    """Return the writes that create the point with its values and files, unless it exists."""
    if snapshot.find(point.key):
        return []
    project = point.key.namespace
    name = point.key.name
    files = saved_files.capture(project, name, contents.objects)
    writes: list[Write] = [create(point), *(write for write in files if isinstance(write, Create))]
    room = Room(snapshot)
    for saved, placed in zip(contents.workloads, point.spec.workloads, strict=True):
        key = saved.key_in(project)
        values = saved_config.values_of(key, saved.template, contents.objects)
        writes += saved_config.save_values(values, key, placed.template, snapshot, room, name)
    return writes


def files_of(project: str, contents: Contents) -> ProjectRecord | None:
    """Return the project's own files that ran at the point."""
    return saved_files.last_run(project, contents.objects)


def relocated_versions(
    project: str, contents: Contents, snapshot: Snapshot
) -> Iterator[WorkloadVersion]:
    """Yield the point's versions, adjusted to the host and the folder that the project has now."""
    present = versions.present(project, snapshot)
    before = Project(project, contents.objects).own_files()
    now = Project(project, snapshot).own_files()
    folders = (before.folder, now.folder) if before and now else ("", "")
    for version in contents.workloads:
        spec = version.template.spec
        if current := present.get(version.key_in(project)):
            spec = evolve(
                spec,
                node_name=current.template.spec.node_name,
                node_selector=current.template.spec.node_selector,
                affinity=current.template.spec.affinity,
                volumes=tuple(_relocated(volume, *folders) for volume in spec.volumes),
            )
        yield evolve(version, template=evolve(version.template, spec=spec))


def _relocated(volume: Volume, old: str, new: str) -> Volume:
    """Return a pod's volume after the project's folder has moved from `old` to `new`."""
    source = volume.host_path
    if source is None:
        return volume
    return evolve(volume, host_path=evolve(source, path=relocated(source.path, old, new)))


def relocated(path: str, old: str, new: str) -> str:
    """Return where a host path lies after the project's folder has moved from `old` to `new`."""
    if not (old and new) or old == new or not PurePosixPath(path).is_relative_to(old):
        return path
    return str(new / PurePosixPath(path).relative_to(old))


def _gaps(other: OtherPoint, contents: Contents) -> tuple[str, ...]:
    """Return the periods before the point's time whose writes its data lacks."""
    if other.is_foreign:
        return (f"{losses.BEGINNING} {other.taken_at}",)
    # A replica has no objects of its own, and may be older than the project's last restore.
    gaps = timeline.gaps_at(other.project, contents.objects, other.taken_at)
    return tuple(f"{gap.since} {gap.until}" for gap in gaps)


def _local_name(other: OtherPoint, spec: RestorePointSpec, snapshot: Snapshot) -> str:
    """Return the local point's name, which is the same on each try so that a fetch resumes.

    The name of a deleted point is not used again, because nodes remove its snapshots."""
    moment = times.from_epoch(other.taken_at).strftime("%Y%m%d-%H%M%S")
    stem = f"from-{other.store}-{other.id if other.store == BACKUP else moment}"

    def is_free(name: str) -> bool:
        key = ObjectKey(RestorePoint.KIND, other.project, name)
        earlier = snapshot.get(RestorePoint, key.namespace, key.name)
        if earlier is None:
            return not snapshot.is_deleted(key)
        return (earlier.spec.claims, earlier.spec.workloads) == (spec.claims, spec.workloads)

    return next(filter(is_free, (f"{stem}-{n}" if n > 1 else stem for n in count(1))))
