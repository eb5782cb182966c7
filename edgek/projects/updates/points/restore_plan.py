"""Says what a restore of a point would rewind, or why it is refused. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command
from edgek.api.stored.update_record import as_run
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import folders
from edgek.controllers.storage import move_checks
from edgek.controllers.workloads import snapshots
from edgek.projects import wording
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import coverage, group_waits, groups
from edgek.projects.updates.attempts.group_waits import Wait
from edgek.projects.updates.records import overtaken
from edgek.util.classes import frozen

_LEFT_OUT = "is left out, so earlier versions run on its present data"


@frozen(kw_only=True)
class PointRestorePlan:
    """Describes the restore of one point, as the project is now."""

    claims: tuple[str, ...] = ()  # the names of the claims that are rewound
    workloads: tuple[ObjectKey, ...] = ()  # those that get another template. All of them restart.
    notes: tuple[str, ...] = ()  # what the restore empties, or does not put back
    refusal: str = ""
    remedy: str = ""


def named(namespace: str, name: str, snapshot: Snapshot) -> PointRestorePlan:
    """Return the plan for restoring the restore point of this name, which may not exist."""
    point = snapshot.get(RestorePoint, namespace, name)
    if point is None:
        remedy = f"`edgek project history {namespace}` lists the points"
        return PointRestorePlan(refusal=f"the project has no restore point {name}", remedy=remedy)
    return of(point, snapshot)


def of(point: RestorePoint, snapshot: Snapshot) -> PointRestorePlan:
    """Return the plan for restoring the project to this restore point."""
    namespace = point.key.namespace
    covered = coverage.of(namespace, snapshot)
    left_out = {lack.name for lack in covered.lacks if lack.is_accepted}
    rewound = list[ClaimSnapshot]()
    notes = list[str]()
    for claim in point.spec.claims:
        present = snapshot.get(PersistentVolumeClaim, namespace, claim.name)
        title = wording.claim_title(namespace, claim.name, snapshot)
        if present is None:
            notes.append(f"{title} has been deleted since, and is not brought back")
        elif claim.name in left_out:
            notes.append(f"{title} {_LEFT_OUT}")
        else:
            rewound.append(claim)
            if folders.is_removed(present, snapshot):
                back = "back empty, as it was then" if claim.size_bytes == 0 else "back"
                notes.append(f"{title} is gone: this brings it {back}, and an undo leaves it there")
            elif claim.size_bytes == 0:
                notes.append(f"this empties {present.folder() or title}, which had no data then")
            for folder in sorted(set(covered.left_out(claim.name)).difference(claim.left_out)):
                place = wording.place_name(namespace, f"{claim.name}/{folder}", snapshot)
                notes.append(f"{place} {_LEFT_OUT}")
    known = {*(claim.name for claim in point.spec.claims), *point.spec.lacks}
    for name in (claim.name for claim in covered.claims if claim.name not in known):
        title = wording.claim_title(namespace, name, snapshot)
        notes.append(f"{title} is not in the point, and keeps its present data")
    notes += (f"at this point, {overtaken.problem(mark)}" for mark in history.overtaken(point))
    refusal = next(_refusals(namespace, rewound, snapshot), group_waits.NOTHING)
    return PointRestorePlan(
        claims=tuple(claim.name for claim in rewound),
        workloads=tuple(_changed_workloads(point, snapshot)),
        notes=(*notes, *_workload_notes(point, snapshot)),
        refusal=refusal.awaited,
        remedy=refusal.remedy,
    )


def backup_notes(namespace: str, snapshot: Snapshot) -> list[str]:
    """Announce the backup that follows a restore of data, if it has other projects too."""
    active = (each.spec for each in snapshot.list(BackupSchedule) if not each.spec.suspend)
    scopes = [spec.namespaces for spec in active if namespace in (spec.namespaces or [namespace])]
    if all(scope == (namespace,) for scope in scopes):
        return []
    which = "this and other projects" if all(scopes) else "every project"
    return [f"a backup of {which} starts afterwards, and replaces no earlier one"]


def _changed_workloads(point: RestorePoint, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Yield the workloads that run another template than they did at the point."""
    templates = {(version.kind, version.name): version.template for version in point.spec.workloads}
    for workload in groups.workloads(point.key.namespace, snapshot):
        earlier = templates.get((workload.KIND, workload.key.name))
        if earlier and not probation.is_same(earlier, as_run(workload).template()):
            yield workload.key


def _workload_notes(point: RestorePoint, snapshot: Snapshot) -> Iterator[str]:
    """Yield a note on each workload that was added or removed since the point."""
    namespace = point.key.namespace
    earlier = {ObjectKey(version.kind, namespace, version.name) for version in point.spec.workloads}
    present = {workload.key for workload in groups.workloads(namespace, snapshot)}
    for key in sorted(present - earlier):
        yield f"{key.kind} {key.name} was added since, and keeps its version"
    for schedule in snapshot.list(CronJob, namespace):
        yield f"CronJob {schedule.key.name} keeps its version"
    for key in sorted(earlier):
        if key.kind != Job.KIND and snapshot.find(key) is None:
            yield f"{key.kind} {key.name} has been deleted since, and returns only with an apply"


def _refusals(namespace: str, rewound: list[ClaimSnapshot], snapshot: Snapshot) -> Iterator[Wait]:
    """Yield each reason why the restore could not be completed, with its remedy."""
    spans_hosts = len({claim.node for claim in rewound}) > 1
    for claim in rewound:
        yield from _claim_refusals(namespace, claim, snapshot, spans_hosts=spans_hosts)
    for workload in groups.workloads(namespace, snapshot):
        part = groups.part_of(workload, snapshot)
        if isinstance(workload, Deployment) and workload.spec.paused:
            yield Wait(
                f"{part.title(snapshot)} is paused",
                f"run `{command('rollout resume', workload.key)}`",
            )
        for node in sorted(pod.spec.node_name or "" for pod in part.pods(snapshot)):
            if node in snapshot.presence.away and snapshot.get(Node, "", node):
                yield group_waits.unreachable(node, namespace, snapshot)
    yield from group_waits.majority_waits(namespace, snapshot)


def _claim_refusals(
    namespace: str, claim: ClaimSnapshot, snapshot: Snapshot, *, spans_hosts: bool
) -> Iterator[Wait]:
    """Yield each reason why the claim cannot be restored from its snapshot."""
    subject = wording.claim_title(namespace, claim.name, snapshot)
    volume = update_marks.volume_named(namespace, claim.name, snapshot.find)
    without = (
        "to run the earlier versions on that claim as it is, first run "
        f"`edgek data -n {namespace} --leave-out {claim.name}`"
    )
    another = f"choose another point in `edgek project history {namespace}`"
    if volume is None:
        yield Wait(f"{subject} has no volume", f"see `edgek why pvc/{claim.name} -n {namespace}`")
    elif volume.claim_uid() != claim.uid:
        yield Wait(f"{subject} was deleted and created again since the point", without)
    elif snapshot.get(Node, "", claim.node) is None:
        remedy = f"{another}, or {without}" if spans_hosts else another
        yield Wait(f"the snapshot of {subject} was on the removed node {claim.node}", remedy)
    elif volume.node() != claim.node:
        apart = f"{subject} is on node {volume.node()} now, and its snapshot on node {claim.node}"
        move = f"edgek project move {namespace} {claim.node}"
        if spans_hosts:
            move = move_checks.command(move_checks.with_companions([volume], snapshot), claim.node)
        if claim.node in snapshot.presence.away:
            remedy = f"{another}, or bring that node back and run `{move}`"
            yield Wait(f"{apart}, which is unreachable", remedy)
        else:
            yield Wait(apart, f"first run `{move}`, or {another}")
    elif claim.node in snapshot.presence.away:
        yield group_waits.unreachable(claim.node, namespace, snapshot)
    elif why := snapshots.why_fixed(volume, snapshot):
        yield Wait(f"edgek cannot restore {subject}, because {why}", without)
