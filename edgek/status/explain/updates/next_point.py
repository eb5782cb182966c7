"""Describes what a command asks before it changes a project's version. It is pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import cast

from edgek.api.answers.projects import Lack, NextPoint, Withdrawal
from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import ImageVersion, RestorePoint
from edgek.api.kinds.workloadpolicy import KEEP
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import digests
from edgek.api.stored.group_record import PROBATION
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.controllers.storage import places
from edgek.projects.project import compose_name, updatable
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, data_kinds, project_attempts
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.points import tried_versions
from edgek.projects.updates.records import empty_points, versions
from edgek.status.explain.dry_run import AppliedSnapshot
from edgek.status.explain.volumes.unprotected import in_compose


class _Changed(AppliedSnapshot):
    """A snapshot in which `find` also returns the changed objects."""

    def find(self, key: ObjectKey) -> Object | None:
        return self._new.find(key) or super().find(key)


def describe(project: str, snapshot: Snapshot, changed: Sequence[Object] = ()) -> NextPoint:
    """Return the point's claims and unanswered lacks, as if the changed objects were stored."""
    after = cast("Snapshot", _Changed(snapshot, changed))
    covered = coverage.of(project, after)
    lacked_now = coverage.of(project, snapshot).omitted_names()
    lacks = [_lack(lack, after) for lack in covered.lacks if not lack.is_accepted]
    for lack in lacks:
        lack["isNew"] = lack["name"] not in lacked_now
    return {
        "project": project,
        "hasHistory": history.of(project, snapshot) is not None,
        "isFirst": not snapshot.has(RestorePoint, project),
        "occasion": coverage.next_point_id(project, after),
        "claims": [{"name": it.name, "node": it.volume.node()} for it in covered.claims],
        "lacks": lacks,
    }


def of_apply(objects: Sequence[Object], snapshot: Snapshot, now: float) -> Iterator[NextPoint]:
    """Describe the point of each Compose project to which the objects bring a new version."""
    for project, own in _services(objects).items():
        known = _known_images(project, snapshot)
        updated = [
            service
            for service in own
            if set(digests.names_in(service.template())) - known
            or _takes_digests(service, snapshot)
        ]
        for attempt, part in _withdrawn(own, snapshot):
            is_asked = tried_versions.needs_choice(part, attempt, snapshot, now)
            if not is_asked and tried_versions.may_have_run(part, attempt, snapshot):
                updated.append(part.workload)
        if known and not all(_keeps_data(service, snapshot) for service in updated):
            yield {**describe(project, snapshot, objects), "hasPolicy": True}


def withdrawals(objects: Sequence[Object], snapshot: Snapshot, now: float) -> Iterator[Withdrawal]:
    """Describe, for each Compose project, an old version whose data a person must choose."""
    for project, own in _services(objects).items():
        for attempt, part in _withdrawn(own, snapshot):
            if attempt.group.purpose and tried_versions.needs_choice(part, attempt, snapshot, now):
                point = attempt.group.snapshot
                yield {
                    "project": project,
                    "service": part.workload.key.name,
                    "attempt": attempt.number,
                    "point": point,
                    "caveat": empty_points.restore_warning(project, point, snapshot),
                }
                break


def _services(objects: Sequence[Object]) -> dict[str, list[Workload]]:
    """Return the Compose services among the objects, by their projects."""
    services = defaultdict[str, list[Workload]](list)
    for obj in objects:
        if isinstance(obj, Workload) and compose_name(obj):
            services[obj.key.namespace].append(obj)
    return dict(sorted(services.items()))


def _withdrawn(
    services: Sequence[Workload], snapshot: Snapshot
) -> Iterator[tuple[Attempt, AttemptMember]]:
    """Yield the members on probation to which these services of one project give their old
    versions again."""
    keys = {service.key for service in services}
    for attempt in project_attempts.open_updates(services[0].key.namespace, snapshot):
        if attempt.group.phase == PROBATION:
            parts = tried_versions.withdrawn(attempt, snapshot, services)
            yield from ((attempt, part) for part in parts if part.workload.key in keys)


def _keeps_data(service: Workload, snapshot: Snapshot) -> bool:
    """Return whether a policy says that the service's rollback needs no copy of the data."""
    policy = policy_for(service, "rollback", snapshot)
    rule = policy.spec.rollback if policy else None
    return rule is not None and rule.data == KEEP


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


def _lack(lack: coverage.OmittedPlace, snapshot: Snapshot) -> Lack:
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
        "isMedia": lack.is_library,
        "isDatabase": data_kinds.is_database(place, snapshot),
    }
