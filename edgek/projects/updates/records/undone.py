"""Keeps rolled-back images from running on a project's data, whatever its specs name. It is pure.

A workload that is rolled back runs its good template as a whole. Once it is edited, its record of
digests gets the running image in place of each undone one, so the edit applies to that image.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.pod import PodTemplateSpec
from edgek.api.stored import digests
from edgek.api.stored.update_record import (
    RETRY,
    RETRY_UNDONE,
    ROLLED_BACK,
    update_of,
    wanted,
    without_failed_digests,
)
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.project import Project
from edgek.projects.updates import history, probation
from edgek.projects.updates.records import imports, pulled
from edgek.util.classes import evolve


class Named(NamedTuple):
    """An undone image that a spec names."""

    container: str
    image: ImageVersion
    running: ImageVersion  # what the container runs instead


def named_by(workload: Workload, snapshot: Snapshot) -> list[Named]:
    """Return the undone images that the workload's spec and updates ask for."""
    own = history.of(workload.key.namespace, snapshot)
    if own is None or not history.undone(own):
        return []
    record = digests.record_of(workload)
    plain = digests.with_record(workload, evolve(record, stand_ins={}), "")
    running = _by_container(history.running(workload, snapshot), record)
    named = []
    for container, image in _by_container(wanted(plain), record).items():
        runs = running.get(container)
        if runs and runs != image and history.is_undone(own, image):
            named.append(Named(container, image, runs))
    return named


def is_wanted(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the wanted template has an undone image."""
    names = digests.names_in(wanted(workload))
    return any(named.image.image in names for named in named_by(workload, snapshot))


def without_undone_images(workload: Workload, snapshot: Snapshot, me: str) -> Workload:
    """Return the workload with a record of digests that replaces each undone image, or the workload
    itself if nothing changes."""
    if history.of(workload.key.namespace, snapshot) is None:
        return without_failed_digests(workload, me)
    update = update_of(workload)
    is_rolled_back = update and update.fault and probation.is_current(update, workload)
    if is_rolled_back or _is_retried(workload):
        return workload
    old = digests.record_of(workload)
    new = evolve(old, stand_ins={})
    for named in named_by(workload, snapshot):
        new = _with_running_image(new, named, workload, history.running(workload, snapshot))
    if new == old:
        return without_failed_digests(workload, me)
    return digests.with_record(workload, evolve(new, count=old.count + 1, template=""), me)


def good_stamp(workload: Workload) -> str | None:
    """Return the stamp of the digests that run, if a rollback has undone only newer digests.

    No edit of its file takes those back. Asking for this stamp does, and restarts nothing.
    It compares no hashes, because a client's copy of the workload has defaults."""
    update = update_of(workload)
    if not (update and update.good and update.state == ROLLED_BACK):
        return None
    if _is_retried(workload) or (update.group and not update.group.is_over):
        return None
    stamp = update.good.metadata.annotations.get(digests.STAMP, "")
    back = digests.undone(workload, stamp, "", {})
    return stamp if back is not workload and probation.is_same(wanted(back), update.good) else None


def retry(workload: Workload, snapshot: Snapshot, me: str) -> tuple[Write, ...]:
    """Return the writes that allow the undone images of the workload and of those that update with
    it again, if a person has asked for a retry."""
    own = history.of(workload.key.namespace, snapshot)
    if own is None or not _is_retried(workload):
        return ()
    released = own
    writes = list[Write]()
    for member in Project(own.key.namespace, snapshot).affected_by_update(workload):
        new = member
        record = digests.record_of(member)
        if record.stand_ins:
            new = digests.with_record(new, evolve(record, count=record.count + 1, stand_ins={}), me)
        if member.metadata.annotations.get(RETRY) == RETRY_UNDONE:
            new = with_annotations(new, {RETRY: None})
            if failed := dict(_failed_digests(new)):
                new = digests.taken(new, failed, me)
        asked = history.images_in(wanted(new), digests.record_of(new))
        asked += tuple(next_images(new, snapshot))
        released = history.without_images(released, history.UNDONE, asked)
        writes += edit(member, new, expected=True)
    return *edit(own, released), *writes


def next_images(workload: Workload, snapshot: Snapshot) -> Iterator[ImageVersion]:
    """Yield the pulled and built images that the next `up` would take. A restore may have undone
    them after a mere `compose run`, of which the workload has no record."""
    for name in digests.keys_of(workload.template()):
        if image := pulled.latest(workload.key.namespace, name, snapshot):
            yield image
        for image_id in imports.newest(name, snapshot).values():
            yield imports.version_of(name, image_id)


def _is_retried(workload: Workload) -> bool:
    """Return whether a request of `edgek rollout retry` is open."""
    asked = workload.metadata.annotations.get(RETRY)
    update = update_of(workload)
    if update and update.state == ROLLED_BACK and asked == str(update.number):
        return True
    return asked == RETRY_UNDONE


def _failed_digests(workload: Workload) -> Iterator[tuple[str, str]]:
    """Yield each of the spec's tags that has an undone digest, with that digest."""
    for image, failed in digests.record_of(workload).failed.items():
        if image in digests.keys_of(workload.template()):
            yield image, failed[0]


def _with_running_image(
    record: digests.Digests, named: Named, workload: Workload, running: PodTemplateSpec
) -> digests.Digests:
    """Return the record of digests with the running image in place of one that is undone."""
    name = named.running.image
    if named.image.image != name:
        pair = [named.image.image, name]
        record = evolve(record, stand_ins=record.stand_ins | {named.container: pair})
        if digests.keys_of(running).get(name) == _key(workload, named):
            return record
    elif named.image.digests:
        record = evolve(record, failed=record.failed | {name: list(named.image.digests)})
    key = _key(workload, named)
    if not (key and named.running.digests):
        return record
    if name in digests.stamp_of(running):
        return evolve(record, taken=record.taken | {key: named.running.digests[0]})
    taken = {other: digest for other, digest in record.taken.items() if other != key}
    return evolve(record, taken=taken, first=record.first | {key: list(named.running.digests)})


def _key(workload: Workload, named: Named) -> str | None:
    """Return the running image's key in the record of digests, if the image is named by a tag."""
    template = digests.with_images(workload.template(), {named.container: named.running.image})
    return digests.keys_of(template).get(named.running.image)


def _by_container(template: PodTemplateSpec, record: digests.Digests) -> dict[str, ImageVersion]:
    """Return the image of each of the template's containers."""
    images = {image.image: image for image in history.images_in(template, record)}
    return {c.name: images[c.image] for c in template.spec.every_container if c.image}
