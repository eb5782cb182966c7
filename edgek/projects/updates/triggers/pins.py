"""Decides what a node adds to a workload's record of digests (`api/stored/digests.py`). Pure.

No digest is recorded for an image that is named localhost/..., has the pull policy Never or is run
only by a Job. `rollout restart` with Always fetches the tag as an update, unless one of its images
is undone. Once the policy is deleted the tags decide again, unless the workload was ever updated or
has restore points.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.workloadpolicy import RESTORE
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.stored import digests
from edgek.api.stored.digests import Digests
from edgek.api.stored.update_record import OFF, PASSED, group_of, update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for, rollback_of, takes_points
from edgek.projects.updates.probation import pods_of, stored_templates, template_id

OLD_MAX = 10  # entries that no template needs any more: for an undo, and to remove their images
Ran = Mapping[str, tuple[str, Sequence[str]]]  # by image as written: its id and its digests


def with_pod_digests(
    workload: Workload,
    pod: Pod,
    ran: Ran,
    snapshot: Snapshot,
    node: str,
    architecture: str,
    labels: Mapping[str, str] | None = None,
) -> Workload:
    """Return the workload with the digests and image ids that this pod ran added to its record. A
    tag that was never updated is unpinned when no policy pins it any more. `labels` has the
    versions of the host's images, by id."""
    old = digests.record_of(workload)
    annotations = workload.metadata.annotations
    is_asked = policy_for(workload, "images", snapshot) or takes_points(workload, snapshot)
    if not (old.count or digests.FIRST in annotations or is_asked):
        rest = {
            key: text for key, text in annotations.items() if not key.startswith(digests.PREFIX)
        }
        return evolve(workload, metadata=evolve(workload.metadata, annotations=rest))
    first = dict(old.first)
    taken = dict(old.taken)
    ids = dict(old.ids)
    proven = dict(old.proven)
    pinned = digests.run_by(pod, old)
    update = update_of(workload)
    versions = dict(old.versions)
    current, others = pods_of(workload, snapshot)
    is_proven = podstate.is_ready(pod) and (update is None or update.state in (PASSED, OFF))
    is_proven = is_proven and any(each.key == pod.key for each in current)
    for image, key in digests.keys_of(pod).items():
        image_id, ran_digests = ran.get(image, ("", ()))
        if ran_digests and image not in pinned:
            pinned[image] = first[key] = list(ran_digests)
        if set(ran_digests).isdisjoint(pinned.get(image, ())):
            continue
        digest = pinned[image][0]
        ids.setdefault(f"{architecture} {digest}", image_id)
        if labels and labels.get(image_id):
            versions.setdefault(digest, labels[image_id])
        is_start = image not in proven and pinned[image] == first.get(key)
        if (is_proven or is_start) and proven.get(image, [""])[-1] != digest:
            proven[image] = [*proven.get(image, ())[-1:], digest]
        if is_proven and key != image:  # The template may lose its restart, or its pull policy.
            taken[image] = digest
    new = evolve(old, first=first, taken=taken, ids=ids, proven=proven, versions=versions)
    good = update.templates() if update else []
    templates: tuple[Pod | PodTemplateSpec, ...]
    templates = (wanted(workload), *good, *_restorable(workload, snapshot), pod, *current, *others)
    new = _pruned(new, {key for each in templates for key in digests.keys_of(each).values()})
    return workload if new == old else digests.with_record(workload, new, node)


def _restorable(workload: Workload, snapshot: Snapshot) -> list[PodTemplateSpec]:
    """Return the earlier templates that an undo can bring back together with their data.

    They keep their digests, because their tags may refer to other images by then."""
    if group := group_of(workload):
        stored = stored_templates(workload, snapshot)
        return [
            each
            for each in stored
            if f"{workload.metadata.uid} {template_id(each)}" in group.earlier
        ]
    rule = rollback_of(workload, snapshot)
    return stored_templates(workload, snapshot) if rule and rule.data == RESTORE else []


def _pruned(record: Digests, keys: set[str]) -> Digests:
    """Forget the images that nothing names any more, so that they are resolved anew."""
    images = {key.partition(" ")[0] for key in keys}
    spare = (k for k in {**record.first, **record.taken} if k.partition(" ")[0] in images)
    keys = keys | images | {*[key for key in spare if key not in keys][-OLD_MAX:]}
    first = {key: found for key, found in record.first.items() if key in keys}
    taken = {key: digest for key, digest in record.taken.items() if key in keys}
    proven = {image: last for image, last in record.proven.items() if image in images}
    used = {*taken.values(), *(d for each in (*first.values(), *proven.values()) for d in each)}
    dropped = [key for key in record.ids if key.partition(" ")[2] not in used][:-OLD_MAX]
    ids = {key: id for key, id in record.ids.items() if key not in dropped}
    failed = {image: each for image, each in record.failed.items() if image in images}
    versions = {digest: text for digest, text in record.versions.items() if digest in used}
    record = evolve(record, failed=failed, versions=versions)
    return evolve(record, first=first, taken=taken, proven=proven, ids=ids)
