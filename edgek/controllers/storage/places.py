"""Lists every place where a workload's writes should last, and what protects each. It is pure.

`edgek data`, `edgek status` and all that a backup or a restore says it has left out take their
facts from here. Paths are compared as they are written. Only a backup finds out that a place is
behind a symbolic link (`api/saved_path.py`).
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress

from edgek.api import selectors
from edgek.api.codec import structure_lenient
from edgek.api.copies import REPLICA
from edgek.api.core import Node
from edgek.api.document import Document
from edgek.api.grant import Grant
from edgek.api.kinds.backupschedule import BackupPath, BackupSchedule
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import ONLY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import BACK_UP, PersistentVolumeClaim
from edgek.api.kinds.pod import Pod, unkept_paths
from edgek.api.kinds.pod_state import created_at, is_one_off
from edgek.api.kinds.replicaset import ReplicaSet
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey, StrMap
from edgek.api.podspec.spec import PodSpec, PodTemplateSpec
from edgek.api.remedies.advice import command
from edgek.api.saved_path import SavedPath
from edgek.api.share import nfs_path, normal_path
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.claims import known_copies
from edgek.controllers.claims.folders import is_abandoned, is_home
from edgek.controllers.claims.space import report_on
from edgek.util.classes import evolve, frozen

CLAIM, STATIC, SHARE, FOLDER, IMAGE = "claim", "static volume", "share", "folder", "image volume"
_NOT_FILES = ("Socket", "CharDevice", "BlockDevice")
_SYSTEM = re.compile(
    r"/|/tmp|/etc|/var/log|.*\.sock(et)?|/(dev|proc|sys|boot|(var/)?run(?!/media/)|tmp/\.X11-unix"
    r"|(usr/)?(s?bin|lib(64)?)|usr/share/zoneinfo|var/log/(pods|containers|journal)"
    r"|etc/(localtime|timezone|hosts|hostname|resolv\.conf|machine-id|os-release))(/.*)?"
)


@frozen(kw_only=True)
class WorkloadPlace:
    namespace: str
    kind: str
    name: str  # of a claim; or a path on the host, SERVER:PATH, or a path in the container
    node: str = ""  # "" for a share, and while it is not known
    path: str = ""  # on the host
    claim: PersistentVolumeClaim | None = None
    copyable: bool = False  # It is a static volume that a backup could copy.
    volume: str = ""  # the name of the claim's volume, once it has one
    users: tuple[ObjectKey, ...] = ()  # the workloads that write to it, or else those that read it
    read_only: bool = False  # It is a claim that its users only read.
    waived: bool = False  # The WorkloadPolicies of all its users list it as `unprotected`.
    stale: tuple[PersistentVolume, ...] = ()  # the folders that its claim has left
    size_bytes: int | None = None
    replicated_at: float | None = None  # the time of the data in its newest usable replica
    schedules: tuple[str, ...] = ()  # the BackupSchedules that save it, unless suspended

    def is_of_project(self) -> bool:
        """Return whether its claim was made for a folder or file, and so tells that path itself."""
        return self.claim is not None and bool(self.claim.folder())

    def title(self) -> str:
        if self.claim is not None and self.kind == STATIC and self.is_of_project():
            what = "file" if ONLY in self.claim.metadata.annotations else "folder"
            return f"the {what} {self.path} (claim {self.namespace}/{self.name})"
        if self.claim is not None:
            what = "claim" if self.kind == CLAIM else f"{self.kind} of the claim"
            return f"the {what} {self.namespace}/{self.name}"
        where = f" on node {self.node}" if self.node and self.kind == FOLDER else ""
        return f"the {self.kind} {self.name}{where} of namespace {self.namespace}"

    def is_below(self, listed: BackupPath | SavedPath) -> bool:
        """Return whether it is no claim, and at or below the path. Any node can read a share."""
        is_near = listed.node == self.node or self.kind == SHARE
        top = normal_path(listed.path).rstrip("/")
        is_below = bool(self.path) and f"{self.path}/".startswith(f"{top}/")
        return self.kind != CLAIM and is_near and is_below

    def is_within(self, paths: Iterable[SavedPath]) -> bool:
        """Return whether the snapshot of one of the paths has it."""
        return any(self.is_below(each) and each.holds(self.path) for each in paths)

    def is_saved_by(self, schedule: BackupSchedule) -> bool:
        return self.is_within(next_paths(schedule)) or self.is_copied_by(schedule)

    def is_in_backup_of(self, schedule: BackupSchedule) -> bool:
        """Return whether the schedule's last complete backup has it. Without that backup's list,
        and for a claim that has no data yet, it counts if it is older than the run."""
        status = schedule.status
        held = status.saved()
        if held is None or (self.claim and not self.volume):
            ends = filter(None, (status.start_time, status.last_success_time))
            made = created_at(self.claim) if self.claim else 0
            return bool(status.last_success_time) and made < times.to_epoch(min(ends))
        is_listed = self.is_within(status.saved_paths())
        return is_listed or (self.claim is not None and self.claim.metadata.uid in held)

    def is_backed_up(self, snapshot: Snapshot) -> bool:
        """Return whether a schedule that saves it has it in a backup already."""
        own = (each for each in snapshot.list(BackupSchedule) if each.key.name in self.schedules)
        return any(map(self.is_in_backup_of, own))

    def is_copied_by(self, schedule: BackupSchedule) -> bool:
        """Return whether the schedule saves it as a volume, which is crash-consistent."""
        counts = self.kind == CLAIM or (self.is_data() and schedule.saves_folders())
        labels = self.claim.metadata.labels if self.claim is not None else {}
        return counts and selects(schedule, self.namespace, labels)

    def is_data(self) -> bool:
        """Return whether it is a static volume that backups copy. Unless its claim says, that is a
        project's folder or one that a workload writes to, and so not a media library."""
        if not self.copyable or self.claim is None:
            return False
        stated = self.claim.metadata.annotations.get(BACK_UP)
        by_default = self.is_of_project() or bool(self.users and not self.read_only)
        return stated == "true" or (stated != "false" and by_default)


def of(
    snapshot: Snapshot, only: Object | None = None, namespace: str | None = None
) -> list[WorkloadPlace]:
    """Return the places of one namespace or of all, or `only` those of a workload, CronJob or pod.

    Sockets, devices, the system's own paths and volumes that end with their pod are not among them.
    Of the read-only mounts, only the claims are that edgek made or that hold a project's files.
    """
    users = defaultdict[WorkloadPlace, set[ObjectKey]](set)
    writers = defaultdict[tuple[str, str], set[ObjectKey]](set)  # by namespace and claim
    readers = defaultdict[tuple[str, str], set[ObjectKey]](set)
    grants = [grant for each in snapshot.list(Node) for grant in each.status.grants]
    for user, spec, node, unkept in _specs(snapshot, only, namespace):
        for source in filter(None, (volume.persistent_volume_claim for volume in spec.volumes)):
            readers[user.namespace, source.claim_name].add(user)
        for place in (*_written(user.namespace, spec, node, grants), *unkept):
            is_claim = place.kind == CLAIM
            (writers[place.namespace, place.name] if is_claim else users[place]).add(user)
    placed = {(place.namespace, place.name) for place in users if place.node}
    found = [
        evolve(place, users=tuple(sorted(keys)))
        for place, keys in users.items()
        if place.node or (place.namespace, place.name) not in placed
    ]
    named = (snapshot.get(PersistentVolumeClaim, *name) for name in readers)
    listed = snapshot.list(PersistentVolumeClaim, namespace) if only is None else named
    for claim in filter(None, listed):
        place, owner = _of_claim(claim, snapshot), claim.metadata.controller_ref()
        keys = writers[claim.key[1:]] or readers[claim.key[1:]]
        if is_abandoned(claim, snapshot):
            continue
        read_only = bool(keys and not writers[claim.key[1:]])
        place = evolve(place, users=tuple(sorted(keys)), read_only=read_only)
        is_own = place.kind == CLAIM or place.is_of_project() or place.is_data()
        if (is_own or not read_only) and not (owner and owner.kind == Pod.KIND):
            found.append(place)
    found = _each_once([evolve(place, waived=_is_waived(place, snapshot)) for place in found])
    active = [each for each in snapshot.list(BackupSchedule) if not each.spec.suspend]
    return [
        evolve(place, schedules=tuple(s.key.name for s in active if place.is_saved_by(s)))
        for place in sorted(found, key=lambda p: (p.namespace, p.kind, p.name, p.node))
    ]


def written_by(namespace: str, spec: PodSpec) -> list[WorkloadPlace]:
    """Return the places that a pod with this spec writes to, with only their kinds and names."""
    return list(_written(namespace, spec, "", []))


def is_system(path: str) -> bool:
    """Return whether a host path is a device, a socket or the system's own, and so not data."""
    return bool(_SYSTEM.fullmatch(normal_path(path)))


def is_left(place: WorkloadPlace, spec: PodSpec) -> bool:
    """Return whether a pod with this spec would no longer write to a place that is no claim."""
    if place.kind == IMAGE:
        tops = (m.mount_path.rstrip("/") for c in spec.containers for m in c.volume_mounts)
        return any(f"{place.name}/".startswith(f"{top}/") for top in tops)
    written = written_by(place.namespace, spec)
    return place.claim is None and all(other.name != place.name for other in written)


def of_documents(docs: Iterable[Document]) -> list[WorkloadPlace]:
    """Return the places of a backup's objects."""
    objects = Index()
    for doc in (doc for doc in docs if doc["kind"] not in ("Secret", "ConfigMap")):
        with suppress(Exception):  # An object that this version cannot read must stop no backup.
            objects.put(structure_lenient(doc))
    return of(objects)


def selects(schedule: BackupSchedule, namespace: str, labels: StrMap) -> bool:
    """Return whether the schedule asks for the volume of such a claim."""
    names, selector = schedule.spec.namespaces, schedule.spec.selector
    labelled = selector is None or selectors.matches(selector, labels)
    return labelled and (not names or namespace in names)


def next_paths(schedule: BackupSchedule) -> list[SavedPath]:
    """Return what the next run should have of the paths: all but what the last one lacked."""
    lacked = {(each.node, each.path): each.lacks for each in schedule.status.saved_paths()}
    return [
        SavedPath(node=each.node, path=each.path, lacks=lacked.get((each.node, each.path), ()))
        for each in schedule.spec.paths
    ]


def gaps(
    every: Iterable[WorkloadPlace], volumes: Collection[str], paths: Collection[SavedPath]
) -> list[tuple[WorkloadPlace, bool]]:
    """Return the places of which a backup with these volumes and paths has no consistent copy, and
    for each whether it has the files as a path. A claim without a volume has no data yet."""
    filled = (place for place in every if place.volume or place.claim is None)
    return [(place, place.is_within(paths)) for place in filled if place.volume not in volumes]


def gaps_of(schedule: BackupSchedule, snapshot: Snapshot) -> list[tuple[WorkloadPlace, bool]]:
    """Return the `gaps` of a run that would begin now."""
    every = of(snapshot)
    saved = {p.volume for p in every if p.volume and p.is_copied_by(schedule)}
    return gaps(every, saved, next_paths(schedule))


def inclusion(place: WorkloadPlace, schedule: BackupSchedule) -> str:
    """Return the command that makes the schedule copy a static volume that it selects, or ""."""
    claim = place.claim if place.copyable else None
    if claim is None or not selects(schedule, place.namespace, claim.metadata.labels):
        return ""
    needed = []
    if not place.is_data():
        needed.append(back_up_command(claim.key))
    if not schedule.saves_folders():
        needed.append(schedule.folders_command())
    return " && ".join(needed)


def lack(schedule: BackupSchedule, place: WorkloadPlace, as_path: bool) -> str:
    """Return the `sentence` about one of the schedule's gaps, with the command that closes it."""
    remedy = inclusion(place, schedule)
    gap = sentence(place, as_path)
    return f"{gap}; to include it: {remedy}" if remedy else gap


def is_copyable(volume: PersistentVolume) -> bool:
    """Return whether it is a static volume in a directory that a backup can save."""
    kind = volume.spec.host_path.type or "" if volume.spec.host_path else ""
    if not (volume.is_folder() and volume.node()) or kind.startswith(("File", *_NOT_FILES)):
        return False
    return not _SYSTEM.fullmatch(volume.data_path())


def back_up_command(claim: ObjectKey) -> str:
    return str(command("annotate", claim, f"{BACK_UP}=true", "--overwrite"))


def sentence(place: WorkloadPlace, as_path: bool) -> str:
    how = "saved as a path, which is not crash-consistent" if as_path else "left out"
    waived = " (waived)" if place.waived else ""
    return f"{place.title()} is {how}{waived}"


def _each_once(found: list[WorkloadPlace]) -> list[WorkloadPlace]:
    """A project's folder that has been waived is mounted by its path, and its earlier claim stays.
    The two are one place, which has the claim's copies and the users of the path."""
    waived = {(p.namespace, p.node, p.path): p for p in found if p.kind == FOLDER and p.waived}
    others = []
    for place in (p for p in found if not (p.kind == FOLDER and p.waived)):
        is_unused = place.is_of_project() and not place.users
        same = waived.pop((place.namespace, place.node, place.path), None) if is_unused else None
        others.append(evolve(place, users=same.users) if same else place)
    return [*others, *waived.values()]


def _is_waived(place: WorkloadPlace, snapshot: Snapshot) -> bool:
    def is_named(policy: WorkloadPolicy) -> bool:
        tops = (f"{name.rstrip('/')}/" for name in policy.spec.unprotected or ())
        return any(f"{own}/".startswith(top) for top in tops for own in names if own)

    names = place.name, place.path, *(volume.data_path() for volume in place.stale)
    found = list(filter(is_named, snapshot.list(WorkloadPolicy, place.namespace)))
    users = (user for key in place.users if (user := snapshot.find(key)) is not None)
    return bool(found) and all(
        any(p.selects((u.metadata.controller_ref() or u.key).kind, _labels(u)) for p in found)
        for u in users
    )


def _template(owner: Object) -> PodTemplateSpec | None:
    if isinstance(owner, CronJob):
        return owner.spec.job_template.spec.template
    return owner.template() if isinstance(owner, Workload) else None


def _labels(user: Object) -> StrMap:
    return (_template(user) or user).metadata.labels


def _pods(owner: Object, snapshot: Snapshot) -> Iterable[Pod]:
    if isinstance(owner, Pod):
        return (owner,)
    uid = owner.metadata.uid or ""
    between = (each for cls in (ReplicaSet, Job) for each in snapshot.owned(cls, uid))
    return (p for each in (owner, *between) for p in snapshot.owned(Pod, each.metadata.uid or ""))


def _specs(
    snapshot: Snapshot, only: Object | None, namespace: str | None
) -> Iterator[tuple[ObjectKey, PodSpec, str, list[WorkloadPlace]]]:
    """Yield the workload, spec, node and image volumes of each pod, and of each template. A
    workload that has no pod at present still has its data."""
    for pod in snapshot.list(Pod, namespace) if only is None else _pods(only, snapshot):
        paths = unkept_paths({c.type: c.message or "" for c in pod.status.conditions})
        if is_one_off(pod):  # A folder that it was given, as for a dump, is not the project's data.
            claimed = tuple(v for v in pod.spec.volumes if v.persistent_volume_claim)
            yield pod.key, evolve(pod.spec, volumes=claimed), pod.spec.node_name or "", []
        elif pod.spec.volumes or paths:
            owner, node = workload_of(pod, snapshot), pod.spec.node_name or ""
            top = (owner and workload_of(owner, snapshot)) or owner or pod
            here = WorkloadPlace(namespace=pod.key.namespace, kind=IMAGE, name="", node=node)
            yield top.key, pod.spec, node, [evolve(here, name=path) for path in paths]
    kinds: tuple[type[Object], ...] = (*WORKLOADS.values(), CronJob)
    workloads = (workload for cls in kinds for workload in snapshot.list(cls, namespace))
    for each in workloads if only is None else (only,):
        if (template := _template(each)) and not each.metadata.controller_ref():
            spec = template.spec
            node = spec.node_name or spec.node_selector.get("kubernetes.io/hostname", "")
            yield each.key, spec, node, []


def _written(
    namespace: str, spec: PodSpec, node: str, grants: list[Grant]
) -> Iterator[WorkloadPlace]:
    volumes = {volume.name: volume for volume in spec.volumes}
    for mount in (m for container in spec.every_container for m in container.volume_mounts):
        if mount.read_only or (volume := volumes.get(mount.name)) is None:
            continue
        if (claim := volume.persistent_volume_claim) and not claim.read_only:
            yield WorkloadPlace(namespace=namespace, kind=CLAIM, name=claim.claim_name)
        elif (nfs := volume.nfs) and not nfs.read_only:
            name, path = f"{nfs.server}:{nfs.path}", nfs_path(grants, nfs.server, nfs.path)
            yield WorkloadPlace(namespace=namespace, kind=SHARE, name=name, path=path)
        elif (host := volume.host_path) and host.type not in _NOT_FILES:
            path = normal_path(f"{host.path}/{mount.sub_path or ''}")
            if not _SYSTEM.fullmatch(path):
                yield WorkloadPlace(
                    namespace=namespace, kind=FOLDER, name=path, node=node, path=path
                )


def _of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> WorkloadPlace:
    place = WorkloadPlace(
        namespace=claim.key.namespace, kind=CLAIM, name=claim.key.name, claim=claim
    )
    copies = (c for c in known_copies.of(claim, snapshot) if c.kind == REPLICA)
    newest = max((c.time for c in copies if c.time and c.is_usable()), default=None)
    place = evolve(place, volume=claim.spec.volume_name or "", replicated_at=newest)
    if (volume := snapshot.get(PersistentVolume, "", place.volume)) is None:
        return place
    place = evolve(place, copyable=is_copyable(volume))
    nodes = (node for node in snapshot.list(Node) if volume.node() in ("", node.key.name))
    report = next(filter(None, (report_on(node, volume) for node in nodes)), None)
    path = volume.data_path() or (report and report.path)
    former = [v for v in claims.every_volume_of(claim, snapshot) if v.epoch() < volume.epoch()]
    return evolve(
        place,
        kind=SHARE if volume.is_shared() else CLAIM if volume.is_provisioned() else STATIC,
        node=volume.node(),
        path=normal_path(path) if path else "",
        size_bytes=report.used_bytes if report else None,
        stale=tuple(v for v in former if v.is_folder() and v.node() and is_home(v, claim)),
    )
