"""StatefulSets: how their state is judged, explained and shown."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from attrs import define, evolve, field

from edgek.api.claimspec import PersistentVolumeClaimTemplate
from edgek.api.core import Service
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.statefulset import ROLLING, StatefulSet
from edgek.api.pod import Pod
from edgek.api.stored import running_images
from edgek.api.volume import EphemeralVolumeSource, Volume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.partition import home
from edgek.controllers.settled import SETTLING, UNSETTLED, Verdict, named
from edgek.controllers.workloads.statefulset import State, observe, plan, status_of
from edgek.controllers.workloads.statefulset_pods import missing_claims, pod_name
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.owned_pods import (
    all_ready_s,
    awaited_images,
    because_of,
    if_placed,
    refused,
    waited_for,
    worst_pod,
)
from edgek.status.behaviours.replicaset import READY
from edgek.status.explain.dry_run import PodSet, uid_of
from edgek.status.printers.describe import Reader, created
from edgek.status.printers.describe_pods import Page, labels, owner_of, pod_template
from edgek.status.printers.tables import AGE, NAME, NONE, TEMPLATE, selector_text
from edgek.util.humanize import counted


def _settled(sts: StatefulSet, snapshot: Snapshot, now: float) -> Verdict:
    state = observe(sts, snapshot, now)
    step = plan(state, may_decide=False)
    if step.refusal:
        return refused(sts.key, f"FailedCreate: {step.refusal.message}", step.refusal.quota)
    bad = worst_pod(state.pods.values(), snapshot, now)
    if bad is not None and bad[1].state == UNSETTLED:
        return because_of(*bad, snapshot)
    if waiting := awaited_images(sts, state.outdated(), snapshot):
        return waiting
    if _is_complete(state) and sts.status == status_of(state):
        ready_s = all_ready_s(state.pods.values(), now)
        return if_placed(sts, _progress(state), ready_s, snapshot, now)
    causes = (home.waiting(sts, snapshot), *step.obstacles[:1])
    reason = "; ".join(filter(None, (_progress(state), *causes)))
    if bad is None:
        return Verdict(SETTLING, reason)
    pod, its = bad
    return Verdict(SETTLING, f"{reason}; {pod}: {its.reason}", its.since_s, quotes=(pod,))


def _is_complete(state: State) -> bool:
    healthy = all(state.is_healthy(state.pods.get(n)) for n in state.sts.ordinals())
    return healthy and not state.surplus() and not state.outdated()


def _progress(state: State) -> str:
    ordinals = state.sts.ordinals()
    available = sum(state.is_healthy(state.pods.get(n)) for n in ordinals)
    parts = [f"{available} of {counted(len(ordinals), 'pod')} available"]
    for pods, verb in ((state.outdated(), "update"), (state.surplus(), "delete")):
        if pods:
            parts.append(f"{len(pods)} left to {verb}")
    return ", ".join(parts)


def _why(sts: StatefulSet, snapshot: Snapshot, now: float) -> Iterator[str]:
    state = observe(sts, snapshot, now)
    step = plan(state, may_decide=False)
    yield _progress(state)
    yield home.waiting(sts, snapshot) or f"its home node is {home.home_of(sts, snapshot)}"
    if step.refusal:
        yield step.refusal.message
    yield from filter(None, step.obstacles[:3])
    unhealthy = [n for n in sts.ordinals() if not state.is_healthy(state.pods.get(n))]
    later = [pod_name(sts, n) for n in unhealthy[1:] if n not in state.pods]
    if state.ordered and later:
        first = pod_name(sts, unhealthy[0])
        yield f"OrderedReady: {named('pod', later)} will be created when {first} is available"
    yield from _rollout(state)
    yield from waited_for(tuple(state.pods.values()), snapshot, now)
    name = sts.spec.service_name
    service = snapshot.get(Service, sts.key.namespace, name) if name else None
    if name and (service is None or service.spec.cluster_ip != "None"):
        yield f"its pods have no DNS names: they need a Service {name} with clusterIP: None"


def _rollout(state: State) -> Iterator[str]:
    outdated = [pod.metadata.name for pod in state.outdated()]
    if outdated:
        yield f"updating to revision {state.update.revision}; the next pod is {outdated[0]}"
    old = (p for p in state.pods.values() if podstate.is_active(p) and not state.is_updated(p))
    surplus = {pod.metadata.name for pod in state.surplus()}
    kept = [p.metadata.name for p in old if p.metadata.name not in {*outdated, *surplus}]
    if kept and state.sts.spec.update_strategy.type == ROLLING:
        yield f"partition {state.sts.partition()} keeps {named('pod', kept)} at an earlier revision"
    elif kept:
        yield f"OnDelete: delete {named('pod', kept)} to apply the current template"


def _describe(page: Page, doc: Document, reader: Reader, _now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    created(page, doc)
    page.field("Selector", selector_text(spec.get("selector")))
    labels(page, doc["metadata"])
    page.field("Replicas", f"{spec.get('replicas', 1)} desired | {status.get('replicas', 0)} total")
    page.field("Service", spec.get("serviceName") or NONE)
    page.field("Pod Management", spec.get("podManagementPolicy"))
    strategy = spec.get("updateStrategy") or {}
    details = (f"{name} {value}" for name, value in (strategy.get("rollingUpdate") or {}).items())
    page.field("Update Strategy", ", ".join((strategy.get("type", ROLLING), *details)))
    pods = reader.list("Pod", doc["metadata"].get("namespace", "")).docs
    mine = (pod for pod in pods if owner_of(pod) == doc["metadata"].get("uid"))
    phases = Counter((pod.get("status") or {}).get("phase") or "Pending" for pod in mine)
    phases["Waiting"] = phases["Pending"]
    shown = ("Running", "Waiting", "Succeeded", "Failed")
    page.field("Pods Status", " / ".join(f"{phases[phase]} {phase}" for phase in shown))
    pod_template(page, spec.get("template") or {}, running_images.of(doc))
    claims = [_claim_text(claim) for claim in spec.get("volumeClaimTemplates") or ()]
    page.field("Volume Claims", "; ".join(claims) or NONE)
    policy = spec.get("persistentVolumeClaimRetentionPolicy") or {}
    page.field("Claim Retention", ", ".join(f"{when} {what}" for when, what in policy.items()))


def _claim_text(claim: Document) -> str:
    spec = claim["spec"]
    size, modes = spec["resources"]["requests"]["storage"], " ".join(spec["accessModes"])
    storage_class = spec.get("storageClassName", "default")
    return f"{claim['metadata']['name']} ({size}, {modes}, class {storage_class or NONE})"


@define
class _OrdinalPods(PodSet):
    """Each pod has its own claims, so the pods are placed as they would be created."""

    state: State = field(kw_only=True)
    lacking: Sequence[int] = field(kw_only=True)  # the ordinals to place

    def pod(self, number: int) -> Pod:
        """A claim that does not exist yet is placed like that of an ephemeral volume."""
        pod = self.state.wanted_pod(self.lacking[number] if self.lacking else 0)
        missing = missing_claims(self.state.sts, pod, self.state.snapshot)
        specs = {claim.metadata.name: claim.spec for claim in missing}

        def planned(volume: Volume) -> Volume:
            spec = specs.get(pod.claim_name(volume))
            if spec is None:
                return volume
            template = PersistentVolumeClaimTemplate(spec=spec)
            return Volume(
                name=volume.name, ephemeral=EphemeralVolumeSource(volume_claim_template=template)
            )

        spec = evolve(pod.spec, volumes=tuple(map(planned, pod.spec.volumes)))
        return Pod(metadata=evolve(pod.metadata, uid=str(pod.key)), spec=spec)


def _dry_run(sts: StatefulSet, snapshot: Snapshot) -> PodSet:
    sts = evolve(sts, metadata=evolve(sts.metadata, uid=uid_of(sts)))
    state = observe(sts, snapshot, 0.0)
    removed = [*filter(podstate.is_active, state.surplus()), *state.outdated()]
    gone = {pod.key for pod in removed}
    kept = {n: p for n, p in state.pods.items() if podstate.is_active(p) and p.key not in gone}
    stays = [pod for pod in kept.values() if pod.spec.node_name]
    pending = [pod for pod in kept.values() if not pod.spec.node_name]
    lacking = [n for n in sts.ordinals() if n not in kept or not kept[n].spec.node_name]
    return _OrdinalPods(
        sts,
        sts.template(),
        sts,
        stays,
        removed,
        pending,
        len(lacking),
        state=state,
        lacking=lacking,
    )


STATEFUL_SET = Behaviour(
    kind=StatefulSet,
    settled=_settled,
    why=_why,
    describe=_describe,
    dry_run=_dry_run,
    columns=(NAME, READY, AGE, *TEMPLATE[:2]),
)
