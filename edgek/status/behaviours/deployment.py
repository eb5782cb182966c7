"""Deployments: how a rollout is judged, explained and shown."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey, ObjectMeta, get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.advice import changing, command
from edgek.api.remedies.steps import Step
from edgek.api.stored import running_images
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.admission.chain import Room
from edgek.controllers.policies import is_lost
from edgek.controllers.settled import SETTLING, UNSETTLED, Verdict, named, seconds_since
from edgek.controllers.workloads import progress, rollout
from edgek.controllers.workloads.deployment import (
    REVISION,
    find_new,
    new_set,
    overlapping,
    revision_of,
)
from edgek.projects import wording
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.owned_pods import (
    all_ready_s,
    awaited_images,
    because_of,
    if_placed,
    refused,
    replicas_refused,
    waited_for,
    worst_pod,
)
from edgek.status.behaviours.replicaset import READY, plan_pods
from edgek.status.explain import owners
from edgek.status.explain.dry_run import PodSet, active_pods, uid_of
from edgek.status.explain.remedies import of_unready
from edgek.status.printers.describe import Reader, created
from edgek.status.printers.describe_pods import Page, conditions, labels, owner_of, pod_template
from edgek.status.printers.tables import AGE, NAME, NONE, TEMPLATE, Column, count, selector_text
from edgek.util.classes import evolve
from edgek.util.humanize import counted
from edgek.util.routine import Routine, routine


def _settled(d: Deployment, snapshot: Snapshot, now: float) -> Verdict:
    others = overlapping(d, snapshot)
    if others:
        names = named("Deployment", [o.metadata.name for o in others])
        remedy = "delete one of them, and apply it again with labels and a selector of its own"
        return Verdict(UNSETTLED, f"the selector of {names} matches its pods too", remedy=remedy)
    if (d.status.observed_generation or 0) < (d.metadata.generation or 0):
        meta = ObjectMeta(name=d.metadata.name, namespace=d.metadata.namespace)
        if why := Room(snapshot).take(ReplicaSet(metadata=meta)):
            return refused(d.key, f"FailedCreate: {why.message}", why.quota)
    if waiting := awaited_images(d, _pods_of(d, snapshot), snapshot):
        return waiting
    for type_, bad in ((progress.REPLICA_FAILURE, "True"), (progress.PROGRESSING, "False")):
        condition = get_condition(d.status.conditions, type_)
        if condition is not None and condition.status == bad:
            reason = f"{condition.reason}: {condition.message}"
            since_s = seconds_since(condition.last_transition_time, now)
            found = worst_pod(_pods_of(d, snapshot), snapshot, now)
            quotes = _sets_at_fault(d, type_, snapshot)
            if found:
                pod, its = found
                reason += f" ({because_of(pod, its, snapshot).reason})"
                quotes += (pod,)
            if type_ == progress.REPLICA_FAILURE:
                refusal = replicas_refused(d.key, reason, condition, snapshot, since_s)
                return evolve(refusal, quotes=quotes)
            back = "go back to the last template"
            if any(volume.persistent_volume_claim for volume in d.template().spec.volumes):
                back += ", which then runs on the data as the newer one has left it"
            undo = Step(f"{back}:", changing(d.key, command("rollout undo", d.key)))
            if late := owners.told(d, snapshot, " has not become ready in time"):
                undo = Step("read", wording.compose_command("logs", d, snapshot))
            steps, told = (found[1].steps, found[1].told) if found else ((), None)
            if not (steps or late or snapshot.owned(ReplicaSet, d.metadata.uid or "")[1:]):
                unready = snapshot.get(Pod, *found[0][1:]) if found else None
                undo = wording.edit("correct it", d)  # There is no template to go back to.
                steps = of_unready(unready, snapshot) if unready else ()
            return Verdict(
                UNSETTLED, reason, since_s, remedy=steps or undo, told=told or late, quotes=quotes
            )
    pods = [p for p in _pods_of(d, snapshot) if not is_lost(p, snapshot, now)]
    bad_pod = worst_pod(pods, snapshot, now)
    if bad_pod is not None and bad_pod[1].state == UNSETTLED:
        return because_of(*bad_pod, snapshot)
    if not progress.is_complete(d, d.status):
        waited_s = bad_pod[1].since_s if bad_pod is not None else 0.0
        return _rolling(d, bad_pod, _rolling_s(d, snapshot, waited_s, now))
    many = counted(d.status.replicas, "pod")
    reason = f"{many} of the current template available" if d.desired() else f"stopped, {many}"
    if pods and all(map(podstate.is_completed, pods)):
        reason = f"{many} completed"
    return if_placed(d, reason, all_ready_s(pods, now), snapshot, now)


def _sets_at_fault(d: Deployment, type_: str, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    """Return the ReplicaSets that the Deployment's failed condition of this type is about."""
    sets = snapshot.owned(ReplicaSet, d.metadata.uid or "")
    if type_ == progress.REPLICA_FAILURE:
        return tuple(rs.key for rs in sets if get_condition(rs.status.conditions, type_))
    return (max(sets, key=revision_of).key,) if sets else ()


def _rolling_s(d: Deployment, snapshot: Snapshot, waited_s: float, now: float) -> float:
    """Estimate how many seconds the Deployment has been changing.

    In a rollout this counts from the first pod of the newest ReplicaSet. Otherwise it is the
    longest wait for a pod (`waited_s`). The Progressing condition does not help, since it stays
    True across rollouts.
    """
    sets = snapshot.owned(ReplicaSet, d.metadata.uid or "")
    pods = {revision_of(rs): snapshot.owned(Pod, rs.metadata.uid or "") for rs in sets}
    if sum(map(bool, pods.values())) < 2:
        return waited_s
    newest = (seconds_since(pod.metadata.creation_timestamp, now) for pod in pods[max(pods)])
    return max(newest, default=waited_s)


def _rolling(d: Deployment, bad_pod: tuple[ObjectKey, Verdict] | None, since_s: float) -> Verdict:
    """Describe a rollout in progress. `bad_pod` is a pod that delays it, with its verdict."""
    want = d.desired()
    status = d.status
    if (status.observed_generation or 0) < (d.metadata.generation or 0):
        return Verdict(SETTLING, "the controller has not processed the change yet", since_s)
    if d.spec.paused:
        return Verdict(SETTLING, "paused in the middle of a rollout", since_s)
    updated = status.updated_replicas or 0
    reason = (
        f"{min(updated, want)} of {counted(want, 'pod')} updated, "
        f"{status.available_replicas or 0} available"
    )
    for left, noun in ((status.replicas - updated, "old pod"), (updated - want, "surplus pod")):
        if left > 0:
            reason += f", {counted(left, noun)} left"
    if bad_pod is None:
        return Verdict(SETTLING, reason, since_s)
    pod, its = bad_pod
    return Verdict(SETTLING, f"{reason}; {pod}: {its.reason}", since_s, quotes=(pod,))


def _pods_of(d: Deployment, snapshot: Snapshot) -> list[Pod]:
    return [
        pod
        for rs in snapshot.owned(ReplicaSet, d.metadata.uid or "")
        for pod in snapshot.owned(Pod, rs.metadata.uid or "")
        if not podstate.is_deleting(pod)
    ]


def _why(d: Deployment, snapshot: Snapshot, now: float) -> Iterator[str]:
    want = d.desired()
    limits = rollout.bounds(d.spec.strategy, want)
    how = d.spec.strategy.type if d.spec.strategy is not None else "RollingUpdate"
    most, least = counted(want + limits.surge, "pod"), want - limits.unavailable
    bounds = f": at most {most}, at least {least} available"
    yield Routine(f"{how} of {counted(want, 'pod')}{bounds if how != 'Recreate' else ''}")
    if d.spec.paused:
        yield "paused: no rollout until it is resumed"
    for type_ in (progress.PROGRESSING, progress.AVAILABLE, progress.REPLICA_FAILURE):
        condition = get_condition(d.status.conditions, type_)
        if condition is not None:
            line = f"{type_} is {condition.status}: {condition.reason}: {condition.message}"
            is_healthy = condition.status == "True" and type_ != progress.REPLICA_FAILURE
            yield routine(line, when=is_healthy)
    for other in overlapping(d, snapshot):
        yield f"the selector of Deployment {other.metadata.name} matches its pods too"
    sets = snapshot.owned(ReplicaSet, d.metadata.uid or "")
    for rs in sorted(sets, key=revision_of, reverse=True):
        if rs.spec.replicas or rs.status.replicas:
            asked = counted(rs.spec.replicas or 0, "pod")
            yield (
                f"ReplicaSet {rs.metadata.name} (revision {revision_of(rs)}): "
                f"{rs.status.available_replicas or 0} of {asked} available"
            )
            yield from waited_for(snapshot.owned(Pod, rs.metadata.uid or ""), snapshot, now)


def _describe(page: Page, doc: Document, reader: Reader, _now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    created(page, doc)
    labels(page, doc["metadata"])
    page.field("Selector", selector_text(spec.get("selector")))
    page.field(
        "Replicas",
        f"{spec.get('replicas', 1)} desired | {status.get('updatedReplicas') or 0} updated | "
        f"{status.get('replicas') or 0} total | {status.get('availableReplicas') or 0} available | "
        f"{status.get('unavailableReplicas') or 0} unavailable",
    )
    strategy = spec.get("strategy") or {}
    page.field("StrategyType", strategy.get("type", "RollingUpdate"))
    page.field("MinReadySeconds", spec.get("minReadySeconds") or 0)
    if rolling := strategy.get("rollingUpdate"):
        page.field(
            "RollingUpdateStrategy",
            f"{rolling.get('maxUnavailable')} max unavailable, {rolling.get('maxSurge')} max surge",
        )
    pod_template(page, spec.get("template") or {}, running_images.of(doc))
    conditions(page, status.get("conditions"), ("Type", "Status", "Reason"))
    _replica_sets(page, doc, reader)


def _replica_sets(page: Page, doc: Document, reader: Reader) -> None:
    revision = (doc["metadata"].get("annotations") or {}).get(REVISION)
    old, new = [], []
    for other in reader.list("ReplicaSet", doc["metadata"].get("namespace", "")).docs:
        if owner_of(other) != doc["metadata"].get("uid"):
            continue
        spec, status = other.get("spec") or {}, other.get("status") or {}
        line = (
            f"{other['metadata']['name']} ({status.get('replicas') or 0}/"
            f"{spec.get('replicas') or 0} replicas created)"
        )
        mine = (other["metadata"].get("annotations") or {}).get(REVISION)
        if revision is not None and mine == revision:
            new.append(line)
        elif spec.get("replicas") or status.get("replicas"):
            old.append(line)
    page.field("OldReplicaSets", ", ".join(old) or NONE)
    page.field("NewReplicaSet", ", ".join(new) or NONE)


def _dry_run(d: Deployment, snapshot: Snapshot) -> PodSet | None:
    if d.spec.paused:
        return None
    sets = snapshot.owned(ReplicaSet, uid_of(d))
    same = find_new(d, sets)
    old = [p for rs in sets if rs is not same for p in active_pods(rs, snapshot)]
    pods = plan_pods(d, same or new_set(d, snapshot), old, snapshot)
    recreates = d.spec.strategy is not None and d.spec.strategy.type == "Recreate"
    limits = rollout.bounds(d.spec.strategy, d.desired() or 1)
    pods.creates_first = not recreates and not limits.unavailable
    return pods


DEPLOYMENT = Behaviour(
    kind=Deployment,
    settled=_settled,
    why=_why,
    describe=_describe,
    dry_run=_dry_run,
    columns=(
        NAME,
        READY,
        Column("Up-to-date", count("status", "updatedReplicas"), "integer"),
        Column("Available", count("status", "availableReplicas"), "integer"),
        AGE,
        *TEMPLATE,
    ),
)
