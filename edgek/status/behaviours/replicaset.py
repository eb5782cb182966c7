"""ReplicaSets. This behaviour fits any workload that has the status of a ReplicaSet."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import attrs

from edgek.api.apps import ReplicaSet
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.store.api import Document
from edgek.controllers.policies import is_lost
from edgek.controllers.settled import SETTLING, UNSETTLED, Verdict, seconds_since
from edgek.controllers.workloads import progress
from edgek.controllers.workloads.surplus import ranked_for_deletion
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.owned_pods import (
    all_ready_s,
    because_of,
    if_placed,
    replicas_refused,
    waited_for,
    worst_pod,
)
from edgek.status.explain.dry_run import PodSet, active_pods, pod_set, uid_of
from edgek.status.printers.describe import Reader, controlled_by
from edgek.status.printers.describe_pods import Page, conditions, labels, owner_of, pod_template
from edgek.status.printers.tables import AGE, NAME, TEMPLATE, Column, count, selector_text
from edgek.util.humanize import counted


def _settled(rs: Workload, snapshot: Snapshot, now: float) -> Verdict:
    want = rs.desired()
    failure = get_condition(rs.status.conditions, progress.REPLICA_FAILURE)
    if failure is not None and failure.status == "True":
        since_s = seconds_since(failure.last_transition_time, now)
        return replicas_refused(
            (workload_of(rs, snapshot) or rs).key,
            f"{failure.reason}: {failure.message}",
            failure,
            snapshot,
            since_s,
        )
    pods = [p for p in snapshot.owned(Pod, rs.metadata.uid or "") if not podstate.is_deleting(p)]
    pods = [p for p in pods if not is_lost(p, snapshot, now)]
    bad = worst_pod(pods, snapshot, now)
    if bad is not None and bad[1].state == UNSETTLED:
        return because_of(*bad, snapshot)
    available = rs.status.available_replicas or 0
    seen = (rs.status.observed_generation or 0) >= (rs.metadata.generation or 0)
    if not seen or rs.status.replicas != want or available != want:
        reason = f"{available} of {counted(want, 'pod')} available"
        if bad is None:
            return Verdict(SETTLING, reason)
        pod, its = bad
        return Verdict(SETTLING, f"{reason}; {its.reason}", its.since_s, quotes=(pod,))
    reason = f"{want} of {counted(want, 'pod')} available"
    return if_placed(rs, reason, all_ready_s(pods, now), snapshot, now)


def _why(rs: Workload, snapshot: Snapshot, now: float) -> Iterator[str]:
    want = rs.desired()
    status = rs.status
    yield (
        f"{counted(want, 'pod')} desired, {status.replicas} current, "
        f"{status.ready_replicas or 0} ready, {status.available_replicas or 0} available"
    )
    failure = get_condition(status.conditions, progress.REPLICA_FAILURE)
    if failure is not None:
        yield f"{failure.reason}: {failure.message}"
    yield from waited_for(snapshot.owned(Pod, rs.metadata.uid or ""), snapshot, now)


def _describe(page: Page, doc: Document, reader: Reader, _now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    page.field("Selector", selector_text(spec.get("selector")))
    labels(page, doc["metadata"])
    controlled_by(page, doc)
    page.field(
        "Replicas", f"{status.get('replicas') or 0} current / {spec.get('replicas') or 0} desired"
    )
    pods_status(page, doc, reader)
    pod_template(page, spec.get("template") or {})
    conditions(page, status.get("conditions"), ("Type", "Status", "Reason"))


def pods_status(page: Page, doc: Document, reader: Reader) -> None:
    """Show how many of the workload's pods are in each phase."""
    phases: dict[str, int] = {"Running": 0, "Waiting": 0, "Succeeded": 0, "Failed": 0}
    for other in reader.list("Pod", doc["metadata"].get("namespace", "")).docs:
        if owner_of(other) == doc["metadata"].get("uid"):
            phase = (other.get("status") or {}).get("phase") or "Pending"
            phase = "Waiting" if phase == "Pending" else phase
            phases[phase] = phases.get(phase, 0) + 1
    page.field("Pods Status", " / ".join(f"{n} {phase}" for phase, n in phases.items()))


def _dry_run(rs: Workload, snapshot: Snapshot) -> PodSet:
    return plan_pods(rs, rs, (), snapshot)


def plan_pods(obj: Workload, rs: Workload, old: Sequence[Pod], snapshot: Snapshot) -> PodSet:
    """Return the pods that `obj` would run through `rs`. `old` are those of earlier templates."""
    active = active_pods(rs, snapshot)
    surplus = ranked_for_deletion(rs, active, snapshot)[: max(0, len(active) - obj.desired())]
    rs = attrs.evolve(rs, metadata=attrs.evolve(rs.metadata, uid=uid_of(rs)))
    kept = [pod for pod in active if pod not in surplus]
    return pod_set(obj, rs.template(), rs, kept, (*old, *surplus), obj.desired())


def _ready(doc: Document, _: float) -> str:
    ready = doc.get("status", {}).get("readyReplicas") or 0
    return f"{ready}/{doc.get('spec', {}).get('replicas', 1)}"


READY = Column("Ready", _ready)  # of the workloads that roll out replicas
REPLICA_SET = Behaviour(
    kind=ReplicaSet,
    settled=_settled,
    why=_why,
    describe=_describe,
    dry_run=_dry_run,
    columns=(
        NAME,
        Column("Desired", count("spec", "replicas"), "integer"),
        Column("Current", count("status", "replicas"), "integer"),
        Column("Ready", count("status", "readyReplicas"), "integer"),
        AGE,
        *TEMPLATE,
    ),
)
