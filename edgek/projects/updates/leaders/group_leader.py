"""Takes a group through an update. The functions are pure.

    Waiting      A member has noted that it wants another template, and runs on with its good one.
    Fetching     The leader has named every member's templates. The hosts fetch the images.
    Stopping     Each host stops its members and takes a snapshot of their claims. They stay
                 stopped, so together the snapshots are of one moment.
    Switching    All pods are replaced, and none may run yet.
    Probation    The new pods run, and all pass together.
    Reverting    All pods are replaced again, none may run, and each host restores its claims.

An attempt ends as Passed or RolledBack. A group without claims skips Stopping and Switching, and
only its changed members are replaced. Each phase is one commit by the same node, which is replaced
only when it is removed from the cluster or said to be off. So no partition can make an attempt both
pass and fail.

In a project with a history, the commit that leaves Stopping creates a restore point, and on a
single host the unchanged members keep their pods. The rollback is then a restore of that point
(`project_leader.py`), which takes the group to Reverting once it has saved the present.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import NamedTuple

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import BEFORE_UPDATE, RestorePoint
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.parsed_texts import without_log
from edgek.api.stored import update_record
from edgek.api.stored.group_record import (
    FAILED,
    FETCHING,
    PASSED,
    PROBATION,
    PROJECT,
    REQUESTED,
    RESTORE,
    REVERTING,
    ROLLED_BACK,
    STOPPING,
    SWITCHING,
    UNDONE,
    WAITING,
    Group,
)
from edgek.api.stored.update_record import FAULT_PREFIX, Update, group_of, update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.partition import home
from edgek.controllers.policies import rollback_of
from edgek.controllers.runtime.naming import short_hash, template_hash
from edgek.controllers.runtime.types import DONE, Notice, Result
from edgek.controllers.runtime.writes import delete
from edgek.controllers.workloads import next_images
from edgek.projects import wording
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import (
    coverage,
    group_waits,
    groups,
    migrations,
    next_update,
    partial_points,
    project_attempts,
    rewind_limits,
    waiting_edits,
)
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.attempts.leader_choice import leading_node
from edgek.projects.updates.leaders import group_undo
from edgek.projects.updates.points import (
    new_points,
    point_requests,
    restore_plan,
    retention,
    tried_versions,
)
from edgek.projects.updates.records import versions

QUIET_S = 2.0  # An apply changes the members one by one, and that makes one attempt.
STARTING_S = 60.0  # An unchanged member that is not ready after this long is not judged.
AHEAD = 10  # The leader's numbers exceed what a member's controller may have recorded unheard.


def member_step(workload: Workload, snapshot: Snapshot, now: float, me: str) -> Result | None:
    """Record whether a member is waiting for its group's update. This replaces `probation.step` for
    members. Return None if the workload updates by itself."""
    update = update_of(workload)
    policy = groups.policy_of(workload, snapshot)
    group = update.group if update else None
    if update and _predates_group(update):
        return None
    is_waiting = group is not None and group.phase == WAITING
    is_led = group is not None and group.is_led
    if update and not is_waiting and (is_led or probation.is_current(update, workload)):
        return DONE if group else None
    part = groups.part_of(workload, snapshot)
    if not (policy and part.changes and rollback_of(workload, snapshot)):
        leaves = is_waiting or (group and not part.changes)
        return Result(_release(part, now, me)) if leaves else None
    if group and is_waiting and group.policy == policy:
        return DONE
    last_cause = group.cause if group else ""
    cause = part.uid if groups.is_retried(workload) else last_cause
    waiting = Group(policy=policy, cause=cause, claims=group.claims if group else ())
    return Result(_record(part, waiting, update_record.PROBATION, now, me))


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float, me: str) -> Result:
    """Advance a group's update by one step, if this node is its leader.

    Every node calls this with the key of the policy, which need not exist any more."""
    attempt = groups.current(key.namespace, key.name, snapshot)
    if attempt is None or (attempt.group.is_over and not group_undo.requester(attempt)):
        return DONE
    if project_attempts.under_way(key.namespace, snapshot):
        return DONE
    if leading_node(attempt, snapshot, me) != me:
        return DONE
    if not (attempt.is_whole and group_waits.may_lead(attempt.parts[0].workload, snapshot)):
        return Result(requeue_after_s=home.RETRY_S)
    leader = Leader(attempt, snapshot, now, me)
    if asker := group_undo.requester(attempt):
        return leader.undo(asker)
    if attempt.group.phase in (WAITING, FETCHING, STOPPING):
        return leader.prepare()
    return leader.judge()


class Fault(NamedTuple):
    """A reason to roll the group back."""

    member: AttemptMember
    message: str
    writes: tuple[Write, ...] = ()  # They keep a failed Job's pod for its log.


class Leader:
    """Computes the next commit of one attempt, on the node that leads it."""

    def __init__(self, attempt: Attempt, snapshot: Snapshot, now: float, me: str) -> None:
        self.attempt = attempt
        self.group = attempt.group
        self.snapshot = snapshot
        self.now = now
        self.me = me
        self.waits = list(group_waits.waits(attempt, snapshot))

    def prepare(self) -> Result:
        """Advance an attempt in Waiting, Fetching or Stopping towards the new templates.

        No new template has run yet, so the attempt can still be replaced or given up."""
        attempt = self.attempt
        group = self.group
        snapshot = self.snapshot
        plan = groups.planned(attempt.namespace, group.policy, snapshot)
        if plan:
            needs_person = any(wait.steps for wait in self.waits)
            if edited := waiting_edits.apply_early(plan, attempt, snapshot, is_stuck=needs_person):
                return self._begin(edited)
        is_stuck = group.phase == STOPPING and any(wait.steps for wait in self.waits)
        if plan is None or group.phase == WAITING or is_stuck or _key(plan) != _key(attempt):
            return self._begin(plan)
        if group.phase == STOPPING:
            if problem := partial_points.failure(attempt, snapshot):
                if partial_points.lacks_only_room(attempt, snapshot):
                    return self._begin(plan)  # It waits in Fetching, where all pods run.
                self.group = evolve(
                    group, cause=attempt.changed()[0].uid, fault=problem, reason=FAILED
                )
                return self._end(ROLLED_BACK)
            return DONE if self.waits else self._leave_stopping()
        for part in attempt.changed():
            _, requests = next_images.hold(part.tried(), part.pods(snapshot), (), snapshot)
            if requests:
                return Result(tuple(requests))
        running = [part for part in attempt.parts if part.workload.desired()]
        judged = [part for part in running if part.changes or self._is_up(part)]
        needed_s = self._min_fetching_s(all_up=judged == running)
        left_s = times.left_s(max(attempt.since, snapshot.presence.changed), needed_s, self.now)
        if self.waits or left_s:
            return Result(requeue_after_s=left_s or probation.RECHECK_S)
        heard = home.acknowledged(attempt.parts[0].workload, snapshot)
        if not heard.open:
            return heard.result
        ended = (job for job in attempt.jobs(snapshot) if job.status.completion_time)
        self.group = evolve(
            group,
            judged=tuple(part.uid for part in judged if group.claims or part.changes),
            snapshot=f"update-{attempt.number}-{short_hash(group.members, self.now, length=8)}",
            lacks=partial_points.omissions(attempt, snapshot),
            jobs=tuple(job.metadata.uid or "" for job in ended),
            migrations=tuple(job.key.name for job in migrations.established(attempt, snapshot)),
        )
        if group.purpose:
            return self._take_point()
        return self._enter(STOPPING) if group.claims else self._switch()

    def _is_up(self, part: AttemptMember) -> bool:
        """Return whether the member's pods are available, on nodes that the update reaches."""
        nodes = {pod.spec.node_name for pod in part.pods(self.snapshot)}
        skipped = groups.skipped_hosts(self.attempt, self.snapshot)
        return part.is_up(self.snapshot) and nodes.isdisjoint(skipped)

    def _min_fetching_s(self, *, all_up: bool) -> float:
        """Return the minimum time that the attempt stays in Fetching."""
        if all_up or not self.group.claims or groups.is_edit(self.attempt, self.snapshot):
            return QUIET_S
        return STARTING_S

    def _take_point(self) -> Result:
        """Enter Stopping to take a restore point, or reuse one that a node has just requested."""
        attempt = self.attempt
        if point_requests.blocking_update(attempt.namespace, self.snapshot):
            return Result(requeue_after_s=home.RETRY_S)
        name = project_attempts.point_name(self.group.policy, attempt.number, self.now)
        is_on_one_host = len(attempt.hosts(self.snapshot)) <= 1
        # While a member is down, another one that needs it would not start again.
        all_up = all(part.changes or self._is_up(part) for part in attempt.parts)
        must_run_on = groups.is_edit(attempt, self.snapshot) and not all_up
        self.group = evolve(self.group, snapshot=name, freezes=is_on_one_host or must_run_on)
        point = new_points.reusable_point(attempt, self.snapshot, self.now)
        if point is None:
            return self._enter(STOPPING)
        self.group = evolve(self.group, snapshot=point.key.name, claims=self.group.rewound)
        return self._switch()

    def _leave_stopping(self) -> Result:
        """Switch to the new templates, in one commit with the restore point if one is due."""
        if not self.group.purpose:
            return self._switch()
        images = new_points.new_images(self.attempt)
        point = new_points.create_point(
            self.attempt, BEFORE_UPDATE, self.snapshot, self.now, images
        )
        self.group = evolve(self.group, claims=self.group.rewound)
        return Result((*point, *self._switch().writes))

    def judge(self) -> Result:
        """Advance an attempt in Switching, Probation or Reverting towards Passed or RolledBack."""
        attempt = self.attempt
        group = self.group
        snapshot = self.snapshot
        if group.phase != PROBATION:
            late = (
                p for p in attempt.replaced_pods(snapshot) if group.claims and groups.has_run(p)
            )
            writes = tuple(delete(pod) for pod in late if podstate.is_active(pod))
            if writes:
                return Result(writes)
            if self.waits:
                return Result(requeue_after_s=probation.RECHECK_S)
            return self._enter(PROBATION) if group.phase == SWITCHING else self._end(ROLLED_BACK)
        if noted := rewind_limits.forbid_if_due(attempt, snapshot, self.now, self.me):
            return Result(noted, requeue_after_s=home.RETRY_S)
        may_rewind = not rewind_limits.why_forbidden(attempt, snapshot, self.now)
        is_accepted = probation.is_accepted(attempt.parts[0].workload, snapshot)
        withdrawn = tried_versions.withdrawn(attempt, snapshot)
        for part in withdrawn:
            if not tried_versions.may_have_run(part, attempt, snapshot):
                return self._drop_change(part)
        undecided = tuple(
            part.uid
            for part in withdrawn
            if tried_versions.needs_choice(part, attempt, snapshot, self.now)
        )
        if withdrawn and not undecided:
            return self._go_back(withdrawn, is_judged=may_rewind and not is_accepted)
        if undecided != group.withdrawn and not is_accepted:
            self.group = evolve(group, withdrawn=undecided)
            self.attempt = evolve(attempt, number=attempt.number + 1)
            return self._enter(PROBATION)
        if undecided:  # It must not pass, or the old version would get the new data.
            return self._revert_if_failed(may_rewind, probation.RECHECK_S)
        return self._judge_wanted(may_rewind=may_rewind, is_accepted=is_accepted)

    def _judge_wanted(self, *, may_rewind: bool, is_accepted: bool) -> Result:
        """Advance a probation from which no member has withdrawn."""
        attempt = self.attempt
        group = self.group
        snapshot = self.snapshot
        parts, _ = groups.requested_parts([part.workload for part in attempt.parts], snapshot)
        asked = evolve(attempt, parts=parts)
        next_in_s = next_update.begins_in_s(attempt, asked, snapshot, self.now)
        if next_in_s < math.inf:
            if next_in_s:
                return Result(requeue_after_s=next_in_s)
            passed = self._end(PASSED)
            return passed if may_rewind else Result(passed.writes)  # It may not have worked.
        if _key(asked) != _key(attempt):
            more = (part.uid for part in asked.changed() if part.workload.desired())
            self.group = evolve(group, judged=tuple(dict.fromkeys((*group.judged, *more))))
            if group.purpose:
                self.group = evolve(
                    self.group, ran=tried_versions.members_that_ran(attempt, snapshot)
                )
            self.attempt = evolve(asked, number=attempt.number + 1)
            return self._switch()
        left_s = attempt.passes_in_s(snapshot, self.now)
        if left_s == 0 or is_accepted:
            return self._end(PASSED)
        return self._revert_if_failed(may_rewind, min(left_s, probation.RECHECK_S))

    def _revert_if_failed(self, may_rewind: bool, recheck_s: float) -> Result:
        """Begin the rollback if there is a fault, and a rollback is possible."""
        fault = next(self._faults(), None) if may_rewind and not self.waits else None
        if fault is None:
            return Result(requeue_after_s=recheck_s)
        if self.group.purpose and not tried_versions.members_that_ran(self.attempt, self.snapshot):
            self.group = evolve(self.group, claims=(), rewound=())  # Only the templates go back.
        return self._revert(fault.member, fault.message, fault.writes)

    def _go_back(self, withdrawn: list[AttemptMember], *, is_judged: bool) -> Result:
        """Let the withdrawn members' old versions return on the present data, as the next update.

        A service without data does not end the probation of the others."""
        has_others = len(withdrawn) < len(self.attempt.changed())
        if has_others and is_judged and tried_versions.is_stateless(withdrawn[0], self.snapshot):
            return self._drop_change(withdrawn[0])
        return Result(self._end(PASSED).writes)

    def _drop_change(self, member: AttemptMember) -> Result:
        """Give a member its good template again, and end the attempt if no other one changes."""
        back = evolve(member, new=member.good, revision=template_hash(member.good))
        parts = [back if part is member else part for part in self.attempt.parts]
        self.attempt = evolve(self.attempt, parts=parts, number=self.attempt.number + 1)
        return self._enter(PROBATION) if self.attempt.changed() else self._end(PASSED)

    def undo(self, asker: AttemptMember) -> Result:
        """Begin the rollback that a person has asked for, or refuse it."""
        group = self.group
        if group.phase in (FETCHING, STOPPING):
            self.group = evolve(group, cause=asker.uid, fault=UNDONE, reason=REQUESTED)
            return self._end(ROLLED_BACK)
        if group.purpose:
            return Result(group_undo.ask_restore(self.attempt, asker, self.snapshot, self.now))
        if group.phase == PROBATION and self.waits:
            return Result(group_undo.refuse(self.attempt, asker, self.waits[0].awaited))
        if group.phase == PROBATION:
            return self._revert(asker, UNDONE, reason=REQUESTED)
        reopened = group_undo.reopened(self.attempt, self.snapshot)
        if isinstance(reopened, str):
            return Result(group_undo.refuse(self.attempt, asker, reopened))
        self.attempt = evolve(reopened, number=reopened.number + AHEAD)
        cause = min(reopened.changed(), key=lambda p: p.uid != asker.uid)
        return self._revert(cause, UNDONE, reason=REQUESTED)

    def _faults(self) -> Iterator[Fault]:
        """Yield the failures of awaited Jobs, and then the faults that nodes have reported.

        Changed members come first, because they are the likelier cause."""
        judged = self.attempt.judged()
        for job in self.attempt.jobs(self.snapshot):
            failed = get_condition(job.status.conditions, "Failed")
            names = groups.container_names(job.template().spec)
            if not failed or failed.status != "True":
                continue
            for part in judged:
                if names & part.awaits("completed"):
                    how, keep = migrations.keep_failed_pod(job, self.group.policy, self.snapshot)
                    how = how or failed.message or ""
                    title = wording.title(job, self.snapshot)
                    message = f"the {title}, which it waits for, failed: {how}"
                    yield Fault(part, message, keep)
        for part in sorted(judged, key=lambda part: not part.changes):
            for key, text in sorted(part.workload.metadata.annotations.items()):
                if key.startswith(FAULT_PREFIX) and text.startswith(f"{self.attempt.number} "):
                    yield Fault(part, text.partition(" ")[2])

    def _begin(self, plan: Attempt | None) -> Result:
        """Begin the planned attempt in Fetching, and release the members that it leaves out."""
        gone = [p for p in self.attempt.parts if not plan or p.uid not in plan.group.members]
        parts = (groups.part_of(part.workload, self.snapshot) for part in gone)
        writes = tuple(write for part in parts for write in _release(part, self.now, self.me))
        if plan is None:
            return Result(writes)
        records = list(filter(None, (update_of(part.workload) for part in plan.parts)))
        led = (u.group for u in records if u.group and u.group.is_led)
        if any(map(_predates_group, records)) or any(g.policy != self.group.policy for g in led):
            return Result(writes, requeue_after_s=probation.RECHECK_S)
        number = max((update.number for update in records), default=0) + AHEAD
        self.attempt = evolve(plan, number=number)
        self.group = plan.group
        return Result((*writes, *self._enter(FETCHING).writes))

    def _revert(
        self, cause: AttemptMember, fault: str, first: tuple[Write, ...] = (), reason: str = FAILED
    ) -> Result:
        """Begin the rollback, in one commit with the writes in `first`."""
        self.group = evolve(self.group, cause=cause.uid, fault=fault, reason=reason)
        if not (self.group.purpose and self.group.claims):
            return Result((*first, *self.revert_members()))
        restore = self._begin_restore()
        return Result((*first, *restore)) if restore else Result(requeue_after_s=home.RETRY_S)

    def _begin_restore(self) -> tuple[Write, ...]:
        """Return the write that begins the restore of the update's point, if it can begin now."""
        namespace = self.attempt.namespace
        snapshot = self.snapshot
        own = history.of(namespace, snapshot)
        point = snapshot.get(RestorePoint, namespace, self.group.snapshot)
        if own is None or point is None or point_requests.blocking_update(namespace, snapshot):
            return ()
        rewound = self.attempt.volumes(snapshot).keys() & restore_plan.of(point, snapshot).claims
        covered = {claim.name for claim in coverage.of(namespace, snapshot).claims}
        saved = covered.difference(point.spec.lacks)
        group = Group(
            policy=PROJECT,
            purpose=RESTORE,
            members=tuple(part.uid for part in self.attempt.parts),
            claims=tuple(sorted(saved | rewound)),
            rewound=tuple(sorted(rewound)),
            target=point.key.name,
            cause=self.group.cause,
            fault=self.group.fault,
            reason=self.group.reason,
        )
        restore = project_attempts.next_attempt(namespace, group, snapshot, self.now)
        return project_attempts.enter(own, restore, STOPPING, self.now, self.me)

    def revert_members(self, phase: str = REVERTING) -> tuple[Write, ...]:
        """Return the writes that enter `phase`, where the members have their good templates.

        A Job that ran on the new data is deleted. A migration runs again as it was before."""
        writes = list(self._enter(phase).writes)
        if self.group.purpose != RESTORE:
            members = ((part.workload, part.good, part.new) for part in self.attempt.parts)
            writes += versions.mark_undone(self.attempt.namespace, members, self.snapshot)
        for job in self.attempt.jobs(self.snapshot):
            if job.metadata.uid not in self.group.jobs:
                stays = job.key.name in self.group.migrations and not job.metadata.finalizers
                copy = migrations.rerun(job, self.attempt.number, REVERTING)
                writes += copy if stays else (delete(job),)
        return tuple(writes)

    def _switch(self) -> Result:
        """Give the members their new templates, and run the migrations of their new digests."""
        phase = SWITCHING if self.group.claims else PROBATION
        jobs = list(migrations.outdated(self.attempt, self.snapshot))
        uids = (job.metadata.uid or "" for job in jobs)
        self.group = evolve(self.group, replaced=(*self.group.replaced, *uids))
        copies = (w for job in jobs for w in migrations.rerun(job, self.attempt.number, phase))
        dropped = migrations.delete_failed_pods(self.attempt, self.snapshot)
        return Result((*self._enter(phase).writes, *copies, *dropped))

    def _end(self, phase: str) -> Result:
        """End the attempt as Passed or RolledBack, with the Events that say so."""
        attempt = self.attempt
        subjects = sorted(attempt.changed(), key=lambda part: part.uid != self.group.cause)
        if phase == PASSED:
            self.group = evolve(self.group, earlier=group_undo.earlier_templates(attempt))
            self.attempt = evolve(attempt, parts=[evolve(p, good=p.new) for p in attempt.parts])
        type_, text = probation.EVENTS[phase]
        subjects = subjects if phase == PASSED else subjects[:1]
        notices = (
            Notice(p.workload, type_, phase, text + without_log(self._fault_of(p)))
            for p in subjects
        )
        surplus = retention.surplus(attempt.namespace, self.snapshot)
        writes = (*self._enter(phase).writes, *map(delete, surplus))
        return Result(writes, notices=tuple(notices))

    def _enter(self, phase: str) -> Result:
        """Record the phase on every member. In a group with claims, entering Switching or Reverting
        also deletes the pods."""
        self.group = group = evolve(self.group, phase=phase, leader=self.me)
        writes = list[Write]()
        number = self.attempt.number
        for part in self.attempt.parts:
            fault = self._fault_of(part)
            state = update_record.ROLLED_BACK if fault else update_record.PASSED
            if group.is_led and not (phase == REVERTING and fault):
                state = update_record.PROBATION
            writes += _record(evolve(part, fault=fault), group, state, self.now, self.me, number)
        if group.claims and phase in (SWITCHING, REVERTING):
            replaced = evolve(self.attempt, group=group).replaced_pods(self.snapshot)
            writes += map(delete, filter(podstate.is_active, replaced))
        return Result(tuple(writes))

    def _fault_of(self, part: AttemptMember) -> str:
        """Return why the member stays on its good template, or ""."""
        if not (self.group.fault and part.changes):
            return part.fault
        if not self.group.is_undone_by_hand and part.uid != self.group.cause:
            for other in self.attempt.parts:
                if other.uid == self.group.cause:
                    return f"{other.title(self.snapshot)} failed: {self.group.fault}"
        return self.group.fault


def _key(attempt: Attempt) -> object:
    """Return the claims and revisions of an attempt, to compare it with another attempt."""
    revisions = [(part.uid, part.revision, bool(part.fault)) for part in attempt.parts]
    return attempt.group.purpose, attempt.group.claims, revisions


def _predates_group(update: Update) -> bool:
    """Return whether an update that could be rolled back began before the group existed."""
    return update.is_open and update.good is not None and update.group is None


def _release(part: AttemptMember, now: float, me: str) -> tuple[Write, ...]:
    """Return the writes that take the member out of the attempt, on its good template."""
    last = group_of(part.workload)
    assert last is not None
    group = evolve(
        last, phase=ROLLED_BACK if part.fault else PASSED, leader="", fault="", reason=""
    )
    if not part.fault and not probation.is_same(part.good, wanted(part.workload)):
        part = evolve(part, revision=template_hash(part.good))
    return _record(part, group, group.phase, now, me)


def _record(
    part: AttemptMember, group: Group, state: str, now: float, me: str, number: int = 0
) -> tuple[Write, ...]:
    """Return the writes that give the member a new update record with this group and state."""
    last = update_of(part.workload)
    if not number:
        number = last.number + 1 if last else 1
    update = Update(
        number=number,
        first=number,
        state=state,
        since=now,
        revision=part.revision,
        good=part.good,
        new=part.new if group.is_led and part.changes else None,
        group=group,
        undone=last.undone if last else (),
        fault=part.fault,
    )
    writer = f"{me} leader" if group.leader else me  # The member's controller may write at once.
    return probation.record(part.workload, update, writer).writes
