"""Takes a project through a snapshot or a restore. The functions are pure.

    Fetching     The leader has chosen the claims, and waits until the other nodes know that.
    Stopping     Each host saves its claims. For a restore, it first checks that it can restore
                 them, and their pods stay stopped. The commit that ends this creates the point,
                 which lacks the folders that a restore has found removed.
    Reverting    Only in a restore: the workloads have the target's versions, none may run, and
                 each host rewinds its claims.

An attempt ends as Passed, or as RolledBack if it is given up, which is impossible in Reverting. The
rollback of an update is a restore without a request. It begins in Stopping, and waits where a
request would be refused. The project's updates pause while an attempt is open.
"""

from __future__ import annotations

from edgek.api.kinds.restorepoint import (
    BEFORE_RESTORE,
    BEFORE_UPDATE,
    MANUAL,
    ProjectHistory,
    RestorePoint,
)
from edgek.api.stored.group_record import (
    FETCHING,
    PASSED,
    PROJECT,
    RESTORE,
    REVERTING,
    ROLLED_BACK,
    SNAPSHOT,
    STOPPING,
    Group,
)
from edgek.api.stored.point_requests import DONE as SERVED
from edgek.api.stored.point_requests import REFUSED, PointRequest, is_cancelled, open_requests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Result
from edgek.controllers.runtime.writes import delete
from edgek.projects import wording
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import coverage, group_waits, partial_points, project_attempts
from edgek.projects.updates.attempts.group_waits import Wait
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.attempts.leader_choice import leading_node
from edgek.projects.updates.leaders import rewind
from edgek.projects.updates.points import new_points, point_requests, restore_plan, retention
from edgek.util.classes import evolve

_LATER = Result(requeue_after_s=probation.RECHECK_S)
_CANCELLED = Wait("it was cancelled", "")


def reconcile(snapshot: Snapshot, namespace: str, now: float, me: str) -> Result:
    """Advance the project's snapshot or restore by one step, if this node is its leader."""
    own = history.of(namespace, snapshot)
    if own is None:
        return DONE
    attempt = project_attempts.under_way(namespace, snapshot)
    requests = open_requests(own)
    if attempt:
        leading = leading_node(attempt, snapshot, me)
    elif requests:
        leading = point_requests.leader_for(requests[0], namespace, snapshot, me)
    else:
        return DONE
    if leading != me:
        return DONE
    if not group_waits.may_lead(own, snapshot):
        return Result(requeue_after_s=home.RETRY_S)
    leader = ProjectLeader(own, snapshot, now, me)
    for request in requests:
        if is_cancelled(own, request) and not (attempt and attempt.group.request == request.id):
            return Result(leader.refuse(request, _CANCELLED))
    return leader.advance(attempt) if attempt else leader.begin(requests[0])


class ProjectLeader:
    """Computes the next commit of a project's snapshot or restore, on the node that leads it."""

    def __init__(self, own: ProjectHistory, snapshot: Snapshot, now: float, me: str) -> None:
        self.history = own
        self.namespace = own.key.namespace
        self.snapshot = snapshot
        self.now = now
        self.me = me
        self.requests = {request.id: request for request in open_requests(own)}

    def begin(self, request: PointRequest) -> Result:
        """Begin the attempt for a request, or refuse the request."""
        if point_requests.blocking_update(self.namespace, self.snapshot):
            return _LATER
        plan = restore_plan.PointRestorePlan()
        if request.purpose == RESTORE:
            plan = restore_plan.named(self.namespace, request.target, self.snapshot)
        if plan.refusal:
            return Result(self.refuse(request, Wait(plan.refusal, plan.remedy)))
        covered = coverage.of(self.namespace, self.snapshot)
        if request.purpose == SNAPSHOT and covered.unanswered():
            return Result(self.refuse(request, group_waits.lacking(self.namespace, self.snapshot)))
        saved = () if request.discards else covered.claims
        if target := self.snapshot.get(RestorePoint, self.namespace, request.target):
            # What the target lacks is not rewound, and may not fit on its disk twice.
            saved = tuple(claim for claim in saved if claim.name not in target.spec.lacks)
        nodes = {claim.volume.node() for claim in saved}
        group = Group(
            policy=PROJECT,
            purpose=request.purpose,
            request=request.id,
            claims=tuple(sorted({*plan.claims, *(claim.name for claim in saved)})),
            rewound=plan.claims,
            freezes=request.purpose == SNAPSHOT and len(nodes) <= 1,
            target=request.target,
            discards=request.discards,
        )
        attempt = project_attempts.next_attempt(self.namespace, group, self.snapshot, self.now)
        return Result(self._enter(attempt, FETCHING))

    def advance(self, attempt: Attempt) -> Result:
        """Take the attempt to its next phase once it waits for nothing, or give it up."""
        group = attempt.group
        request = self.requests.get(group.request)
        wait = project_attempts.most_urgent_wait(attempt, self.snapshot)
        if request and group.phase != REVERTING:
            if is_cancelled(self.history, request):
                return self._abort(attempt, _CANCELLED)
            if wait and wait.steps:
                return self._abort(attempt, wait)
        if wait:
            return self._unblock(attempt) if wait.steps else _LATER
        if group.phase == FETCHING:
            heard = home.acknowledged(self.history, self.snapshot)
            return Result(self._enter(attempt, STOPPING)) if heard.open else heard.result
        if group.phase == REVERTING:
            return Result(self._finish(attempt))
        if group.purpose == RESTORE:
            return self._rewind(attempt)
        next_images = request.next_images if request else ()
        reason = BEFORE_UPDATE if next_images else MANUAL
        point = new_points.create_point(attempt, reason, self.snapshot, self.now, next_images)
        return Result((*point, *self._finish(attempt)))

    def refuse(self, request: PointRequest, why: Wait) -> tuple[Write, ...]:
        """Return the write that ends the request as refused."""
        refused = evolve(request, outcome=REFUSED, problem=why.awaited, remedy=why.remedy)
        return point_requests.record_outcome(self.history, refused)

    def _rewind(self, attempt: Attempt) -> Result:
        """Create a point of the current data, and enter Reverting in the same commit."""
        group = attempt.group
        target = self.snapshot.get(RestorePoint, self.namespace, group.target)
        if target is None:
            return self._abort(attempt, Wait(f"the point {group.target} has been deleted", ""))
        writes = list[Write]()
        if group.phase == STOPPING and not group.discards:
            writes += new_points.create_point(attempt, BEFORE_RESTORE, self.snapshot, self.now)
            removed = new_points.removed_folders(attempt, self.snapshot)
            attempt = evolve(attempt, group=evolve(group, without=removed))
        writes += rewind.begin(self.history, attempt, target, self.snapshot, self.now, self.me)
        return Result(tuple(writes))

    def _unblock(self, stuck: Attempt) -> Result:
        """Continue without the claims that a person has left out since, or else try `_replace`."""
        group = stuck.group
        lacks = coverage.of(self.namespace, self.snapshot).lacks
        left_out = {lack.name for lack in lacks if lack.is_accepted}
        if left_out.isdisjoint(group.claims):
            return self._replace(stuck)
        fewer = evolve(
            group,
            claims=tuple(name for name in group.claims if name not in left_out),
            rewound=tuple(name for name in group.rewound if name not in left_out),
        )
        return Result(self._enter(evolve(stuck, group=fewer, number=stuck.number + 1), group.phase))

    def _replace(self, stuck: Attempt) -> Result:
        """Replace a restore that is stuck and cannot be aborted with a person's newer request.

        In Reverting, no pod has run since the data was saved, so only the target changes."""
        group = stuck.group
        others = (
            r for r in self.requests.values() if r.purpose == RESTORE and r.id != group.request
        )
        request = next(others, None)
        if request is None:
            return _LATER
        if group.phase == STOPPING:
            return self.begin(request)
        plan = restore_plan.named(self.namespace, request.target, self.snapshot)
        if plan.refusal:
            return Result(self.refuse(request, Wait(plan.refusal, plan.remedy)))
        if unsaved := sorted(set(plan.claims) - set(group.claims)):
            claim = wording.claim_title(self.namespace, unsaved[0], self.snapshot)
            why = f"the unfinished restore of {group.target} has not saved {claim}"
            return Result(self.refuse(request, Wait(why, "choose a point without that claim")))
        if lacking := self._not_restored_by(stuck, request.target, plan):
            place = wording.place_name(self.namespace, lacking[0], self.snapshot)
            why = f"the unfinished restore may have rewound {place}, which that point lacks"
            return Result(self.refuse(request, Wait(why, "choose a point that has it")))
        retargeted = evolve(group, request=request.id, target=request.target, rewound=plan.claims)
        writes = self._rewind(evolve(stuck, group=retargeted, number=stuck.number + 1)).writes
        if replaced := self.requests.get(group.request):
            writes += self.refuse(replaced, Wait("another restore has taken its place", ""))
        return Result(writes)

    def _not_restored_by(
        self, stuck: Attempt, target: str, plan: restore_plan.PointRestorePlan
    ) -> list[str]:
        """Return the claims and sub-folders that the attempt rewinds, and `target` would not.

        A folder that was removed has no earlier state to get back."""
        other = evolve(stuck, group=evolve(stuck.group, target=target))
        names = partial_points.left_out(other, self.snapshot)
        names -= partial_points.left_out(stuck, self.snapshot)
        return sorted(names | set(stuck.group.rewound).difference(plan.claims, stuck.group.without))

    def _finish(self, attempt: Attempt) -> tuple[Write, ...]:
        """Return the writes that end the attempt as Passed, and its request as done."""
        group = attempt.group
        surplus = retention.surplus(self.namespace, self.snapshot)
        writes = (*self._enter(attempt, PASSED), *map(delete, surplus))
        served = (request for request in self.requests.values() if self._satisfies(group, request))
        for request in served:
            done = evolve(
                request,
                outcome=SERVED,
                point="" if group.discards else group.snapshot,
                is_confirmed=rewind.is_confirmed(self.history, group),
            )
            writes += point_requests.record_outcome(self.history, done)
        return writes

    def _satisfies(self, group: Group, request: PointRequest) -> bool:
        """Return whether the finished attempt has done all that the request asks for.

        A person may ask for the very restore that a rollback is carrying out."""
        if request.id == group.request:
            return True
        if request.purpose != RESTORE or request.target != group.target:
            return False
        plan = restore_plan.named(self.namespace, request.target, self.snapshot)
        return not plan.workloads and set(plan.claims) <= set(group.rewound)

    def _abort(self, attempt: Attempt, why: Wait) -> Result:
        """End an attempt that has changed nothing, so that the pods run again."""
        writes = self._enter(attempt, ROLLED_BACK)
        if request := self.requests.get(attempt.group.request):
            writes += self.refuse(request, why)
        return Result(writes)

    def _enter(self, attempt: Attempt, phase: str) -> tuple[Write, ...]:
        return project_attempts.enter(self.history, attempt, phase, self.now, self.me)
