"""Reads and writes a ProjectHistory: which images have run on the data, and which are undone.

Each image is an annotation of its own, so the sides of a partition lose none. The module is pure.

The history outlasts `down` and `delete -f`, and backups have it. An administrator can delete it
once the project has no restore points. Deleting the services and their claims forgets their
versions, so any that was not undone then starts without a probation.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

import orjson

from edgek.api import records
from edgek.api.kinds.restorepoint import HISTORY, ImageVersion, ProjectHistory, WorkloadVersion
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import PodTemplateSpec
from edgek.api.stored import digests
from edgek.api.stored.digests import Digests
from edgek.api.stored.group_record import PROBATION, Group
from edgek.api.stored.point_requests import attempt_of, decode_image
from edgek.api.stored.update_record import OFF, as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers import policies
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.classes import asdict, frozen

# "POINT REASON", once no failure may rewind the project to that point.
NO_REWIND = f"{records.PREFIX}no-rewind"
STARTED = f"{records.PREFIX}started-"  # followed by a hash of the image's name
UNDONE = f"{records.PREFIX}undone-"  # followed by a hash of the image
OVERTAKEN = f"{records.PREFIX}overtaken-"  # followed by a hash of the service's name
# The `Group.gaps` of the data, one in each line: on a point, and on a history that came without its
# attempts from another cluster.
GAPS = f"{records.PREFIX}gaps"

takes_points = policies.takes_points


@frozen(kw_only=True)
class Overtaken:
    """Records that a service's next image has run on the data before the service was updated."""

    service: str
    old: ImageVersion
    new: ImageVersion
    point: str = ""  # the restore point from before that, if one was taken

    @property
    def key(self) -> str:
        """The name of the annotation that stores this record."""
        return OVERTAKEN + short_hash(self.service, length=12)

    def text(self) -> str:
        """Return this record as JSON, for its annotation."""
        images = {"old": asdict(self.old), "new": asdict(self.new)}
        return orjson.dumps({"service": self.service, "point": self.point, **images}).decode()


def gaps_in(holder: Object) -> tuple[str, ...]:
    """Return the spans that restores have cut out of the data of a point or a history."""
    attempt = attempt_of(holder) if isinstance(holder, ProjectHistory) else None
    if attempt and attempt.group:
        return attempt.group.gaps
    return tuple(holder.metadata.annotations.get(GAPS, "").splitlines())


def of(namespace: str, snapshot: Snapshot) -> ProjectHistory | None:
    """Return the project's history, if it has one."""
    return snapshot.get(ProjectHistory, namespace, HISTORY)


def entry_of(key: ObjectKey, snapshot: Snapshot) -> WorkloadVersion | None:
    """Return the history's entry for a workload, which may have been deleted."""
    history = of(key.namespace, snapshot)
    entries = history.spec.workloads if history else ()
    return next((entry for entry in entries if entry.key_in(key.namespace) == key), None)


def is_edited_file(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether a change of the workload is a mere edit of a Compose file, with no rollback
    policy and no `edgek update`."""
    is_asked = policies.policy_for(workload, "rollback", snapshot) or digests.is_taken(workload)
    return takes_points(workload, snapshot) and not (is_asked or _wants_moved_tag(workload))


def _wants_moved_tag(workload: Workload) -> bool:
    """Return whether a tag's new digest is still untested, even if the file was edited since."""
    update = update_of(workload)
    if not (update and update.good):
        return False
    before = digests.run_by(update.good, digests.record_of(workload))
    after = digests.every(workload)
    common = before.keys() & after.keys() & set(digests.pullable(update.good))
    return any(before[image] != after[image] for image in common)


def running(workload: Workload, snapshot: Snapshot) -> PodTemplateSpec:
    """Return the template that last ran on the data, whatever the spec has asked for since."""
    update = update_of(workload)
    if update and update.good and not update.is_open and takes_points(workload, snapshot):
        return update.good
    entry = inherited_entry(workload, snapshot)
    return entry.template if entry else as_run(workload).template()


def inherited_entry(workload: Workload, snapshot: Snapshot) -> WorkloadVersion | None:
    """Return the history's entry for a service that has no good template of its own yet.

    A service that was adopted again has run under Docker meanwhile, so its entry is outdated."""
    update = update_of(workload)
    has_own = update is not None and update.good is not None and update.state != OFF
    if has_own or not takes_points(workload, snapshot):
        return None
    entry = entry_of(workload.key, snapshot)
    is_adopted = digests.FIRST in workload.metadata.annotations
    return None if entry and is_adopted and entry.uid != workload.metadata.uid else entry


def images_in(template: PodTemplateSpec, record: Digests) -> tuple[ImageVersion, ...]:
    """Return the digests and ids of the template's images, as `record` has pinned them."""
    pinned = digests.run_by(template, record)
    images = []
    for name in sorted(digests.names_in(template)):
        own = pinned.get(name) or name.split("@")[1:]
        ids = {}
        for key, image_id in sorted(record.ids.items()):
            architecture, _, digest = key.partition(" ")
            if digest in own:
                ids[architecture] = image_id
        image = ImageVersion(
            image=name,
            digests=tuple(own),
            ids=tuple(ids.values()),
            architectures=tuple(ids),
            version=next(filter(None, map(record.versions.get, own)), None),
        )
        images.append(image)
    return tuple(images)


def is_same(a: ImageVersion, b: ImageVersion) -> bool:
    """Return whether two images share a digest or an id. If one has neither, the names decide."""
    of_a = {*a.digests, *a.ids}
    of_b = {*b.digests, *b.ids}
    return bool(of_a & of_b) if of_a and of_b else a.image == b.image


def is_among(image: ImageVersion, others: Iterable[ImageVersion]) -> bool:
    """Return whether one of the others is the same image."""
    return any(is_same(image, other) for other in others)


def started(history: ProjectHistory) -> list[ImageVersion]:
    """Return, for each image name, the image that last started on the project's data."""
    return list(_images(history, STARTED).values())


def undone(history: ProjectHistory) -> list[ImageVersion]:
    """Return the images that were rolled back, and may not start until a person retries them."""
    return list(_images(history, UNDONE).values())


def overtaken(holder: Object) -> list[Overtaken]:
    """Return the `Overtaken` records of a history or a restore point."""
    annotations = sorted(holder.metadata.annotations.items())
    docs = (orjson.loads(text) for key, text in annotations if key.startswith(OVERTAKEN))
    return [
        Overtaken(
            service=doc["service"],
            old=decode_image(doc["old"]),
            new=decode_image(doc["new"]),
            point=doc["point"],
        )
        for doc in docs
    ]


def has_run(history: ProjectHistory, image: ImageVersion) -> bool:
    """Return whether the image has run on the project's present data."""
    good = (each for entry in history.spec.workloads for each in entry.images)
    return is_among(image, (*good, *started(history)))


def is_undone(history: ProjectHistory, image: ImageVersion) -> bool:
    """Return whether the image was undone, and nobody has retried it."""
    return is_among(image, undone(history))


def substitute_for(history: ProjectHistory, name: str) -> ImageVersion | None:
    """Return the image of the same repository that a service runs, if this name is undone."""
    if not is_undone(history, ImageVersion(image=name)):
        return None
    good = (each for entry in history.spec.workloads for each in entry.images)
    related = (each for each in good if _repository(each.image) == _repository(name))
    return min(related, key=lambda each: each.image != name, default=None)


def record_start(history: ProjectHistory, image: ImageVersion) -> tuple[Write, ...]:
    """Return the write that records this image as the latest started on the project's data."""
    return edit(history, with_started(history, [image]))


def forbid_rewind(history: ProjectHistory, group: Group | None, reason: str) -> tuple[Write, ...]:
    """Return the write that forbids an automatic rollback of the group's data, if on probation."""
    if not (group and group.claims and group.phase == PROBATION):
        return ()
    return edit(history, with_annotations(history, {NO_REWIND: f"{group.snapshot} {reason}"}))


def with_started(history: ProjectHistory, images: Iterable[ImageVersion]) -> ProjectHistory:
    """Return the history with each image recorded as the latest of its name to have started."""
    for image in images:
        key = STARTED + short_hash(image.image, length=12)
        history = with_annotations(history, {key: _encode(image)})
    return history


def with_undone(history: ProjectHistory, images: Iterable[ImageVersion]) -> ProjectHistory:
    """Return the history with these images undone, and no longer among the started ones."""
    for image in images:
        key = UNDONE + short_hash(image.image, image.digests[:1] or image.ids[:1], length=12)
        history = with_annotations(without_images(history, STARTED, [image]), {key: _encode(image)})
    return history


def without_images(
    history: ProjectHistory, mark: str, images: Iterable[ImageVersion]
) -> ProjectHistory:
    """Return the history without the STARTED or UNDONE annotations of these images."""
    asked = list(images)
    # A name leads to the marks that the same image has under its other names.
    dropped = [image for image in _images(history, mark).values() if is_among(image, asked)]
    keys = (key for key, image in _images(history, mark).items() if is_among(image, dropped))
    changed: ProjectHistory = with_annotations(history, dict.fromkeys(keys))
    return changed


def _repository(name: str) -> str:
    """Return an image's name without its tag and digest."""
    path, slash, last = name.partition("@")[0].rpartition("/")
    return path + slash + last.partition(":")[0]


def _images(history: ProjectHistory, mark: str) -> dict[str, ImageVersion]:
    """Return the images in the annotations with this prefix, by the annotations' names."""
    annotations = sorted(history.metadata.annotations.items())
    return {key: _decode(text) for key, text in annotations if key.startswith(mark)}


def _encode(image: ImageVersion) -> str:
    return orjson.dumps(asdict(image)).decode()


@lru_cache(128)
def _decode(text: str) -> ImageVersion:
    return decode_image(orjson.loads(text))
