"""Lists the data that a project's next restore point includes and omits. The functions are pure.

The owner's choices are in the `restorePoints` of the namespace's WorkloadPolicies. They change
nothing about backups, replicas or their warnings.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import PurePosixPath

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint
from edgek.api.kinds.workloadpolicy import PolicyRestorePoints, WorkloadPolicy
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import PodSpec
from edgek.api.stored import digests
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.storage import places
from edgek.controllers.storage.places import WorkloadPlace
from edgek.controllers.workloads import snapshots
from edgek.projects.project import updatable
from edgek.projects.updates import history
from edgek.projects.updates.attempts import data_kinds
from edgek.util.classes import frozen

_WHY_NO_CLAIM = {
    places.FOLDER: "it is not a claim",
    places.SHARE: "it is on a file server",
    places.IMAGE: "it ends with its container",
}


@frozen
class Covered:
    """A claim that the restore point includes."""

    place: WorkloadPlace
    volume: PersistentVolume
    left_out: tuple[str, ...] = ()  # sub-folders, relative to the volume's root

    @property
    def name(self) -> str:
        return self.place.name


@frozen
class OmittedPlace:
    """A place with data that the restore point omits, and why."""

    place: WorkloadPlace
    why: str
    is_accepted: bool = False  # The owner has left it out or waived it.
    is_once: bool = False  # That answer holds for this point alone.
    is_library: bool = False  # It seems to hold media, which no version migrates.

    @property
    def name(self) -> str:
        return self.place.name

    def sentence(self) -> str:
        """Return the place and the reason, to follow "the restore point lacks"."""
        return f"{self.place.title()}, because {self.why}"


@frozen
class Coverage:
    """The data that a restore point would include and omit if it were taken now."""

    claims: tuple[Covered, ...]
    lacks: tuple[OmittedPlace, ...]

    def left_out(self, claim: str) -> tuple[str, ...]:
        """Return the sub-folders that the claim's snapshot omits."""
        return next((covered.left_out for covered in self.claims if covered.name == claim), ())

    def omitted_names(self, taken: Collection[str] | None = None) -> tuple[str, ...]:
        """Return the names of the places that the point omits, if it includes the claims `taken`.

        By default it includes every claim that it can."""
        names = {lack.name for lack in self.lacks}
        if taken is not None:
            names.update(covered.name for covered in self.claims)
            names.difference_update(taken)
        return tuple(sorted(names))

    def unanswered(self) -> list[OmittedPlace]:
        """Return the omissions that keep a new version from starting until they are accepted."""
        return [lack for lack in self.lacks if not (lack.is_accepted or lack.is_library)]


def of(namespace: str, snapshot: Snapshot) -> Coverage:
    """Return the coverage of the project's next point, whether it runs, is stopped or is down.

    A claim that is only read, or has no volume yet, counts as neither included nor omitted."""
    kept = left_out(namespace, snapshot)
    once = _left_out_once(namespace, snapshot)
    claims = []
    lacks = []
    for place in _written_places(namespace, snapshot):
        volume = update_marks.volume_named(namespace, place.name, snapshot.find)
        if place.claim is not None and volume is None:
            continue
        if place.waived:
            lacks.append(OmittedPlace(place, "it is waived", is_accepted=True))
        elif place.name in kept:
            lacks.append(OmittedPlace(place, "it is left out", is_accepted=True))
        elif place.name in once:
            lacks.append(
                OmittedPlace(place, "it is left out this once", is_accepted=True, is_once=True)
            )
        elif volume is None:
            is_library = data_kinds.is_library(place, snapshot)
            lacks.append(OmittedPlace(place, _WHY_NO_CLAIM[place.kind], is_library=is_library))
        elif why := snapshots.why_fixed(volume, snapshot):
            lacks.append(OmittedPlace(place, why))
        else:
            claims.append(Covered(place, volume, sub_folders(place.name, kept)))
    return Coverage(tuple(claims), tuple(lacks))


def left_out(namespace: str, snapshot: Snapshot) -> set[str]:
    """Return the places, and the sub-folders as CLAIM/PATH, that the owner always leaves out."""
    return {
        name
        for answers in _restore_point_settings(namespace, snapshot)
        for name in answers.leave_out
    }


def sub_folders(claim: str, names: Collection[str]) -> tuple[str, ...]:
    """Return the outermost sub-folders of the claim among the names, relative to its root."""
    prefix = f"{claim}/"
    paths = {PurePosixPath(name.removeprefix(prefix)) for name in names if name.startswith(prefix)}
    return tuple(sorted(str(path) for path in paths if paths.isdisjoint(path.parents)))


def next_point_id(namespace: str, snapshot: Snapshot) -> str:
    """Return the id of the project's next point, to which `--leave-out --once` is tied.

    It changes when a point is taken, and when the project asks for other images."""
    return _id_after(snapshot.list(RestorePoint, namespace), namespace, snapshot)


def _id_after(points: Iterable[RestorePoint], namespace: str, snapshot: Snapshot) -> str:
    newest = max(map(_taken_at, points), default=0.0)
    images = set[str]()
    for workload in updatable(snapshot, namespace):
        template = digests.stamped(workload).template()
        images.update(container.image or "" for container in template.spec.every_container)
        images.update(template.metadata.annotations.get(digests.STAMP, "").split())
    return short_hash(newest, sorted(images), length=10)


def _taken_at(point: RestorePoint) -> float:
    return times.to_epoch(point.spec.taken_at) if point.spec.taken_at else 0.0


def _open_occasions(namespace: str, snapshot: Snapshot) -> Iterator[str]:
    """Yield the ids for which an answer with --once still holds.

    A change that adds a service and updates another takes a point for each, so its answer lasts
    while an image waits that the newest point was not taken for."""
    yield next_point_id(namespace, snapshot)
    own = history.of(namespace, snapshot)
    points = sorted(snapshot.list(RestorePoint, namespace), key=_taken_at)
    if own is None or not points or not points[-1].spec.next_images:
        return
    # An added service has its entry at once, but its image's id only after its first start.
    ran = (image for entry in own.spec.workloads for image in entry.images if image.ids)
    settled = (*ran, *history.started(own), *history.undone(own), *points[-1].spec.next_images)
    for workload in (it for it in updatable(snapshot, namespace) if it.desired()):
        template = digests.stamped(workload).template()
        for image in history.images_in(template, digests.record_of(workload)):
            if not history.is_among(image, settled):
                yield _id_after(points[:-1], namespace, snapshot)
                return


def _restore_point_settings(namespace: str, snapshot: Snapshot) -> list[PolicyRestorePoints]:
    policies = snapshot.list(WorkloadPolicy, namespace)
    return [policy.spec.restore_points for policy in policies if policy.spec.restore_points]


def _left_out_once(namespace: str, snapshot: Snapshot) -> set[str]:
    """Return the places that the owner has left out of the next point alone."""
    names = set[str]()
    for answers in _restore_point_settings(namespace, snapshot):
        if answers.leave_out_once and answers.occasion in [*_open_occasions(namespace, snapshot)]:
            names.update(answers.leave_out_once)
    return names


def _written_places(namespace: str, snapshot: Snapshot) -> list[WorkloadPlace]:
    """Return the project's places, without the claims that it only reads.

    For a project that is down, its history says how the places were mounted."""
    specs = _specs_before_down(namespace, snapshot)
    written = {p.name: p for spec in specs for p in places.written_by(namespace, spec)}
    sources = (volume.persistent_volume_claim for spec in specs for volume in spec.volumes)
    only_read = {source.claim_name for source in sources if source} - written.keys()
    present = []
    for place in places.of(snapshot, namespace=namespace):
        written.pop(place.name, None)
        is_only_read = place.read_only if place.users else place.name in only_read
        if not is_only_read:
            present.append(place)
    return present + [place for place in written.values() if place.kind != places.CLAIM]


def _specs_before_down(namespace: str, snapshot: Snapshot) -> list[PodSpec]:
    """Return the pod specs that the project last ran, if none of those workloads exists now."""
    history = snapshot.get(ProjectHistory, namespace, HISTORY)
    versions = history.spec.workloads if history else ()
    keys = (ObjectKey(version.kind, namespace, version.name) for version in versions)
    if any(map(snapshot.find, keys)) or any(updatable(snapshot, namespace)):
        return []
    return [version.template.spec for version in versions]
