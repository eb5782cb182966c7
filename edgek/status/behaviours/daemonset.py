"""DaemonSets: how they are judged, explained and shown."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from attrs import define, evolve

from edgek.api.kinds.controllerrevision import REVISION_HASH
from edgek.api.kinds.daemonset import ROLLING_UPDATE, DaemonSet
from edgek.api.pod import Pod
from edgek.api.stored import running_images
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Verdict, named
from edgek.controllers.workloads import daemonset, history
from edgek.controllers.workloads.daemon_nodes import DaemonNode, nodes_of, spec_for
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.owned_pods import (
    all_ready_s,
    because_of,
    refused,
    waited_for,
    worst_pod,
)
from edgek.status.behaviours.replicaset import pods_status
from edgek.status.explain.dry_run import PodSet, active_pods, uid_of
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels, pod_template
from edgek.status.printers.tables import AGE, NAME, TEMPLATE, Column, count, selector_text
from edgek.util.humanize import counted

_COUNTS = (
    ("Desired Number of Nodes Scheduled", "desiredNumberScheduled"),
    ("Current Number of Nodes Scheduled", "currentNumberScheduled"),
    ("Number of Nodes Scheduled with Up-to-date Pods", "updatedNumberScheduled"),
    ("Number of Nodes Scheduled with Available Pods", "numberAvailable"),
    ("Number of Nodes Misscheduled", "numberMisscheduled"),
)


def _settled(ds: DaemonSet, snapshot: Snapshot, now: float) -> Verdict:
    """Only reachable nodes count. An unreachable one and its pod are Unsettled themselves."""
    nodes, status = _nodes(ds, snapshot), ds.status
    wanted = [node for node in nodes if not node.excluded]
    pods = [pod for node in wanted for pod in node.pods]
    outdated = status.current_number_scheduled > (status.updated_number_scheduled or 0)
    surges = outdated and len(pods) == len(wanted) and daemonset.limits(ds, len(wanted))[0] > 0
    if why := daemonset.refusal(ds, snapshot, another=surges or len(pods) < len(wanted)):
        return refused(ds.key, f"FailedCreate: {why.message}", why.quota)
    bad = worst_pod(pods, snapshot, now)
    if bad is not None and bad[1].state == UNSETTLED:
        return because_of(*bad, snapshot)
    seen = (status.observed_generation or 0) >= (ds.metadata.generation or 0)
    if not seen or status.desired_number_scheduled != len(wanted):
        return Verdict(SETTLING, "the controller has not processed the change yet")
    available = status.number_available or 0
    old = status.current_number_scheduled - (status.updated_number_scheduled or 0)
    rolls = ds.spec.update_strategy.type == ROLLING_UPDATE
    reason = f"available on {available} of {counted(len(wanted), 'node')}"
    if old:
        reason += f", {counted(old, 'old pod')} left" + ("" if rolls else " to delete (OnDelete)")
    if bad is not None:
        pod, its = bad
        return Verdict(SETTLING, f"{reason}; {pod}: {its.reason}", its.since_s, quotes=(pod,))
    if available < len(wanted) or len(pods) != len(wanted) or (old and rolls):
        return Verdict(SETTLING, reason)
    if leaving := [node.name for node in nodes if node.evicts and node.pods and not node.offline]:
        return Verdict(SETTLING, f"{reason}; removing its pod from {named('node', leaving)}")
    if away := [n.name for n in nodes if n.name in snapshot.presence.away and not n.evicts]:
        reason += f", not counting unreachable {named('node', away)}"
    return Verdict(SETTLED, reason if wanted else "no node can run it", all_ready_s(pods, now))


def _why(ds: DaemonSet, snapshot: Snapshot, now: float) -> Iterator[str]:
    nodes, status = _nodes(ds, snapshot), ds.status
    yield (
        f"{counted(ds.desired(), 'pod')} desired, {status.current_number_scheduled} current, "
        f"{status.updated_number_scheduled or 0} updated, {status.number_available or 0} available"
    )
    surge, unavailable = daemonset.limits(ds, ds.desired())
    if surge:
        yield f"RollingUpdate: a new pod starts first, on {counted(surge, 'node')} at a time"
    elif unavailable:
        yield f"RollingUpdate: at most {counted(unavailable, 'node')} without an available pod"
    else:
        yield "OnDelete: a pod gets a new template only when you delete it"
    excluded: dict[str, list[str]] = defaultdict(list)
    for node in nodes:
        if node.excluded:
            excluded[node.excluded].append(node.name)
    for reason, names in excluded.items():
        yield f"no new pod on {named('node', names)}: {'each' if names[1:] else 'it'} {reason}"
    yield from waited_for(tuple(pod for node in nodes for pod in node.pods), snapshot, now)


def _nodes(ds: DaemonSet, snapshot: Snapshot) -> list[DaemonNode]:
    return nodes_of(ds, snapshot.owned(Pod, uid_of(ds)), snapshot)


def _describe(page: Page, doc: Document, reader: Reader, now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    page.field("Selector", selector_text(spec.get("selector")))
    page.field("Node-Selector", _node_selector(doc, now))
    labels(page, doc["metadata"])
    page.field("Update Strategy", (spec.get("updateStrategy") or {}).get("type", ROLLING_UPDATE))
    for title, name in _COUNTS:
        page.field(title, status.get(name) or 0)
    pods_status(page, doc, reader)
    pod_template(page, spec.get("template") or {}, running_images.of(doc))


def _node_selector(doc: Document, _: float) -> str:
    pod = ((doc.get("spec") or {}).get("template") or {}).get("spec") or {}
    return selector_text(pod.get("nodeSelector"))


@define(kw_only=True)
class _DaemonPods(PodSet):
    nodes: list[str]  # the node of each new pod

    def pod(self, number: int) -> Pod:
        pod = super().pod(number)
        if not isinstance(self.obj, DaemonSet) or not self.nodes:
            return pod
        return evolve(pod, spec=spec_for(self.obj, self.nodes[number]))


def _dry_run(ds: DaemonSet, snapshot: Snapshot) -> PodSet:
    ds = evolve(ds, metadata=evolve(ds.metadata, uid=uid_of(ds)))
    revision = history.hash_of(history.sync(ds, snapshot).current)
    surge, unavailable = daemonset.limits(ds, 1)
    kept: list[Pod] = []
    removed: list[Pod] = []
    lacking: list[str] = []
    for node in nodes_of(ds, active_pods(ds, snapshot), snapshot):
        replaces = unavailable or (surge and not node.excluded)
        runs = False
        for pod in node.pods:
            old = pod.metadata.labels.get(REVISION_HASH) != revision
            goes = node.evicts or (old and replaces)
            goes = goes and not (node.offline and node.excluded)
            (removed if goes else kept).append(pod)
            runs = runs or (not goes and bool(pod.spec.node_name))
        if not node.excluded and not runs:
            lacking.append(node.name)
    stays = [pod for pod in kept if pod.spec.node_name]
    pending = [pod for pod in kept if not pod.spec.node_name]
    return _DaemonPods(
        ds, ds.spec.template, ds, stays, removed, pending, len(lacking), bool(surge), nodes=lacking
    )


DAEMON_SET = Behaviour(
    kind=DaemonSet,
    settled=_settled,
    why=_why,
    describe=_describe,
    dry_run=_dry_run,
    columns=(
        NAME,
        Column("Desired", count("status", "desiredNumberScheduled"), "integer"),
        Column("Current", count("status", "currentNumberScheduled"), "integer"),
        Column("Ready", count("status", "numberReady"), "integer"),
        Column("Up-to-date", count("status", "updatedNumberScheduled"), "integer"),
        Column("Available", count("status", "numberAvailable"), "integer"),
        Column("Node Selector", _node_selector),
        AGE,
        *TEMPLATE,
    ),
)
