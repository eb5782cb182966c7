"""Describes a project's next restore point for the question in a terminal. It is pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import cast

from edgek.api import levels
from edgek.api.answers.projects import Lack, NextPoint
from edgek.api.cluster import Member
from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import LEVEL, ImageVersion, RestorePoint
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import digests
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.controllers.storage import places
from edgek.projects.project import compose_name, updatable
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, data_kinds
from edgek.projects.updates.records import versions
from edgek.status.explain.dry_run import AppliedSnapshot
from edgek.status.explain.unprotected import in_compose


class _Changed(AppliedSnapshot):
    """A snapshot in which `find` also returns the changed objects."""

    def find(self, key: ObjectKey) -> Object | None:
        return self._new.find(key) or super().find(key)


def describe(project: str, snapshot: Snapshot, changed: Sequence[Object] = ()) -> NextPoint:
    """Return the point's claims and unanswered lacks, as if the changed objects were stored."""
    after = cast("Snapshot", _Changed(snapshot, changed))
    covered = coverage.of(project, after)
    return {
        "project": project,
        "hasHistory": history.of(project, snapshot) is not None,
        "isFirst": not snapshot.has(RestorePoint, project),
        "occasion": coverage.next_point_id(project, after),
        "claims": [{"name": it.name, "node": it.volume.node()} for it in covered.claims],
        "lacks": [_lack(lack, after) for lack in covered.unanswered()],
    }


def of_apply(objects: Sequence[Object], snapshot: Snapshot) -> Iterator[NextPoint]:
    """Describe the point of each Compose project to which the objects bring a new version."""
    if levels.lacking(LEVEL, snapshot.list(Member)):
        return
    after = cast("Snapshot", _Changed(snapshot, objects))
    services = [obj for obj in objects if isinstance(obj, Workload) and compose_name(obj)]
    for project in sorted({service.key.namespace for service in services}):
        known = _known_images(project, snapshot)
        own = [service for service in services if service.key.namespace == project]
        pulled = [service for service in own if _takes_digests(service, snapshot)]
        new = [service for service in own if set(digests.names_in(service.template())) - known]
        if known and (new or pulled):
            has_policy = any(policy_for(service, "rollback", after) for service in new)
            is_taken = any(map(digests.is_taken, pulled))
            yield {**describe(project, snapshot, objects), "hasPolicy": has_policy or is_taken}


def _takes_digests(service: Workload, snapshot: Snapshot) -> bool:
    """Return whether the apply gives the service an image that was pulled, built or retried."""
    stored = snapshot.find(service.key)
    before = digests.record_of(stored).count if stored else 0
    return digests.record_of(service).count > before


def _known_images(project: str, snapshot: Snapshot) -> set[str]:
    """Return the names of the images that begin no update: they have run, or stay undone."""
    templates = [versions.good_template(it, snapshot) for it in updatable(snapshot, project)]
    images = list[ImageVersion]()
    if past := history.of(project, snapshot):
        templates += (entry.template for entry in past.spec.workloads)
        images += history.undone(past)
    templates += (job.template() for job in snapshot.list(Job, project))
    names = {name for template in filter(None, templates) for name in digests.names_in(template)}
    return names | {image.image for image in images}


def _lack(lack: coverage.Lack, snapshot: Snapshot) -> Lack:
    """Describe a place that the point lacks, with the way to cover it if there is one."""
    place = lack.place
    specs = data_kinds.pod_specs_using(place, snapshot)
    to_cover = ""
    if specs and all(places.is_left(place, spec) for spec in specs):
        to_cover = "apply this change with the images that run now first"
    elif place.kind == places.FOLDER:
        to_cover = in_compose(place, snapshot)
    elif place.kind == places.IMAGE:
        to_cover = "list that path under the service's `volumes`"
    return {
        "name": lack.name,
        "text": lack.sentence(),
        "toCover": to_cover,
        "isMedia": bool(specs) and all(data_kinds.is_media(place, spec) for spec in specs),
        "isDatabase": data_kinds.is_database(place, snapshot),
    }
