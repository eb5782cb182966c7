"""What a group's update adds to the verdicts of its members and their claims."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.stored.group_record import PROBATION, REVERTING, WAITING
from edgek.api.stored.update_record import ROLLED_BACK, Update, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, UNSETTLED, Explanation, Verdict
from edgek.controllers.storage import losses
from edgek.projects import wording
from edgek.projects.updates.attempts import group_state, groups
from edgek.status.explain.updates import rewinds


def verdict(
    workload: Workload, update: Update, own: Verdict, snapshot: Snapshot, now: float
) -> Verdict:
    """`own` is the verdict that the member would have alone."""
    left_s = group_state.stuck_in_s(workload, snapshot, now)
    if left_s == 0:
        stuck = group_state.STUCK
        return Verdict(UNSETTLED, stuck.awaited, max(0.0, now - update.since), remedy=stuck.steps)
    if left_s:
        own = evolve(own, changes_in_s=min(left_s, own.changes_in_s or left_s))
    state = (
        group_state.state_of(workload, snapshot)
        if update.group and not update.group.is_over
        else None
    )
    if state is None or state.is_over:
        return _after(workload, update, own, snapshot)
    topic, since_s = f"group {state.policy}", max(0.0, now - state.since)
    rollback = f"rollback ({state.fault})" if state.fault else "restore"
    doing = rollback if state.phase == REVERTING else "update"
    reason = f"its group's {doing} {'waits' if state.wait.steps else 'is under way'}"
    if state.wait.awaited:
        reason += f": {state.wait.awaited}"
    if state.wait.steps:
        told = _waiting(workload, state) if wording.service_of(workload, snapshot) else None
        return Verdict(UNSETTLED, reason, since_s, remedy=state.wait.steps, told=told, topic=topic)
    if state.phase == PROBATION or (state.phase == WAITING and own.state == UNSETTLED):
        return own
    return Verdict(SETTLING, reason, since_s, warnings=own.warnings, changes_in_s=left_s)


def _after(workload: Workload, update: Update, own: Verdict, snapshot: Snapshot) -> Verdict:
    """Return the verdict on a member whose group's update has ended."""
    project = workload.key.namespace
    first = tuple(it.key for it in rolled_back(project, update, snapshot)[:1])
    if update.state == ROLLED_BACK and workload.key not in first:
        return evolve(own, causes=first)
    if not own.is_rolled_back:
        return own
    if of_data := rewinds.steps(project, snapshot):
        return evolve(own, remedy=own.steps + rewinds.because("its data was rewound too", of_data))
    claims = snapshot.list(PersistentVolumeClaim, project)
    restored = (c.key.name for c in claims if losses.pending(c) and restored_by(c, snapshot))
    names = ", ".join(wording.place_name(project, name, snapshot) for name in restored)
    kept = f"; what was written to {names} meanwhile is in the trash" if names else ""
    return evolve(own, remedy=(*own.steps[:-1], evolve(own.steps[-1], after=kept)))


def _waiting(workload: Workload, state: group_state.GroupState) -> Explanation:
    """Tell of an upgrade or a rollback that cannot go on without a person."""
    work = "rollback" if state.phase == REVERTING else "upgrade"
    told = state.wait.told or Explanation(state.wait.awaited)
    return evolve(told, happened=f"The {work} of {workload.key.namespace} waits: {told.happened}.")


def rolled_back(namespace: str, update: Update, snapshot: Snapshot) -> list[Workload]:
    """Return the members that were rolled back in that attempt, beginning with its cause.

    A person's restore is no fault, so it has none."""
    if rewinds.is_by_hand(update):
        return []
    found = ((w, update_of(w)) for w in groups.workloads(namespace, snapshot))
    same = [w for w, u in found if u and u.state == ROLLED_BACK and u.group == update.group]
    cause = update.group.cause if update.group else ""
    return sorted(same, key=lambda w: w.metadata.uid != cause)


def restored_by(claim: PersistentVolumeClaim, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    """Return the member whose rollback restored the claim, while it is rolled back."""
    namespace = claim.key.namespace
    is_all = {loss.is_rollback() for loss in losses.pending(claim)} == {True}
    for update in map(update_of, groups.workloads(namespace, snapshot) if is_all else ()):
        if update and update.group and update.group.fault and claim.key.name in update.group.claims:
            return tuple(it.key for it in rolled_back(namespace, update, snapshot)[:1])
    return ()


def lines(workload: Workload, snapshot: Snapshot) -> Iterator[str]:
    if state := group_state.state_of(workload, snapshot):
        others = ", ".join(key.name for key in state.members if key != workload.key)
        yield f"it updates together with {others or 'no other'}; the phase is {state.phase}"
