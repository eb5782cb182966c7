"""Wraps a workload's controller with restarts and probation, where they are configured."""

from __future__ import annotations

from functools import partial

from attrs import evolve

from edgek.api.cluster import Member
from edgek.api.core import ConfigMap, Secret
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.meta import Object, ObjectKey
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored.digests import names_in, record_of
from edgek.api.stored.restarts import is_concerned
from edgek.api.stored.update_record import (
    OFF,
    PASSED,
    RETRY,
    RETRY_UNDONE,
    group_of,
    update_of,
    wanted,
)
from edgek.api.workload import Workload
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition.home import Gate
from edgek.controllers.policies import policy_for, rollback_of, takes_points
from edgek.controllers.runtime.types import DONE, Controller, Group, Result
from edgek.controllers.runtime.writes import edit

RETURNING_S = 0.5  # how often a service that was down or stopped looks at its group


def with_updates(controller: Controller, cls: type[Workload], node_name: str) -> Controller:
    """Return the controller, wrapped with restarts, saved configuration and probation. A change of
    their records is committed alone, so it precedes all that the controller does."""

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        """Give the workload its records from the history, or restart it if its configuration has
        changed, or else go on to `save`."""
        workload = snapshot.get(cls, key.namespace, key.name)
        if workload and _is_service(workload, snapshot):
            from edgek.projects.updates.records import good_template

            if good_template.awaits_history(workload, snapshot):
                return Result(requeue_after_s=BACK_S)
            if writes := good_template.init_good_template(workload, snapshot, now, node_name):
                return Result(writes)
        if workload and (
            is_concerned(workload) or policy_for(workload, "restart_on_change", snapshot)
        ):
            from edgek.projects.updates import restarts

            return restarts.reconcile(
                workload, snapshot, now, node_name, partial(save, snapshot, key, now)
            )
        return save(snapshot, key, now)

    def save(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        """Save the workload's ConfigMaps and Secrets if that is due, or else go on to `roll`."""
        workload = snapshot.get(cls, key.namespace, key.name)
        if workload is None or not _may_have_saved_config(workload, snapshot):
            return roll(snapshot, key, now)
        from edgek.projects.updates.records import saved_config

        step = saved_config.step(workload, snapshot, now, node_name)
        return step if step.writes else Gate(True, step).plus(roll(snapshot, key, now))

    def roll(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        """Advance the workload's update record if that is due, or else run its own controller."""
        workload = snapshot.get(cls, key.namespace, key.name)
        if workload is None or not _is_tracked(workload, snapshot):
            return controller.reconcile(snapshot, key, now)
        from edgek.projects.updates import probation
        from edgek.projects.updates.records import imports, undone

        if writes := undone.retry(workload, snapshot, node_name):
            return Result(writes)
        plain = undone.without_undone_images(workload, snapshot, node_name)
        if plain is workload:
            plain = imports.with_new_imports(workload, snapshot, node_name)
        if plain is not workload:
            return Result(edit(workload, plain, expected=True))
        step = _group_step(workload, snapshot, now, node_name)
        step = step or probation.step(workload, snapshot, now, node_name)
        if step.writes:
            return step
        if _starts_with_update(workload, snapshot):
            return Result(requeue_after_s=RETURNING_S)
        return Gate(True, step).plus(controller.reconcile(snapshot, key, now))

    def keys_beside(policy: Object, snapshot: Snapshot) -> list[ObjectKey]:
        """Return the keys of the workloads in the policy's namespace."""
        return [workload.key for workload in snapshot.list(cls, policy.key.namespace)]

    def keys_concerned(obj: Object, snapshot: Snapshot) -> list[ObjectKey | Group]:
        """Return the workloads to reconcile when a ConfigMap, Secret or Member changes."""
        beside = snapshot.list(cls, obj.key.namespace or None)
        keys = [w.key for w in beside if is_concerned(w) or _may_have_saved_config(w, snapshot)]
        own_watch = controller.watches.get(type(obj))
        return [*keys, *(own_watch(obj, snapshot) if own_watch else ())]

    watches = {**controller.watches, WorkloadPolicy: keys_beside, ProjectHistory: keys_beside}
    watches |= dict.fromkeys((ConfigMap, Secret, Member), keys_concerned)
    return evolve(controller, reconcile=reconcile, watches=watches)


def _is_service(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the workload takes restore points, and is not being deleted."""
    return workload.metadata.deletion_timestamp is None and takes_points(workload, snapshot)


def _starts_with_update(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether a service that was down or stopped must create no pod until its group has the
    new templates. The old versions start only if the update needs a person."""
    if not takes_points(workload, snapshot):
        return False
    from edgek.projects.updates import history
    from edgek.projects.updates.attempts import group_state, groups
    from edgek.projects.updates.records import good_template

    if not good_template.is_awaiting_first_pod(workload, snapshot):
        return False
    members = groups.workloads(workload.key.namespace, snapshot)
    if any(history.inherited_entry(member, snapshot) for member in members):
        return True
    update = update_of(workload)
    tried = update.new if update and update.group and update.group.runs_new else None
    if tried and names_in(tried) != names_in(wanted(workload)):
        return True  # The data may have been replaced by that of the images which it names now.
    state = group_state.state_of(workload, snapshot)
    return bool(state and state.phase in good_template.BEFORE_SWITCH and not state.wait.steps)


def _may_have_saved_config(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the workload may have ConfigMaps and Secrets to save, or saved ones."""
    if workload.metadata.deletion_timestamp is not None:
        return False
    if takes_points(workload, snapshot):
        return True
    ruled = any(p.spec.rollback for p in snapshot.list(WorkloadPolicy, workload.key.namespace))
    is_asked = ruled and policy_for(workload, "together", snapshot)
    return bool(is_asked or snapshot.owned(Secret, workload.metadata.uid or ""))


def _group_step(workload: Workload, snapshot: Snapshot, now: float, me: str) -> Result | None:
    """Return the workload's step as a member of a group, or None if it updates by itself."""
    group = group_of(workload)
    if takes_points(workload, snapshot):
        from edgek.projects.updates.records import good_template, restored_by_hand

        is_led = group is not None and group.is_led
        if not is_led and restored_by_hand.wants_restored(workload, snapshot):
            return Result(restored_by_hand.accept_rollback(workload, snapshot, now, me))
        if not is_led and good_template.is_plain_edit(workload, snapshot):
            return Result(good_template.record_good(workload, wanted(workload), now, me))
    elif not (group or policy_for(workload, "together", snapshot)):
        return None
    from edgek.projects.updates.leaders.group_leader import member_step

    step = member_step(workload, snapshot, now, me)
    if step is None and takes_points(workload, snapshot) and not rollback_of(workload, snapshot):
        update = update_of(workload)
        if update and update.state == PASSED:
            return DONE  # It keeps its good template, although it has no rule.
    return step


def _is_tracked(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the workload has a rollback rule, a substitute for an undone image, a request
    to retry one, or an update record that is not Off."""
    if workload.metadata.deletion_timestamp is not None:
        return False
    if record_of(workload).stand_ins or workload.metadata.annotations.get(RETRY) == RETRY_UNDONE:
        return True
    update = update_of(workload)
    return bool((update and update.state != OFF) or rollback_of(workload, snapshot))
