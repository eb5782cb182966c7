"""Reads the state of a group that updates as one: its members, its attempt and its data.

The functions are pure. `group_leader.py` advances an attempt, and `storage/attempts/group_work.py`
does each node's part.

A member that is added during an attempt starts, and is not rolled back. An attempt that has its
snapshots goes on even if the policy is deleted.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from edgek.api.apps import ReplicaSet
from edgek.api.core import Node
from edgek.api.duration import Duration
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import UPDATES_PREFIX, PersistentVolume
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory
from edgek.api.kinds.workloadpolicy import KEEP, KEEP_SNAPSHOTS, WorkloadPolicy
from edgek.api.pod import Pod, PodSpec, PodTemplateSpec
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.api.stored import digests
from edgek.api.stored.group_record import REVERTING, UPDATE, Group
from edgek.api.stored.update_record import (
    OFF,
    RETRY,
    Update,
    group_of,
    update_of,
    wanted,
    with_template,
)
from edgek.api.workload import Workload
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import Marks, Taken
from edgek.controllers.policies import policy_for, rollback_of
from edgek.controllers.runtime.naming import short_hash, template_hash
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import places
from edgek.controllers.workloads import deployment, history
from edgek.projects import wording
from edgek.projects.project import updatable
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import coverage, sole_host
from edgek.projects.updates.history import inherited_entry, is_edited_file, takes_points
from edgek.projects.updates.records import good_template, restored_by_hand, undone
from edgek.util.classes import evolve, frozen

COMPOSE_POLICY = "images"  # the name of the policy that makes a Compose project a group


class _Record(NamedTuple):
    """A member with the update record that a leader wrote on it."""

    workload: Workload
    update: Update
    group: Group


@frozen
class AttemptMember:
    """One member of a group in an attempt, with its last good template and its new one."""

    workload: Workload
    revision: str  # the hash of the template that it wanted then
    good: PodTemplateSpec
    new: PodTemplateSpec
    fault: str = ""  # of an earlier attempt, if it stays on `good` for that reason

    @property
    def uid(self) -> str:
        return self.workload.metadata.uid or ""

    def title(self, snapshot: Snapshot) -> str:
        """Return what messages call the member."""
        return wording.title(self.workload, snapshot)

    @property
    def changes(self) -> bool:
        """Whether the attempt gives the member another template."""
        return not probation.is_same(self.good, self.new)

    def is_tag_reverted(self, asked: PodTemplateSpec) -> bool:
        """Return whether `asked` names the good images again, in place of those being tried."""
        good = digests.names_in(self.good)
        return digests.names_in(asked) == good and not good <= digests.names_in(self.new)

    def tried(self) -> Workload:
        """Return the workload with the attempt's new template."""
        return with_template(self.workload, self.new)

    def pods(self, snapshot: Snapshot) -> list[Pod]:
        """Return the member's pods of all revisions, unless they have ended or their host is
        off."""
        pods = (pod for some in probation.pods_of(self.workload, snapshot) for pod in some)
        off = snapshot.presence.off
        return [pod for pod in pods if not (podstate.is_terminal(pod) or pod.spec.node_name in off)]

    def is_up(self, snapshot: Snapshot) -> bool:
        """Return whether the member has active pods, and all of them are available. A service that
        was down or stopped counts as up until its first pod, which waits for the update."""
        if good_template.is_awaiting_first_pod(self.workload, snapshot):
            return True
        pods = list(filter(podstate.is_active, self.pods(snapshot)))
        return bool(pods) and all(podstate.is_available(pod, 0, 0) for pod in pods)

    def passes_in_s(self, snapshot: Snapshot, now: float, at_most_s: float) -> float:
        """Return the seconds until the member passes its probation, which may be infinite.

        A member that a person has stopped counts only if it has a new template."""
        update = update_of(self.workload)
        rule = probation.rule_of(self.workload, snapshot)
        if not (update and rule and self.workload.desired()):
            return math.inf if self.changes else 0.0
        if rule.probation and rule.probation.seconds > at_most_s:
            rule = evolve(rule, probation=Duration.parse(f"{at_most_s:g}s"))
        new, old = probation.pods_of(self.tried(), snapshot)
        return probation.passes_in_s(self.workload, update, rule, new, old, snapshot, now)

    def awaits(self, *goals: str) -> set[str]:
        """Return the names of the containers that the member's new pods wait for."""
        needs = entries(self.new.metadata.annotations, DEPENDS_ON)
        return {other for _, other, goal in needs if goal in goals}


@frozen
class Attempt:
    """One try at updating a group, planned or recorded. A snapshot or a restore has no parts."""

    namespace: str
    group: Group
    parts: Sequence[AttemptMember]
    number: int = 0
    since: float = 0.0  # when its phase began
    is_whole: bool = True  # This node has the same record for all members.

    def changed(self) -> list[AttemptMember]:
        """Return the members that get another template."""
        return [part for part in self.parts if part.changes]

    def judged(self) -> list[AttemptMember]:
        """Return the members that must pass the probation."""
        return [part for part in self.parts if part.uid in self.group.judged]

    def passes_in_s(self, snapshot: Snapshot, now: float, at_most_s: float = math.inf) -> float:
        """Return the seconds until all judged members pass, if no probation exceeds `at_most_s`."""
        return max((p.passes_in_s(snapshot, now, at_most_s) for p in self.judged()), default=0.0)

    def keeps_images(self) -> bool:
        """Return whether no member gets another image or digest."""
        return all(_images(part.good) == _images(part.new) for part in self.parts)

    def pods(self, snapshot: Snapshot) -> list[Pod]:
        """Return the pods of all members that have not ended."""
        return [pod for part in self.parts for pod in part.pods(snapshot)]

    def replaced_pods(self, snapshot: Snapshot) -> list[Pod]:
        """Return the pods that this phase stops or replaces, in a group with claims."""
        keeps_unchanged = self.group.freezes and self.group.phase != REVERTING
        parts = self.changed() if keeps_unchanged else self.parts
        skipped = skipped_hosts(self, snapshot) if self.group.phase != REVERTING else set()
        pods = (pod for part in parts for pod in part.pods(snapshot))
        return [pod for pod in pods if pod.spec.node_name not in skipped]

    def awaited_jobs(self) -> set[str]:
        """Return the container names of the Jobs whose completion a member waits for."""
        return {name for part in self.parts for name in part.awaits("completed")}

    def jobs(self, snapshot: Snapshot) -> list[Job]:
        """Return the Jobs whose completion a member waits for."""
        names = self.awaited_jobs()
        jobs = snapshot.list(Job, self.namespace)
        return [job for job in jobs if names & container_names(job.template().spec)]

    def dependencies(self, part: AttemptMember, *goals: str) -> list[AttemptMember]:
        """Return the members that `part` waits for, by default to be started or healthy."""
        names = part.awaits(*(goals or ("started", "healthy")))
        return [p for p in self.parts if p.uid != part.uid and names & container_names(p.new.spec)]

    def volumes(self, snapshot: Snapshot) -> dict[str, PersistentVolume]:
        """Return the volumes of the claims that still exist, and have not been waived."""
        names = set(self.group.claims)
        find = snapshot.find
        if any(policy.spec.unprotected for policy in snapshot.list(WorkloadPolicy, self.namespace)):
            own = [p for part in self.parts for p in places.of(snapshot, part.workload) if p.claim]
            needed = {place.name for place in own if not (place.waived or place.read_only)}
            names -= {place.name for place in own if place.waived} - needed
        volumes = {
            name: update_marks.volume_named(self.namespace, name, find) for name in sorted(names)
        }
        return {name: volume for name, volume in volumes.items() if volume}

    def can_skip_node(self, node: str, snapshot: Snapshot) -> bool:
        """Return whether the node has been declared off, and holds none of the attempt's data."""
        if node not in snapshot.presence.off:
            return False
        return all(volume.node() != node for volume in self.volumes(snapshot).values())

    def hosts(self, snapshot: Snapshot) -> list[str]:
        """Return the nodes with the attempt's volumes, and then those with its pods."""
        data = sorted(volume.node() for volume in self.volumes(snapshot).values())
        pods = sorted(pod.spec.node_name or "" for pod in self.pods(snapshot))
        return [name for name in dict.fromkeys((*data, *pods)) if snapshot.get(Node, "", name)]


def current(namespace: str, policy: str, snapshot: Snapshot) -> Attempt | None:
    """Return the group's open update attempt, or else the pending one, or else the last."""
    last = recorded(namespace, policy, snapshot) if policy else None
    if not policy or (last and last.group.is_led):
        return last
    return planned(namespace, policy, snapshot) or last


def recorded(namespace: str, policy: str, snapshot: Snapshot) -> Attempt | None:
    """Return the last attempt that a leader has recorded."""
    every = [(workload, update_of(workload)) for workload in workloads(namespace, snapshot)]
    records = [
        _Record(workload, update, update.group)
        for workload, update in every
        if update and update.group and update.group.leader and update.group.policy == policy
    ]
    if not records:
        return None
    _, last, group = max(records, key=lambda r: (r.update.progress(), r.update.since))
    parts = [
        AttemptMember(member, u.revision, u.good, u.new or u.good, u.fault)
        for member, u, _ in records
        if u.number == last.number and u.good
    ]
    listed = (u for member, u in every if member.metadata.uid in group.members)
    is_whole = all(u and u.progress() >= last.progress() for u in listed)
    return Attempt(namespace, group, parts, last.number, last.since, is_whole)


def planned(namespace: str, policy: str, snapshot: Snapshot) -> Attempt | None:
    """Return the attempt that the specs call for, or None if no member with a rule has changed."""
    members = [w for w in workloads(namespace, snapshot) if policy_of(w, snapshot) == policy]
    if any(_awaits_history(member, snapshot) for member in members):
        return None  # That member's controller writes first.
    parts, cause = requested_parts(members, snapshot)
    rules = (rollback_of(part.workload, snapshot) for part in parts if part.changes)
    rule = next(filter(None, rules), None)
    if rule is None:
        return None
    group = Group(
        policy=policy,
        members=tuple(part.uid for part in parts),
        cause=cause,
        probation=str(rule.probation or ""),
        deadline=str(rule.deadline or ""),
        keep=rule.keep_snapshots or KEEP_SNAPSHOTS,
    )
    since = max((u.since for u in map(update_of, members) if u), default=0.0)
    attempt = Attempt(namespace, group, parts, since=since)
    if only_moves_data(attempt, snapshot):
        return attempt
    restored = (p for p in parts if (rollback_of(p.workload, snapshot) or rule).data != KEEP)
    written = [(p.workload, template.spec) for p in restored for template in (p.good, p.new)]
    jobs = attempt.jobs(snapshot) if rule.data != KEEP else ()
    written += ((job, job.template().spec) for job in jobs)
    names = {n for w, spec in written for n, _ in update_marks.volumes_of(w, spec, snapshot.find)}
    every = evolve(attempt, group=evolve(group, claims=tuple(sorted(names))))
    group = evolve(group, claims=tuple(every.volumes(snapshot)))
    if group.claims and snapshot.get(ProjectHistory, namespace, HISTORY):
        group = _with_point(group, namespace, snapshot)
    return evolve(attempt, group=group)


def _with_point(group: Group, namespace: str, snapshot: Snapshot) -> Group:
    """Return the group of an update that first takes a restore point of the whole project."""
    covered = tuple(sorted(claim.name for claim in coverage.of(namespace, snapshot).claims))
    rewound = tuple(name for name in group.claims if name in covered)
    return evolve(group, purpose=UPDATE, claims=covered, rewound=rewound)


def is_edit(attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return whether the update is an edited file without a rollback policy. Such an update does
    not wait for the other services."""
    changed = attempt.changed()
    return bool(changed) and all(is_edited_file(part.workload, snapshot) for part in changed)


def skipped_hosts(attempt: Attempt, snapshot: Snapshot) -> set[str]:
    """Return the unreachable nodes that an edited file's update does not wait for.

    It skips none if its point or a changed member needs data there, or if one of them may be
    leading the project itself."""
    away = set(snapshot.presence.away)
    if not (away and is_edit(attempt, snapshot)):
        return set()
    needed = {at.node for part in attempt.changed() for at in places.of(snapshot, part.workload)}
    needed.update(volume.node() for volume in attempt.volumes(snapshot).values())
    needed.update(sole_host.candidates(attempt.namespace, snapshot))
    return set() if away & needed else away


def _awaits_history(member: Workload, snapshot: Snapshot) -> bool:
    """Return whether the member's controller has yet to apply the project's history to it."""
    if inherited_entry(member, snapshot) or undone.retry(member, snapshot, ""):
        return True
    return undone.without_undone_images(member, snapshot, "") is not member


def only_moves_data(attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return whether no image changes, and a member stops mounting data that could not be restored,
    as when a folder becomes a claim. That needs no snapshot, and the old pod would spoil one."""
    own = ((at, p.new.spec) for p in attempt.changed() for at in places.of(snapshot, p.workload))
    return attempt.keeps_images() and any(places.is_left(place, spec) for place, spec in own)


def _images(template: PodTemplateSpec) -> object:
    """Return the template's image names and the stamp of its digests, for comparison."""
    names = {container.image for container in template.spec.every_container}
    return names, template.metadata.annotations.get(digests.STAMP)


def requested_parts(
    members: Sequence[Workload], snapshot: Snapshot
) -> tuple[list[AttemptMember], str]:
    """Return each member with the template that it would run in a new attempt, and the uid of the
    member that caused the last failure, or "" if that failure no longer applies.

    A retry, or a new image for the member that failed, tries every rolled-back template again. A
    person's edit tries the rolled-back edits again, but not the rolled-back image updates. A new
    image for any other member tries nothing again, and only a retry releases an undone image."""
    parts = [part_of(workload, snapshot) for workload in members]
    due = [part for part in parts if not (part.fault or probation.is_same(part.good, part.new))]
    causes = sorted({group.cause for group in map(group_of, members) if group} - {""})
    edits = {part.uid for part in parts if not digests.is_taken(part.workload)}
    is_all = any(is_retried(p.workload) or p.uid in {*causes} - edits for p in due)
    again = edits if any(part.uid in edits for part in due) else ()
    tried = {part.uid for part in parts if is_all or part.uid in again}
    tried -= {part.uid for part in parts if undone.is_wanted(part.workload, snapshot)}
    parts = [
        evolve(part, new=wanted(part.workload), fault="") if part.uid in tried else part
        for part in parts
    ]
    is_left = any(part.fault for part in parts) or not (is_all or again)
    return parts, next(iter(causes), "") if is_left else ""


def is_retried(workload: Workload) -> bool:
    """Return whether a person has asked to retry the workload's last update."""
    update = update_of(workload)
    return bool(update and workload.metadata.annotations.get(RETRY) == str(update.number))


def part_of(workload: Workload, snapshot: Snapshot) -> AttemptMember:
    """Return the workload as a member of an attempt, with its good and its new template."""
    update = update_of(workload)
    new = wanted(undone.without_undone_images(workload, snapshot, ""))
    good = last_good_template(workload, snapshot) or new
    is_early = not (update and update.group and update.group.runs_new)
    goes_back = is_early and restored_by_hand.wants_restored(workload, snapshot)
    if goes_back or good_template.is_plain_edit(workload, snapshot):
        good = new
    fault = update.fault if update and probation.is_current(update, workload) else ""
    return AttemptMember(workload, template_hash(new), good, good if fault else new, fault)


def last_good_template(workload: Workload, snapshot: Snapshot) -> PodTemplateSpec | None:
    """Return the last good template. Without a record it is the last that ran, even if it is broken
    or stopped, because a newer one must not run on the data that a rollback restores."""
    update = update_of(workload)
    if update and update.good and update.state != OFF:
        return update.good
    if ready := probation.running_before(workload, snapshot):
        return ready
    uid = workload.metadata.uid or ""
    last = max(snapshot.owned(ReplicaSet, uid), key=deployment.revision_of, default=None)
    if last:
        return probation.without_hash(last.template())
    revisions = history.in_order(snapshot.owned(ControllerRevision, uid))
    return history.template_of(revisions[-1]) if revisions else None


def policy_of(workload: Workload, snapshot: Snapshot) -> str:
    """Return the name of the policy that puts the workload into a group, or ""."""
    policy = policy_for(workload, "together", snapshot)
    if policy is None and takes_points(workload, snapshot):
        return COMPOSE_POLICY  # It is created after the services, and deleted before them.
    return policy.key.name if policy and policy.spec.together else ""


def workloads(namespace: str | None, snapshot: Snapshot) -> list[Workload]:
    """Return the Deployments, StatefulSets and DaemonSets that are not being deleted."""
    return list(updatable(snapshot, namespace))


def container_names(spec: PodSpec) -> set[str]:
    """Return the names of the containers, without the init containers."""
    return {container.name for container in spec.containers}


def has_run(pod: Pod) -> bool:
    """Return whether one of the pod's containers has been created or has run."""
    statuses = podstate.container_statuses(pod)
    return any(c.container_id or c.state.running or c.state.terminated for c in statuses)


# --- volumes -----------------------------------------------------------------------------------


def marks_id(group: Group) -> str:
    """Return the suffix of the volume annotation that lists the group's snapshots. It takes the
    place of a workload's uid in `cache/update_marks.py`."""
    if group.purpose:
        return "points"
    return f"group-{short_hash(group.policy, length=10)}"


def marks_of(volume: PersistentVolume, group: Group) -> Marks:
    """Return the volume's record of the group's snapshots."""
    return update_marks.marks_of(volume, marks_id(group))


def with_marks(volume: PersistentVolume, group: Group, marks: Marks) -> PersistentVolume:
    """Return the volume with `marks` as its record of the group's snapshots."""
    key = UPDATES_PREFIX + marks_id(group)
    marked: PersistentVolume = with_annotations(volume, {key: marks.encoded()})
    return marked


def snapshot_record(volume: PersistentVolume, group: Group) -> Taken | None:
    """Return the record of the snapshot that the group's attempt took of the volume. Return None if
    there is none, it has been restored, or a person has chosen other data."""
    every = marks_of(volume, group).snapshots
    return next((taken for taken in every if taken.name == group.snapshot and taken.attempt), None)


def is_saved(volume: PersistentVolume, group: Group) -> bool:
    """Return whether the volume has this attempt's snapshot, taken in its present epoch."""
    taken = snapshot_record(volume, group)
    return taken is not None and taken.epoch == volume.epoch()


def problem_of(volume: PersistentVolume, group: Group) -> str:
    """Return why the volume's node could not snapshot or restore it in this phase, or ""."""
    subject, _, problem = marks_of(volume, group).problem.partition(": ")
    return problem if subject == f"{group.snapshot} {group.phase}" else ""
