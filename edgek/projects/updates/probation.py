"""Decides whether a workload's new template passes or is rolled back. The functions are pure.

    Probation     It begins with a new template or a retry, before any pod is replaced.
    Passed        Its pods have been ready for long enough. It is now the good template.
    RolledBack    A pod's node has reported a fault (`faults.py`). The controller runs
                  the good template (`as_run`) until the spec has another one or a person retries.

Only a template on probation is judged, so a rollback cannot cause another one.

If no template has passed yet, the good one is that of a pod which is ready when the update begins.
A rollout that cannot finish passes once its running pods have been ready for another 10 minutes, or
another deadline if that is longer. Setting the clock begins the probation again, and so does an
edit, which also drops an extension. If the sides of a partition disagree, passing wins, and a
minority restores no data.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from attrs import evolve

from edgek.api.apps import TEMPLATE_HASH, Deployment, ReplicaSet
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.controllerrevision import REVISION_HASH, ControllerRevision
from edgek.api.kinds.statefulset import ON_DELETE, StatefulSet
from edgek.api.kinds.workloadpolicy import KEEP, RESTORE, PolicyRollback
from edgek.api.machinery import times
from edgek.api.parsed_texts import without_log
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec import defaults
from edgek.api.stored import decisions
from edgek.api.stored.restarts import STAMP
from edgek.api.stored.update_record import (
    FAULT_PREFIX,
    OFF,
    PASSED,
    PREFIX,
    PROBATION,
    RETRY,
    ROLLED_BACK,
    Update,
    group_of,
    update_of,
    wanted,
)
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import BACK_S, away_since, is_unsure
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition import home
from edgek.controllers.policies import rollback_of
from edgek.controllers.runtime.naming import short_hash, template_hash
from edgek.controllers.runtime.types import DONE, Notice, Result
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.workloads import history, progress, snapshots
from edgek.projects.updates import port_check

DEADLINE_S = progress.PROGRESS_DEADLINE_S
UNDONE_MAX = 10
READY_S = 3.0  # Without a health check, even a program that exits at once is ready for a moment.
RECHECK_S = 30.0  # Not every change of a pod or a node wakes a Deployment.
EVENTS = {
    PROBATION: ("Normal", "The new template is on probation"),
    PASSED: ("Normal", "The new template has passed its probation"),
    ROLLED_BACK: ("Warning", "Rolled back to the last good template: "),
}


class Pods(NamedTuple):
    new: list[Pod]  # of the template that the workload wants
    old: list[Pod]


def step(workload: Workload, snapshot: Snapshot, now: float, me: str) -> Result:
    """Return the write that begins, passes or rolls back the workload's update, if one is due. `me`
    is this node. A rollback still holds even if the policy is deleted."""
    update = update_of(workload)
    rule = rule_of(workload, snapshot)
    if update is not None and update.state == ROLLED_BACK and is_current(update, workload):
        return DONE
    number, undone = (update.number + 1, update.undone) if update else (1, ())
    off = Update(number=number, state=OFF, since=now, first=number, undone=undone)
    if rule is None:
        return record(workload, off, me) if update and update.state != OFF else DONE
    if update is None or not is_current(update, workload):
        begun = _begin(workload, update, off, rule, snapshot)
        return record(workload, begun, me, tell=begun.is_open and begun.good is not None)
    if not update.is_open:
        return DONE
    return _judge(workload, adjusted_to_rule(rule, update), rule, snapshot, now, me)


def adjusted_to_rule(rule: PolicyRollback, update: Update) -> Update:
    """Return the update record adjusted to the present rule. If the rule no longer restores data,
    the record does not either, and it retains its good template only if the rule says Keep."""
    if not update.data or rule.data == RESTORE:
        return update
    return evolve(update, data=False, good=update.good if rule.data == KEEP else None)


def rule_of(workload: Workload, snapshot: Snapshot) -> PolicyRollback | None:
    """Return the workload's rollback rule, or else that of its group's open attempt. Its own rule
    does not count with OnDelete, where the controller could not replace failed pods."""
    group = group_of(workload)
    shared = group.rule() if group and group.is_led else None
    if uses_on_delete(workload):
        return shared
    return rollback_of(workload, snapshot) or shared


def uses_on_delete(workload: Workload) -> bool:
    return not isinstance(workload, Deployment) and workload.spec.update_strategy.type == ON_DELETE


def is_current(update: Update, workload: Workload) -> bool:
    """Return whether the attempt is still the one that the spec asks for."""
    asked = workload.metadata.annotations.get(RETRY) == str(update.number)
    retried = asked and update.state == ROLLED_BACK
    return not retried and update.revision == template_hash(wanted(workload))


def deadline_s(workload: Workload, rule: PolicyRollback, snapshot: Snapshot) -> float:
    """Return the seconds that the new pods have to become ready, with a person's extensions."""
    update = update_of(workload)
    number = update.number if update else 0
    members = _members(workload, snapshot)
    added_s = sum(decisions.extension_s(member.metadata.annotations, number) for member in members)
    return _configured_deadline_s(workload, rule) + added_s


def is_accepted(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether a person has accepted the workload's last update, on any member."""
    update = update_of(workload)
    members = _members(workload, snapshot)
    accepted = {member.metadata.annotations.get(decisions.ACCEPTED) for member in members}
    return update is not None and str(update.number) in accepted


def _members(workload: Workload, snapshot: Snapshot) -> list[Workload]:
    """Return the members of the workload's last attempt, or else the workload alone."""
    group = group_of(workload)
    if not (group and group.members):
        return [workload]
    kinds = (cls for cls in WORKLOADS.values() if cls.REVISIONED)
    beside = (other for cls in kinds for other in snapshot.list(cls, workload.key.namespace))
    return [other for other in beside if other.metadata.uid in group.members]


def _configured_deadline_s(workload: Workload, rule: PolicyRollback) -> float:
    """Return the deadline of the rule, or else that of the workload."""
    if rule.deadline is not None:
        return rule.deadline.seconds
    return progress.deadline_s(workload) if isinstance(workload, Deployment) else DEADLINE_S


def why_no_rollback(workload: Workload, update: Update, snapshot: Snapshot) -> str:
    """Return why the open attempt would not be rolled back if it failed now, or ""."""
    if update.good is None and has_claims(workload):
        return (
            "with a claim, that needs an earlier template and the policy's rollback.data: "
            "Keep, or Restore for a StatefulSet or with Recreate"
        )
    if update.good is None:
        return "no earlier template was ready"
    new = pods_of(workload, snapshot).new
    if update.data:
        why = snapshots.why_not_restorable(workload, update, new, snapshot)
        if why:
            return why
    return "it is paused" if isinstance(workload, Deployment) and workload.spec.paused else ""


def is_restart(workload: Workload, good: PodTemplateSpec) -> bool:
    """Return whether the wanted template equals `good`, apart from the annotation that restarts
    pods after a change of configuration."""
    new = wanted(workload)
    stamp = {STAMP: new.metadata.annotations.get(STAMP, "")}
    meta = evolve(good.metadata, annotations={**good.metadata.annotations, **stamp})
    return is_same(evolve(good, metadata=meta), new)


def pods_to_update(workload: Workload) -> int:
    """Return the number of pods that get the new template."""
    held_back = workload.partition() if isinstance(workload, StatefulSet) else 0
    return max(0, workload.desired() - held_back)


def has_claims(workload: Workload) -> bool:
    """Return whether the workload's pods can write to a claim that outlives them."""
    own = isinstance(workload, StatefulSet) and bool(workload.spec.volume_claim_templates)
    sources = (volume.persistent_volume_claim for volume in wanted(workload).spec.volumes)
    return own or any(source and not source.read_only for source in sources)


def stops_first(workload: Workload) -> bool:
    """Return whether a claim's old pod stops before its new one starts, as a snapshot needs."""
    strategy = workload.spec.strategy if isinstance(workload, Deployment) else None
    recreates = strategy is not None and strategy.type == "Recreate"
    return isinstance(workload, StatefulSet) or recreates


def pods_of(workload: Workload, snapshot: Snapshot) -> Pods:
    """Return the pods of the workload's template, and its other pods."""
    new: list[Pod] = []
    old: list[Pod] = []
    for template, pods in revisions(workload, snapshot):
        if is_same(template, wanted(workload)):
            new.extend(pods)
        else:
            old.extend(pods)
    return Pods(new, old)


def _begin(
    workload: Workload, last: Update | None, new: Update, rule: PolicyRollback, snapshot: Snapshot
) -> Update:
    """Fill in the record `new` for the attempt that follows `last`."""
    new = evolve(new, state=PROBATION, revision=template_hash(wanted(workload)))
    good = last.good if last and last.good else running_before(workload, snapshot)
    if good is None:
        return new
    if is_same(good, wanted(workload)):
        return evolve(new, state=PASSED, good=good)
    if last and last.good and last.is_open:  # The data may have changed since `good` ran.
        untouched = last.data
        new = evolve(new, first=last.first, was_ready=last.was_ready)
    else:
        untouched = not any(map(podstate.is_active, pods_of(workload, snapshot).new))
    data = has_claims(workload) and rule.data == RESTORE and stops_first(workload) and untouched
    if has_claims(workload) and not data and rule.data != KEEP:
        return new
    return evolve(new, good=good, data=data)


def running_before(workload: Workload, snapshot: Snapshot) -> PodTemplateSpec | None:
    """Return the template of the oldest ready pod of another revision, for when none has passed."""
    found = [
        (template, pod)
        for template, pods in revisions(workload, snapshot)
        if not is_same(template, wanted(workload))
        for pod in filter(podstate.is_ready, pods)
    ]
    return min(found, key=lambda each: podstate.created_at(each[1]))[0] if found else None


def _judge(
    workload: Workload,
    update: Update,
    rule: PolicyRollback,
    snapshot: Snapshot,
    now: float,
    me: str,
) -> Result:
    """Record that the open update has passed or is rolled back, or say when to look again."""
    new, old = pods_of(workload, snapshot)
    if update.data and not update.was_ready and any(map(_was_ready, new)):
        return record(workload, evolve(update, was_ready=True), me)
    left_s = passes_in_s(workload, update, rule, new, old, snapshot, now)
    if left_s == 0:
        passed = evolve(update, state=PASSED, since=now, good=wanted(workload))
        return record(workload, passed, me, tell=update.good is not None)
    reports = (v for k, v in workload.metadata.annotations.items() if k.startswith(FAULT_PREFIX))
    fault = min((text for text in reports if text.startswith(f"{update.number} ")), default="")
    if not fault or why_no_rollback(workload, update, snapshot):
        return Result(requeue_after_s=min(left_s, RECHECK_S) if new else None)
    if not _may_roll_back(workload, update, snapshot, now, me):
        return Result(requeue_after_s=home.RETRY_S)
    undone = (*update.undone, update.first)[-UNDONE_MAX:] if update.data else update.undone
    failed = evolve(
        update, state=ROLLED_BACK, since=now, undone=undone, fault=fault.partition(" ")[2]
    )
    return record(workload, failed, me, tell=True)


def passes_in_s(
    workload: Workload,
    update: Update,
    rule: PolicyRollback,
    new: Sequence[Pod],
    old: Sequence[Pod],
    snapshot: Snapshot,
    now: float,
) -> float:
    """Return the seconds until the probation is passed, or infinity while pods are not ready.

    A rollout that cannot finish, as in a full cluster, passes later with the pods that run."""

    def counts(pod: Pod) -> bool:
        """Return whether the pod is active and its node is within reach."""
        return podstate.is_active(pod) and away_since(pod, snapshot.presence) is None

    started = [pod for pod in new if counts(pod) and pod.status.phase == podstate.RUNNING]
    # Outside a group, the claims get their snapshot only before the first new pod starts.
    if (started or update.group or not update.data) and is_accepted(workload, snapshot):
        return 0.0
    if not started or not all(podstate.is_available(pod, 0, now) for pod in started):
        return math.inf
    if any(port_check.fault(workload, pod, snapshot) for pod in started):
        return math.inf
    if any(is_unsure(pod, snapshot.presence) for pod in started):
        return BACK_S
    needed_s = math.ceil(rule.probation.seconds if rule.probation else 0)
    held_back = workload.desired() - pods_to_update(workload)
    if len(started) < pods_to_update(workload) or len(list(filter(counts, old))) > held_back:
        needed_s += math.ceil(max(DEADLINE_S, rule.deadline.seconds if rule.deadline else 0))
    waits_s = (podstate.available_in_s(pod, needed_s, now) or 0.0 for pod in started)
    begun = (update.since, snapshot.presence.clock_set, *map(port_check.listens_since, started))
    return max(*(times.left_s(since, needed_s, now) for since in begun), *waits_s)


def _may_roll_back(
    workload: Workload, update: Update, snapshot: Snapshot, now: float, me: str
) -> bool:
    """Return whether this node knows enough to decide the rollback now. Another node may have seen
    the update pass. That wins later, but a restore would have happened."""
    if not update.data:
        return not hosts.may_lack_news(snapshot)
    decides = not isinstance(workload, StatefulSet) or home.gate(workload, snapshot, me, now).open
    return decides and not home.may_be_stale(workload, snapshot)


def record(workload: Workload, update: Update, me: str, *, tell: bool = False) -> Result:
    """Return the write of this node's update record on the workload, with an Event if `tell`."""
    marks: dict[str, str | None] = {PREFIX + short_hash(me, length=10): update.text()}
    writes = edit(workload, with_annotations(workload, marks))
    if not tell:
        return Result(writes)
    type_, message = EVENTS[update.state]
    return Result(
        writes, (Notice(workload, type_, update.state, message + without_log(update.fault)),)
    )


def revisions(
    workload: Workload, snapshot: Snapshot
) -> Iterator[tuple[PodTemplateSpec, Sequence[Pod]]]:
    """Yield each template that has pods, with those pods."""
    uid = workload.metadata.uid or ""
    for rs in snapshot.owned(ReplicaSet, uid):
        if pods := snapshot.owned(Pod, rs.metadata.uid or ""):
            yield without_hash(rs.template()), pods
    own = snapshot.owned(Pod, uid)
    for revision in snapshot.owned(ControllerRevision, uid):
        names = (revision.metadata.name, history.hash_of(revision))
        pods = tuple(pod for pod in own if pod.metadata.labels.get(REVISION_HASH) in names)
        if pods:
            yield history.template_of(revision), pods


def stored_templates(workload: Workload, snapshot: Snapshot) -> list[PodTemplateSpec]:
    """Return the template of each revision in the workload's history, with or without pods."""
    uid = workload.metadata.uid or ""
    templates = [without_hash(rs.template()) for rs in snapshot.owned(ReplicaSet, uid)]
    return [*templates, *map(history.template_of, snapshot.owned(ControllerRevision, uid))]


def template_id(template: PodTemplateSpec) -> str:
    """Return a hash that is the same for a template in the spec, a record and a revision."""
    return template_hash(defaults.template(without_hash(template)))


def without_hash(template: PodTemplateSpec) -> PodTemplateSpec:
    """Return the template without the hash label that a ReplicaSet adds."""
    labels = {k: v for k, v in template.metadata.labels.items() if k != TEMPLATE_HASH}
    return evolve(template, metadata=evolve(template.metadata, labels=labels))


def is_same(a: PodTemplateSpec, b: PodTemplateSpec) -> bool:
    """Return whether two templates are equal, apart from defaults and the hash label."""
    return a == b or defaults.template(without_hash(a)) == defaults.template(without_hash(b))


def _was_ready(pod: Pod) -> bool:
    """Return whether the pod is ready or has ever been.

    A pod that has never been ready has had that condition since it started."""
    ready = podstate.ready_condition(pod)
    started = pod.status.start_time
    changed = ready.last_transition_time if ready else None
    later_s = (changed - started).total_seconds() if changed and started else 0
    return podstate.is_ready(pod) or later_s > 1
