"""Blocks a service's old image once its new image has run on the data ahead of the update. Pure.

That happens in `edgek compose run`, which may have migrated the data. The history then has an
`Overtaken` mark until the service's update has passed. The mark describes the data, so each restore
point has a copy of the marks of its time, and a restore brings those back.
"""

from __future__ import annotations

from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory, RestorePoint, WorkloadVersion
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_RUN
from edgek.api.remedies.advice import UP
from edgek.api.remedies.steps import Step, Steps
from edgek.api.stored import digests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.updates import history
from edgek.projects.updates.history import Overtaken
from edgek.projects.updates.records import empty_points, pulled, versions
from edgek.util.classes import evolve


def pending(own: ProjectHistory, snapshot: Snapshot) -> list[Overtaken]:
    """Return the `Overtaken` records of the services that still have their old images."""
    marks = history.overtaken(own)
    present = versions.present(own.key.namespace, snapshot).values() if marks else ()
    return [mark for mark in marks if any(_has_old_image(version, mark) for version in present)]


def caused_by(
    pod: Pod, image: ImageVersion, own: ProjectHistory, snapshot: Snapshot
) -> Overtaken | None:
    """Return a new `Overtaken` record if the pod runs this image ahead of its service's update."""
    if any(history.is_same(image, mark.new) for mark in pending(own, snapshot)):
        return None
    namespace = own.key.namespace
    service = pod.metadata.labels.get(COMPOSE_RUN, "")
    pull = pulled.latest(namespace, image.image, snapshot)
    if not (service or (pull and history.is_same(pull, image))):
        return None
    images = dict[str, ImageVersion]()
    for version in versions.present(namespace, snapshot).values():
        images |= _images_by_service(version)
    if service in images:
        images = {service: images[service]}
    else:  # A service for migrations shares its image with the one that it serves.
        job = snapshot.get(Job, namespace, service)
        names = {image.image, *(digests.names_in(job.template()) if job else ())}
        images = {name: old for name, old in images.items() if old.image in names}
    if history.is_among(image, images.values()):
        return None
    for name, old in images.items():
        if old.digests or old.ids:
            return Overtaken(service=name, old=old, new=image)
    return None


def record(own: ProjectHistory, mark: Overtaken, point: str) -> tuple[Write, ...]:
    """Return the write that adds `mark` to the history. An earlier one's restore point is kept."""
    for earlier in history.overtaken(own):
        if history.is_same(earlier.old, mark.old):
            point = earlier.point
    return edit(own, with_annotations(own, {mark.key: evolve(mark, point=point).text()}))


def restore_marks(own: ProjectHistory, point: RestorePoint) -> tuple[Write, ...]:
    """Return the write that replaces the history's `Overtaken` records with the restore point's."""
    changes: dict[str, str | None] = {mark.key: None for mark in history.overtaken(own)}
    changes |= {mark.key: mark.text() for mark in history.overtaken(point)}
    return edit(own, with_annotations(own, changes))


def forget_finished(own: ProjectHistory, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that removes each `Overtaken` record whose old image cannot return."""
    still_old = pending(own, snapshot)
    finished = [
        mark.key
        for mark in history.overtaken(own)
        if mark not in still_old and not any(_has_old_image(it, mark) for it in own.spec.workloads)
    ]
    return edit(own, with_annotations(own, dict.fromkeys(finished))) if finished else ()


def problem(mark: Overtaken) -> str:
    """Return the message that says why the service's old image may not start again."""
    return (
        f'the new image "{mark.new.image}" has run on the data, '
        f"so the old version of {mark.service} does not start again"
    )


def steps(mark: Overtaken, namespace: str, snapshot: Snapshot) -> Steps:
    """Return the steps to finish the update, or to restore the data from before the new image.

    Their text is part of a warning's id, so it stays as it was released."""
    forward = Step("finish the update with", UP)
    if snapshot.get(RestorePoint, namespace, mark.point) is None:
        return (forward,)
    restore = empty_points.restore_command(namespace, mark.point)
    caveat = empty_points.restore_warning(namespace, mark.point, snapshot)
    return forward, Step("take back all writes since that run with", restore, caveat)


def _has_old_image(version: WorkloadVersion, mark: Overtaken) -> bool:
    """Return whether the workload's version runs `mark.service` with the image `mark.old`."""
    image = _images_by_service(version).get(mark.service)
    return image is not None and history.is_same(image, mark.old)


def _images_by_service(version: WorkloadVersion) -> dict[str, ImageVersion]:
    """Return the image of each of the version's containers, which are named after services."""
    images = {image.image: image for image in version.images}
    return {c.name: images[c.image] for c in version.template.spec.containers if c.image in images}
