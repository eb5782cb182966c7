"""Finds the local images that stored workloads will ask for, whether or not they have a pod now.

A host cannot know whether a registry will still have such an image, or be in reach. It is pure.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from edgek.api.kinds import pod_state
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.replicaset import ReplicaSet
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.meta import Object
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.relations.revisions import REVISION
from edgek.api.stored import digests
from edgek.api.stored.update_record import update_of, wanted
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.writes import number_in
from edgek.controllers.workloads.history import template_of
from edgek.host.runtime.image_names import BY_DIGEST, as_id, meanings
from edgek.host.runtime.model import StoredImage
from edgek.images.gc import ReasonToKeep
from edgek.projects.updates import history


def of(snapshot: Snapshot, stored: Sequence[StoredImage], me: str) -> dict[str, ReasonToKeep]:
    """Return the need for each of the stored images that has one, by its id."""
    local = _Local(stored)
    users = defaultdict[str, set[str]](set)
    asked_for = set[str]()
    for owner in _owners(snapshot):
        present = local.ids_of(owner, list(_templates(owner)))
        asked_for |= present
        for id in present | local.ids_of(owner, _last_revisions(owner, snapshot)):
            users[id].add(str(owner.key))
    for pod in snapshot.list(Pod):
        node = pod.spec.node_name
        if pod_state.is_ready(pod) and node != me and node not in snapshot.presence.away:
            asked_for -= local.ids_of(top_workload(pod, snapshot) or pod, [_template_of(pod)])
    return {id: ReasonToKeep(tuple(sorted(keys)), id in asked_for) for id, keys in users.items()}


class _Local:
    """This host's images, by everything that a template can call them."""

    def __init__(self, stored: Sequence[StoredImage]) -> None:
        self._all = [image.id for image in stored]
        self._ids = dict[str, str]()
        for image in stored:
            own_digests = (name.partition("@")[2] for name in image.digests)
            self._ids |= dict.fromkeys((image.id, *image.names, *own_digests), image.id)

    def ids_of(self, owner: Object, templates: Sequence[PodTemplateSpec]) -> set[str]:
        record = digests.record_of(owner)
        versions = (v for template in templates for v in history.images_in(template, record))
        return {id for version in versions for id in self._matching(version)}

    def _matching(self, version: ImageVersion) -> list[str]:
        """A tag counts only while this host lacks the image that the workload is pinned to."""
        pinned = (*version.ids, *version.digests, *(BY_DIGEST + each for each in version.digests))
        for names in (pinned, meanings(version.image)):
            if found := [self._ids[name] for name in names if name in self._ids]:
                return found
        start = as_id(version.image)
        return [id for id in self._all if start and id.startswith(start)]


def _owners(snapshot: Snapshot) -> Iterator[Object]:
    """Yield the objects that may still start a container, without a Deployment's revisions."""
    kinds: tuple[type[Object], ...] = (*WORKLOADS.values(), CronJob, Pod)
    for cls in kinds:
        for obj in snapshot.list(cls):
            is_part = isinstance(obj, Pod | ReplicaSet) and obj.metadata.controller_ref()
            if not is_part and not _has_ended(obj):
                yield obj


def _has_ended(obj: Object) -> bool:
    if isinstance(obj, Job):
        ends = (c for c in obj.status.conditions if c.type in ("Complete", "Failed"))
        return any(condition.status == "True" for condition in ends)
    return isinstance(obj, Pod) and pod_state.is_terminal(obj)


def _templates(owner: Object) -> Iterator[PodTemplateSpec]:
    """Yield what it asks for, what an update runs, and what a rollback would run."""
    if isinstance(owner, Pod):
        yield _template_of(owner)
    elif isinstance(owner, CronJob):
        yield owner.spec.job_template.spec.template
    elif isinstance(owner, Workload):
        yield wanted(owner)
        if update := update_of(owner):
            yield from update.templates()


def _template_of(pod: Pod) -> PodTemplateSpec:
    return PodTemplateSpec(metadata=pod.metadata, spec=pod.spec)


def _last_revisions(owner: Object, snapshot: Snapshot) -> list[PodTemplateSpec]:
    """Return the newest revision, and the one before it, to which `rollout undo` goes back."""
    uid = owner.metadata.uid or ""
    sets, others = snapshot.owned(ReplicaSet, uid), snapshot.owned(ControllerRevision, uid)
    numbered = [(number_in(each, REVISION) or 0, each.template()) for each in sets]
    numbered += [(each.revision, template_of(each)) for each in others]
    numbered.sort(key=lambda pair: pair[0])
    return [template for _, template in numbered[-2:]]
