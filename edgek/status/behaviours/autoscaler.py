"""Autoscalers and HorizontalPodAutoscalers. `edgek.autoscaling` runs their loops."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.autoscalers import (
    ABLE_TO_SCALE,
    OVERLOADED,
    SCALING_ACTIVE,
    SCALING_LIMITED,
    AnyAutoscaler,
    autoscalers_of,
    is_overloaded,
    is_paused,
    obstacle,
    sensor_failures,
)
from edgek.api.core import Node, Service
from edgek.api.kinds.autoscaler import Autoscaler, ignored_annotations, pauses
from edgek.api.kinds.horizontalpodautoscaler import HorizontalPodAutoscaler
from edgek.api.kinds.pod_state import is_active
from edgek.api.kinds.service import HEADLESS
from edgek.api.meta import Condition, ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command, Step, edgek
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.networking.endpoints import serving_pods
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Explanation,
    Verdict,
    seconds_since,
)
from edgek.network.backends import selected_pods, workloads_in
from edgek.projects.wording import edit
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.owned_pods import all_ready_s
from edgek.status.printers.describe import Reader, plain
from edgek.status.printers.describe_pods import Page, conditions
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at, count

# An application is often applied together with the server that its sensor reads.
FIRST_ENDPOINT_S = 30.0
RECOVERY_S = 15.0  # A sensor has this long to get an answer from a pod that has become ready.


def _settled(autoscaler: AnyAutoscaler, snapshot: Snapshot, now: float) -> Verdict:
    status, age_s = autoscaler.status, seconds_since(autoscaler.metadata.creation_timestamp, now)
    able = get_condition(status.conditions, ABLE_TO_SCALE)
    able_s = seconds_since(able.last_transition_time, now) if able else age_s
    if blocked := obstacle(autoscaler, snapshot):
        return evolve(_blocked(autoscaler, *blocked, snapshot), since_s=able_s)
    if is_paused(autoscaler):
        return _paused(autoscaler)
    if able is not None and able.reason == "FailedUpdateScale":
        step = Step("on each node, check the disk:", edgek("doctor"))
        return Verdict(UNSETTLED, able.message or "", able_s, remedy=step)
    active = get_condition(status.conditions, SCALING_ACTIVE)
    if active is None:
        step = Step("on each node, read the log:", Command(("sudo", "journalctl", "-u", "edgek")))
        return _waiting("waiting for its first readings", age_s, step)
    found = _by_readings(autoscaler, active, snapshot, now)
    return evolve(found, warnings=tuple(_cannot_wake(autoscaler, snapshot)))


def _waiting(reason: str, since_s: float, remedy: Step) -> Verdict:
    if since_s < PATIENCE_S:
        return Verdict(SETTLING, reason, since_s)
    return Verdict(UNSETTLED, reason, since_s, remedy=remedy)


def _blocked(autoscaler: AnyAutoscaler, reason: str, message: str, snapshot: Snapshot) -> Verdict:
    if reason != "AmbiguousTarget":
        steps = Step("create the target"), edit("name another", autoscaler)
        return Verdict(UNSETTLED, message, remedy=steps)
    rivals = autoscalers_of(snapshot, autoscaler.target_key())
    newest = max(rivals, key=lambda a: (str(a.metadata.creation_timestamp), a.key)).key
    remedy = f"keep only one, for example: {command('delete', newest)}"
    causes = () if newest == autoscaler.key else (newest,)
    return Verdict(UNSETTLED, message, remedy=remedy, causes=causes)


def _paused(autoscaler: AnyAutoscaler) -> Verdict:
    """Its sensors may fail meanwhile."""
    resume = command("rollout resume", autoscaler.key)
    return Verdict(SETTLED, f"it is paused, until you run: {resume}")


def _by_readings(
    autoscaler: AnyAutoscaler, active: Condition, snapshot: Snapshot, now: float
) -> Verdict:
    status = autoscaler.status
    message, since_s = active.message or "", seconds_since(active.last_transition_time, now)
    limited = get_condition(status.conditions, SCALING_LIMITED)
    if active.reason == "ScalingDisabled":
        return Verdict(SETTLED, message, since_s)
    if active.status == "False":
        each = [_failure(autoscaler, failure, snapshot, now) for failure in sensor_failures(active)]
        worst = min(each, key=lambda it: (it.state != UNSETTLED, bool(it.causes)))
        causes = dict.fromkeys(key for it in each if worst.causes for key in it.causes)
        return evolve(worst, reason=message, since_s=since_s, causes=tuple(causes))
    if limited is not None and is_overloaded(autoscaler):
        reason = f"it is held at its maximum of {status.current_replicas}, and {OVERLOADED}"
        step = edit("raise maxReplicas or the sensor's target", autoscaler)
        told = Explanation(
            f"{autoscaler.key}: {reason}", f"{autoscaler.target_key()} gets no more pods"
        )
        held_s = seconds_since(limited.last_transition_time, now)
        return Verdict(UNSETTLED, reason, held_s, remedy=step, told=told)
    if active.status != "True":
        found = _waiting(message, since_s, edit("check what its sensors read", autoscaler))
        silent = active.facts.get("silent", "").split()
        away = tuple(ObjectKey(Node.KIND, "", n) for n in silent if n in snapshot.presence.away)
        no_pods = active.facts.get("cause") == "NoPods"
        return evolve(found, causes=(autoscaler.target_key(),) if no_pods else away)
    if status.observed_generation != autoscaler.metadata.generation:
        return Verdict(SETTLING, "waiting for its loop to see the change")
    if limited is not None and limited.reason == "TooManyReplicas":
        return Verdict(SETTLED, f"the sensors ask for more, but {limited.message}", since_s)
    return Verdict(SETTLED, "", since_s)


def _failure(
    autoscaler: AnyAutoscaler, facts: dict[str, str], snapshot: Snapshot, now: float
) -> Verdict:
    """Judge one sensor's failure by the state of what it reads."""
    namespace = autoscaler.key.namespace
    steps = Step("provide what the sensor needs"), edit("correct it", autoscaler)
    failed = Verdict(UNSETTLED, remedy=steps)
    if name := facts.get("ingress"):  # Requests arrive, and none is answered.
        return evolve(failed, causes=(ObjectKey("Ingress", namespace, name),))
    if name := facts.get("pod"):
        pod = snapshot.get(Pod, namespace, name)
        return _patient(failed, RECOVERY_S - all_ready_s((pod,), now)) if pod else failed
    service = snapshot.get(Service, namespace, facts.get("service", ""))
    if service is None:
        return failed
    selector = service.spec.selector
    pods = [pod for pod in selected_pods(service, snapshot) if is_active(pod)] if selector else []
    if ready := serving_pods(pods, snapshot.presence):
        return _patient(failed, RECOVERY_S - all_ready_s(ready, now), service.key)
    if not selector and facts.get("cause") != "NoEndpoint":
        return failed  # Its endpoints are listed by hand.
    workloads = workloads_in(namespace, snapshot, selector) if selector else ()
    makers = (w.key for w in workloads if w.desired())
    remedy = f"start the server that the sensor reads: {command('why', service.key)}"
    failed = Verdict(UNSETTLED, remedy=remedy, causes=(service.key, *makers))
    left_s = FIRST_ENDPOINT_S - seconds_since(autoscaler.metadata.creation_timestamp, now)
    return _patient(failed, left_s, *failed.causes)


def _patient(failed: Verdict, left_s: float, *causes: ObjectKey) -> Verdict:
    return Verdict(SETTLING, changes_in_s=left_s, causes=causes) if left_s > 0 else failed


def _cannot_wake(autoscaler: AnyAutoscaler, snapshot: Snapshot) -> Iterator[Caution]:
    """Only a queue, a schedule or a connection starts a workload that has no pods."""
    if not isinstance(autoscaler, Autoscaler) or autoscaler.spec.min_replicas != 0:
        return
    target = snapshot.find(autoscaler.target_key())
    if autoscaler.is_dry_run() or not isinstance(target, Workload):
        return
    if any(sensor.queue_depth or sensor.schedule for sensor in autoscaler.spec.sensors):
        return
    services = snapshot.selecting(Service, target.key.namespace, target.template().metadata.labels)
    if all(service.spec.cluster_ip == HEADLESS for service in services):
        yield Caution(
            f"nothing can wake {target.KIND} {target.key.name} from zero replicas",
            "give it a Service with a cluster IP, or set minReplicas to 1",
            steps=(Step("give it a Service with a cluster IP"), Step("set minReplicas to 1")),
        )


def _why(autoscaler: AnyAutoscaler, snapshot: Snapshot, now: float) -> Iterator[str]:
    spec, target = autoscaler.spec, autoscaler.target_key()
    verb = "is a dry run, and would keep" if autoscaler.is_dry_run() else "keeps"
    verb = "is paused, and would keep" if is_paused(autoscaler) else verb
    least = 1 if spec.min_replicas is None else spec.min_replicas
    yield f"{verb} {target.kind} {target.name} between {least} and {spec.max_replicas} replicas"
    yield from ignored_annotations(autoscaler.metadata.annotations)


def _reference(doc: Document, _: float) -> str:
    target = doc.get("spec", {}).get("target") or doc.get("spec", {}).get("scaleTargetRef") or {}
    return f"{target.get('kind')}/{target.get('name')}"


def _sensors(doc: Document, _: float) -> str:
    return (
        ",".join(name for sensor in doc.get("spec", {}).get("sensors", ()) for name in sensor)
        or NONE
    )


def _desired(doc: Document, now: float) -> str:
    desired = at("status", "desiredReplicas", default="<unknown>")(doc, now)
    if pauses(doc["metadata"].get("annotations")):
        return f"{desired} (paused)"
    return f"{desired} (dry run)" if doc.get("spec", {}).get("dryRun") else str(desired)


def _targets(doc: Document, _: float) -> str:
    """Return each metric's reading and target, such as "cpu: 12%/50%"."""
    measured = (m["resource"] for m in doc.get("status", {}).get("currentMetrics", ()))
    readings = {resource["name"]: resource["current"] for resource in measured}
    cells = []
    for resource in (
        m["resource"] for m in doc.get("spec", {}).get("metrics", ()) if "resource" in m
    ):
        name, target = resource["name"], resource["target"]
        percent = "averageUtilization" in target
        field, unit = ("averageUtilization", "%") if percent else ("averageValue", "")
        reading = readings.get(name, {}).get(field)
        shown = "<unknown>" if reading is None else f"{reading}{unit}"
        cells.append(f"{name}: {shown}/{target[field]}{unit}")
    return ", ".join(cells) + (" (paused)" if pauses(doc["metadata"].get("annotations")) else "")


def _describe(page: Page, doc: Document, reader: Reader, now: float) -> None:
    plain(page, doc, reader, now)
    page.field("Reference", _reference(doc, now))
    if doc["kind"] == Autoscaler.KIND:
        page.field("Sensors", _sensors(doc, now))
    else:
        page.field("Metrics", _targets(doc, now))
    page.field("Min replicas", doc.get("spec", {}).get("minReplicas", 1))
    page.field("Max replicas", doc.get("spec", {}).get("maxReplicas"))
    status = doc.get("status", {})
    current = status.get("currentReplicas", 0)
    page.field("Replicas", f"{current} current / {_desired(doc, now)} desired")
    if rows := status.get("conditions"):
        conditions(page, rows, ("Type", "Status", "Reason", "Message"))


_REFERENCE = Column("Reference", _reference)
_REPLICAS = (
    Column("MinPods", at("spec", "minReplicas", default=1), "integer"),
    Column("MaxPods", count("spec", "maxReplicas"), "integer"),
    Column("Replicas", count("status", "currentReplicas"), "integer"),
)
AUTOSCALER = Behaviour(
    kind=Autoscaler,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        _REFERENCE,
        Column("Sensors", _sensors),
        *_REPLICAS,
        Column("Desired", _desired),
        AGE,
    ),
)
HORIZONTAL_POD_AUTOSCALER = evolve(
    AUTOSCALER,
    kind=HorizontalPodAutoscaler,
    columns=(NAME, _REFERENCE, Column("Targets", _targets), *_REPLICAS, AGE),
)
