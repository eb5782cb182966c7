"""Finds the undone images that `edgek compose up` asks for, and allows them for `--retry`. Pure.

The marks end in the apply's own commit. So a retry needs no service that exists, and is then an
update like any other, with its restore point.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.answers.projects import UndoneImage
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory
from edgek.api.stored import digests
from edgek.api.stored.update_record import RETRY, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import places
from edgek.projects.updates import history
from edgek.projects.updates.records import undone, versions
from edgek.projects.updates.triggers import on_apply, on_up
from edgek.util.classes import evolve


def describe(service: Workload, snapshot: Snapshot, node: str) -> Iterator[UndoneImage]:
    """Describe each container of an applied service that does not get the image of its file."""
    project = service.key.namespace
    own = history.of(project, snapshot)
    images = _undone_images(service, snapshot, node)
    if not (own and images and service.REVISIONED):  # A Job follows the services.
        return
    last = versions.present(project, snapshot).get(service.key)
    ran = {c.name: c.image for c in last.template.spec.every_container} if last else {}
    started = {image.image for image in history.started(own)}
    # Without a digest, a tag that has also run well may be either image.
    names = {image.image for image in images if image.digests or image.image not in started}
    spec = service.template().spec
    nodes = {}
    for place in places.written_by(project, spec):
        volume = update_marks.volume_named(project, place.name, snapshot.find)
        nodes[place.name] = volume.node() if volume else ""
    for container in spec.every_container:
        name = container.image or ""
        if name in names:
            instead = ran.get(container.name) or (name if name in started else "")
            yield UndoneImage(container=container.name, image=name, instead=instead, data=nodes)


def histories(services: Iterable[Workload], snapshot: Snapshot, node: str) -> list[ProjectHistory]:
    """Return the services' histories without the marks of the images that they ask for."""
    released = dict[str, ProjectHistory]()
    for service in services:
        project = service.key.namespace
        if own := released.get(project) or history.of(project, snapshot):
            images = _undone_images(service, snapshot, node)
            released[project] = history.without_images(own, history.UNDONE, images)
    return list(released.values())


def retried(service: Workload, snapshot: Snapshot, node: str) -> Workload:
    """Return the service with records that hold nothing back, or itself if nothing was undone."""
    names = {image.image for image in _undone_images(service, snapshot, node)}
    if not (service.REVISIONED and (names or on_apply.stays_undone(service, snapshot))):
        return service
    if update := on_apply.rolled_back(service, snapshot):
        service = with_annotations(service, {RETRY: str(update.number)})
    old = digests.record_of(service)
    failed = {name: each for name, each in old.failed.items() if name not in names}
    new = evolve(old, count=old.count + 1, stand_ins={}, failed=failed)
    return digests.with_record(service, new, node)


def _undone_images(service: Workload, snapshot: Snapshot, node: str) -> list[ImageVersion]:
    """Return the images that `up` would give the service if they had not been undone."""
    own = history.of(service.key.namespace, snapshot)
    if own is None or not history.undone(own):
        return []
    known = on_up.with_known_digests(service, snapshot, node)
    newest = list(undone.next_images(known, snapshot))
    names = {image.image for image in newest}
    named = history.images_in(wanted(known), digests.record_of(known))
    # The controller holds back a tag without a digest by its name, whatever it stands for now.
    is_new = service.key not in versions.present(service.key.namespace, snapshot)
    asked = (it for it in named if it.image not in names or not (it.digests or is_new))
    return [image for image in (*newest, *asked) if history.is_undone(own, image)]
