"""Updates workloads to their newer images in one commit, or says why not. The functions are pure.

Only the record of digests is written. The controllers do the rest, as for any new template.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.kinds.workloadpolicy import KEEP
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command
from edgek.api.stored import digests, offers
from edgek.api.stored.group_record import REVERTING
from edgek.api.stored.update_record import update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.types import Notice
from edgek.controllers.runtime.writes import edit
from edgek.controllers.workloads import snapshots
from edgek.projects import wording
from edgek.projects.project import Project, group_policy
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import group_state, group_waits, migrations
from edgek.util.classes import field, frozen


@frozen
class Taking:
    """The commit that starts an update, or the reasons against it."""

    writes: tuple[Write, ...] = ()  # They fail if one of the workloads has changed meanwhile.
    notices: tuple[Notice, ...] = ()  # one for each workload that is updated
    refusal: str = ""  # why nothing is taken
    skipped: Mapping[ObjectKey, str] = field(factory=dict)  # why these are left out
    updated: tuple[Workload, ...] = ()  # the workloads as the commit leaves them


def take(
    workloads: Iterable[Workload],
    snapshot: Snapshot,
    node: str,
    is_due: Callable[[offers.Offer], bool] = lambda _: True,
    *,
    named: bool = False,
) -> Taking:
    """Return the commit that updates the workloads to the offered images that are due.

    Annotations that the caller has added to a workload that is updated are written too. `named`
    says that a person has named each of the workloads.
    """
    writes: list[Write] = []
    notices: list[Notice] = []
    updated: list[Workload] = []
    skipped: dict[ObjectKey, str] = {}
    for workload in workloads:
        offered = offers.of(workload, failed=named)
        due = {image: offer for image, offer in offered.items() if is_due(offer)}
        undone = _undone(workload, due, snapshot)
        if not named:
            due = {image: offer for image, offer in due.items() if image not in undone}
        if not due:
            continue
        if refusal := _why_wait(workload, snapshot):
            return Taking(refusal=refusal)
        if reason := _why_skip(workload, snapshot, named=named):
            skipped[workload.key] = reason
            continue
        new = digests.taken(workload, {image: offer.digest for image, offer in due.items()}, node)
        own = history.of(workload.key.namespace, snapshot)
        if own and named:
            writes += edit(own, history.without_images(own, history.UNDONE, undone.values()))
        writes += edit(snapshot.find(workload.key) or workload, new, expected=True)
        updated.append(new)
        changes = (
            f"{image} to {offer.version or offer.digest[:19]}" for image, offer in due.items()
        )
        notices.append(Notice(workload, "Normal", "Updating", f"Updating {', '.join(changes)}"))
    refusal = "" if writes else "; ".join(f"{key}: {why}" for key, why in skipped.items())
    return Taking(tuple(writes), tuple(notices), refusal, skipped, tuple(updated))


def _undone(
    workload: Workload, offered: Mapping[str, offers.Offer], snapshot: Snapshot
) -> dict[str, ImageVersion]:
    """Return those of the offered images that the project's history has as undone, by name."""
    own = history.of(workload.key.namespace, snapshot)
    images = (ImageVersion(image=name, digests=(offer.digest,)) for name, offer in offered.items())
    return {image.image: image for image in images if own and history.is_undone(own, image)}


def _why_wait(workload: Workload, snapshot: Snapshot) -> str:
    """Return what the workload must wait for, a majority or an unfinished update, or ""."""
    for wait in group_waits.majority_waits(workload.key.namespace, snapshot):
        return f"{wait.awaited}; {wait.remedy}"
    for other in Project(workload.key.namespace, snapshot).affected_by_update(workload):
        if state := under_way(other, snapshot):
            return f"another update is under way ({state}); see `{command('why', other.key)}`"
    return ""


def _why_skip(workload: Workload, snapshot: Snapshot, *, named: bool) -> str:
    """Return why an update leaves this workload out, or ""."""
    if not named and why_only_by_name(workload):
        return why_only_by_name(workload)
    return why_unsafe(workload, snapshot)


def under_way(workload: Workload, snapshot: Snapshot) -> str:
    """Describe the state of the workload's update if that could still be undone, or return ""."""
    update = update_of(workload)
    if not (workload.desired() and probation.rule_of(workload, snapshot)):
        return ""
    if update is None or not probation.is_current(update, workload):
        return "it begins" if digests.is_taken(workload) else ""
    group = group_state.state_of(workload, snapshot)
    if group and group.phase == REVERTING:
        return "it is being rolled back"
    return "it is on probation" if update.is_open and update.good else ""


def why_only_by_name(workload: Workload) -> str:
    """Return why the workload is updated only when a person names it, with that command, or ""."""
    reason = workload.metadata.annotations.get(offers.SPARED)
    if not reason:
        return ""
    return f"it has {reason}; to update it anyway, run `{wording.update(workload)}`"


def why_unsafe(workload: Workload, snapshot: Snapshot) -> str:
    """Return why an update of this workload could not be judged or undone, with the remedy."""
    if workload.SCALES and not workload.desired():
        return f"it is stopped; run `{wording.start(workload, snapshot)}` first"
    if isinstance(workload, Deployment) and workload.spec.paused:
        return f"it is paused; run `{command('rollout resume', workload.key)}` first"
    if job := _unrepeatable_migration(workload, snapshot):
        return (
            f"the Job {job}, which it waits for, has the same image and would not run again; "
            "that needs a policy with `together: true`, and a Job without finalizers"
        )
    new = digests.taken(workload, {}, "")
    rule = probation.rule_of(new, snapshot)
    if rule is None:
        return "its update strategy is OnDelete, so nothing could undo the update"
    if not probation.has_claims(workload) or rule.data == KEEP or group_policy(workload, snapshot):
        return ""  # A group checks its data itself, and waits if it could not restore it.
    waive = "to update it without a snapshot, give it a policy with `rollback: {data: Keep}`"
    if not snapshots.restoring(new, snapshot):
        return f"restoring its data needs the strategy Recreate and `data: Restore`; {waive}"
    pods = (pod for some in probation.pods_of(workload, snapshot) for pod in some)
    update = update_of(workload)
    if not (update and update.good) and not any(map(podstate.is_ready, pods)):
        return f"it is not ready, so there is no good version to go back to; {waive}"
    return ""


def _unrepeatable_migration(workload: Workload, snapshot: Snapshot) -> str:
    """Return the name of the workload's migration Job if no update would run it again, or ""."""
    for job in snapshot.list(Job, workload.key.namespace):
        can_rerun = not job.metadata.finalizers and group_policy(workload, snapshot) is not None
        shared = migrations.shared_tags(job, workload.template())
        if not can_rerun and shared.intersection(digests.pullable(job.template())):
            return job.key.name
    return ""
