"""Applies edits that change no image while an update is still waiting. The functions are pure."""

from __future__ import annotations

from edgek.api.pod import PodTemplateSpec
from edgek.api.stored import digests
from edgek.api.stored.group_record import FETCHING
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.writes import with_annotations
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.util.classes import evolve


def apply_early(
    plan: Attempt, waiting: Attempt, snapshot: Snapshot, *, is_stuck: bool
) -> Attempt | None:
    """Return the plan with the edits that need not wait for the update's new images applied to its
    good templates, or None if there are none.

    An edit skips the probation of a rollback policy only if the update `is_stuck`."""
    if waiting.group.phase != FETCHING or plan.keeps_images():
        return None
    recorded = {part.uid: part for part in waiting.parts}
    parts = []
    for part in plan.parts:
        may_pass = is_stuck or not policy_for(part.workload, "rollback", snapshot)
        is_running = part.workload.desired() and history.takes_points(part.workload, snapshot)
        before = recorded.get(part.uid)
        parts.append(_with_edit(part, before) if before and may_pass and is_running else part)
    return None if parts == list(plan.parts) else evolve(plan, parts=parts)


def _with_edit(part: AttemptMember, before: AttemptMember) -> AttemptMember:
    """Return the member with its edit applied to the images that run, if it has such an edit.

    An edit that came together with a new image is meant for that image, and so are its mounts."""
    edited = _with_images_of(part.good, part.new)
    if probation.is_same(edited, part.good) or digests.keys_of(edited) != digests.keys_of(
        part.good
    ):
        return part
    if edited == part.new:
        return evolve(part, good=edited)
    is_later = (
        part.revision != before.revision and _with_images_of(before.new, part.new) == part.new
    )
    if is_later and _mount_paths(before.good) <= _mount_paths(before.new):
        return evolve(part, good=edited)
    return part


def _with_images_of(source: PodTemplateSpec, template: PodTemplateSpec) -> PodTemplateSpec:
    """Return the template with the image names and stamped digests of `source`."""
    images = {c.name: c.image for c in source.spec.every_container if c.image}
    stamp = {digests.STAMP: source.metadata.annotations.get(digests.STAMP)}
    stamped: PodTemplateSpec = with_annotations(digests.with_images(template, images), stamp)
    return stamped


def _mount_paths(template: PodTemplateSpec) -> set[str]:
    return {mount.mount_path for c in template.spec.every_container for mount in c.volume_mounts}
