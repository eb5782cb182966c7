"""The lines that `edgek why` prints about a pod."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from edgek.api import results
from edgek.api.container import Container
from edgek.api.core import Node
from edgek.api.grant import HOST_NETWORK, host_command
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.node import MULTICAST_COPIED
from edgek.api.kinds.pod import (
    CONFIG_CURRENT,
    PROBES_PASSING,
)
from edgek.api.kinds.workloadpolicy import SETTINGS
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import (
    LIMITS_ENFORCED,
    ContainerStatus,
    Pod,
)
from edgek.api.podspec.devices import views_of_dev
from edgek.api.remedies.advice import command, namespace_flag
from edgek.api.remedies.steps import Step, remedy_of
from edgek.api.selectors import matches
from edgek.api.stored.update_record import ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import is_back
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.policies import away_message, cut_off_message, lan_policy, policies_of
from edgek.controllers.scheduler.needs import lacking, lowest_port
from edgek.controllers.scheduler.placement import place
from edgek.controllers.scheduler.priority import SCHEDULED, is_missing, is_queued
from edgek.controllers.scheduling.scores import Score
from edgek.controllers.settled import (
    Caution,
    named,
)
from edgek.controllers.start_errors import (
    NO_IMAGE,
    last_exit,
)
from edgek.controllers.workloads.replicaset import REPLACES, SLOT
from edgek.network import multicast
from edgek.projects import wording
from edgek.status.explain import remedies
from edgek.status.explain.remedies import LOCAL_IMAGE
from edgek.status.explain.why import ago
from edgek.util.humanize import counted
from edgek.util.routine import Routine

NODES_SHOWN_MAX = 5  # nodes listed with their scores or readiness
POLICIES_SHOWN_MAX = 3  # policies listed for one pod


def why_lines(pod: Pod, snapshot: Snapshot, now: float) -> Iterator[str]:
    yield from _partition_state(pod, snapshot, now)
    yield from _placement(pod, snapshot)
    yield from _grants(pod, snapshot)
    yield from _claims(pod, snapshot)
    if folder := results.copied_to(pod):
        yield f"its files and log are in the volume {results.claim_key(pod).name}, under {folder}"
    elif path := results.recorded_end(pod).get("path"):
        yield f"until they arrive, its results are kept in {path} on host {pod.spec.node_name}"
    if results.is_copying(pod) and pod.metadata.deletion_timestamp is not None:
        from edgek.status.explain.results import discarding

        yield f"it stays until its results have arrived; to give them up, run `{discarding(pod)}`"
    yield from (warning.text for warning in priority_warnings(pod, snapshot))
    yield from _policies(pod, snapshot)
    yield from _multicast(pod, snapshot)
    annotations = pod.metadata.annotations
    if SLOT in annotations:
        yield Routine(f"holds replica slot {annotations[SLOT]}")
    if REPLACES in annotations:
        yield from _replaced_pod(annotations[REPLACES], pod, snapshot)
    if pod.status.reason or pod.status.message:
        yield f"{pod.status.phase}: {pod.status.reason or ''} {pod.status.message or ''}".rstrip()
    specs = {c.name: c for c in (*pod.spec.init_containers, *pod.spec.containers)}
    for container in podstate.container_statuses(pod):
        yield from _container(container, now)
        if container.name in specs:
            yield from _advice(pod, specs[container.name], container, snapshot)
    yield from condition_messages((pod,), PROBES_PASSING)
    yield from condition_messages((pod,), LIMITS_ENFORCED)
    yield from older_values((pod,), snapshot)
    ready = podstate.ready_condition(pod)
    if ready is not None and ready.status != "True" and (ready.reason or ready.message):
        yield f"not ready: {ready.reason or ''} {ready.message or ''}".rstrip()
    if ready is None or ready.status != "True":
        yield f"to see its events: edgek events --for pod/{pod.key.name}{namespace_flag(pod.key)}"


def priority_warnings(pod: Pod, snapshot: Snapshot) -> tuple[Caution, ...]:
    if not is_missing(pod, snapshot):
        return ()
    text = f"PriorityClass {pod.spec.priority_class_name} does not exist, so the priority is 0"
    steps = Step("create it"), remedies.change("correct the name", pod, snapshot)
    released = "create it, or correct the name: edit the Compose file"
    is_service = wording.service_of(pod, snapshot)
    return (Caution(text, released if is_service else remedy_of(steps), steps=steps),)


def condition_messages(pods: Iterable[Pod], type_: str) -> Iterable[str]:
    """Return the distinct messages of one condition of the pods."""
    found = (get_condition(pod.status.conditions, type_) for pod in pods)
    return dict.fromkeys(c.message for c in found if c is not None and c.message)


def older_values(pods: tuple[Pod, ...], snapshot: Snapshot) -> Iterable[str]:
    lines = []
    for pod in filter(podstate.is_active, pods):
        for line in condition_messages((pod,), CONFIG_CURRENT):
            top = top_workload(pod, snapshot)
            update = update_of(top) if top else None
            is_undone = update is not None and update.state == ROLLED_BACK
            if isinstance(top, Workload) and top.REVISIONED and not is_undone:
                lines.append(f"{line}; to restart it, run: {command('rollout restart', top.key)}")
            else:
                lines.append(line)
    return dict.fromkeys(lines)


def _partition_state(pod: Pod, snapshot: Snapshot, now: float) -> Iterator[str]:
    message = away_message(pod, snapshot, now) or cut_off_message(pod, snapshot, now)
    if message is not None:
        yield message
    elif is_back(pod, snapshot.presence):
        yield f"node {pod.spec.node_name} has just reconnected; the pod's status may be out of date"
    for policy in policies_of(pod, snapshot)[:POLICIES_SHOWN_MAX]:
        detail = []
        if policy.spec.lost_after is not None:
            detail.append(f"lostAfter {policy.spec.lost_after}")
        if policy.spec.on_partition is not None:
            detail.append(f"onPartition {policy.spec.on_partition}")
        if policy.spec.lan is not None:
            detail.append(f"lan {policy.spec.lan.address}")
        detail += (
            w
            for w in ("rollback", "restartOnChange", "rebalance", "images", "together")
            if getattr(policy.spec, SETTINGS[w])
        )
        yield f"WorkloadPolicy {policy.metadata.name} applies: {', '.join(detail)}"
    if giver := lan_policy(pod, snapshot):
        from edgek.status.behaviours import lan

        yield from lan.why(pod, giver, snapshot)


def _grants(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    node = snapshot.get(Node, "", pod.spec.node_name or "")
    if node and any(views_of_dev(pod.spec, c) for c in pod.spec.every_container):
        yield (
            "of the host's devices, only granted ones open for every user; "
            f"`edgek get devices {node.key.name}` shows what to grant"
        )
    if lack := lacking(pod, snapshot):
        yield f"it {'needs' if lack.required else 'may need'} {lack.what}: {lack.remedy}"
    elif pod.spec.host_network and node and node.grant(HOST_NETWORK) and lowest_port(node):
        lower = host_command(HOST_NETWORK, "--lowest-port", "PORT")
        yield f"it can listen on ports from {lowest_port(node)}; for lower ones, run `{lower}`"


def _claims(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """Say where the data of each bound claim is."""
    for name, claim in claims.claims_of(pod, snapshot).items():
        volume = claims.volume_of(claim, snapshot) if claim is not None else None
        if volume is not None and volume.node():
            yield f"claim {name} has its volume on node {volume.node()}, which ties the pod to it"
        elif volume is not None:
            yield f"claim {name} has a shared volume"


def _policies(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """Describe which traffic is allowed to and from the pod."""
    mine = [
        p
        for p in snapshot.list(NetworkPolicy, pod.metadata.namespace or "")
        if matches(p.spec.pod_selector, pod.metadata.labels)
    ]
    for type_ in ("Ingress", "Egress"):
        names = [p.metadata.name for p in mine if type_ in p.spec.policy_types]
        if names:
            shown = ", ".join(names[:POLICIES_SHOWN_MAX])
            if len(names) > POLICIES_SHOWN_MAX:
                shown += f" and {len(names) - POLICIES_SHOWN_MAX} more"
            yield f"isolated for {type_.lower()} by NetworkPolicy {shown}"


def _multicast(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """Name the pod's groups that have other pods, and whatever limits them."""
    every = multicast.groups(snapshot.list(Pod), snapshot)
    peers: dict[ObjectKey, Pod] = {}
    for name in multicast.groups((pod,), snapshot):
        if len(group := every.get(name, [])) > multicast.PODS_MAX:
            yield f"no multicast in the {name}: it has more than {multicast.PODS_MAX} pods"
        elif len(group) > 1:
            peers |= {p.key: p for p in group if p.key != pod.key}
            limits = f"only UDP over IPv4, and {multicast.RATE_MAX} packets a second from each pod"
            yield f"shares multicast and broadcast with the {name}: {limits}"
    guard = multicast.policies(snapshot)
    if cut := [key.name for key, p in peers.items() if len([*guard.udp_pairs((pod, p))]) < 2]:
        cause = "NetworkPolicies do not allow every UDP port"
        yield f"multicast does not pass both ways with {named('pod', cut)}: {cause}"
    hosts = {p.spec.node_name or "" for peer in peers.values() for p in (pod, peer)}
    if len(hosts) > 1:
        yield "switches must let multicast pass between its groups' hosts, which is not checked"
    for name in sorted(hosts):
        node = snapshot.get(Node, "", name)
        if node and (problem := get_condition(node.status.conditions, MULTICAST_COPIED)):
            yield f"multicast is limited on node {name}: {problem.message}"


def _replaced_pod(uid: str, pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    ref = pod.metadata.controller_ref()
    siblings = snapshot.owned(Pod, ref.uid) if ref is not None else ()
    lost = next((p for p in siblings if p.metadata.uid == uid), None)
    if lost is not None:
        where = f"Pod {lost.metadata.name} on node {lost.spec.node_name}"
        yield f"replaces {where}, and is deleted first if the original becomes ready again"


def _advice(
    pod: Pod, spec: Container, container: ContainerStatus, snapshot: Snapshot
) -> Iterator[str]:
    """Suggest what the user can check next."""
    state = container.state
    ended = state.terminated or container.last_state.terminated
    if ended is not None and ended.exit_code and ended.started_at is not None:
        logs = wording.logs(pod, spec.name, snapshot, previous=state.terminated is None)
        yield f"to see the log of its last run: {logs}"
    if state.running is not None and not container.ready and spec.readiness_probe is not None:
        when = remedies.probe_condition(spec.readiness_probe)
        yield f"container {spec.name} becomes ready when {when}"
    waits = state.waiting.reason if state.waiting is not None else ""
    if waits in NO_IMAGE and (spec.image or "").startswith(LOCAL_IMAGE):
        yield (
            f"{spec.image} is not in any registry: `edgek image ls` lists the cluster's images, "
            "and an administrator adds one with `edgek image push` or `edgek image import`"
        )


def _placement(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    decision, here = place(pod, snapshot), pod.spec.node_name
    if here:
        yield f"runs on {here}{_scores_text(here, decision.scores)}"
    elif is_queued(pod):
        yield "earlier pods go first; `edgek get jobs -A` shows the places in the queue"
    elif decision.node is None:
        yield f"cannot be scheduled: {decision.message}"
    else:
        yield f"will be scheduled on {decision.node}{_scores_text(decision.node, decision.scores)}"
    refused: dict[tuple[str, ...], list[str]] = {}  # reasons -> nodes
    for node, reasons in decision.refused.items():
        refused.setdefault(reasons, []).append(node)
    for reasons, nodes in refused.items():
        verb = "would reject" if here else "reject" if len(nodes) > 1 else "rejects"
        yield f"{named('node', nodes)} {verb} it: {', '.join(reasons)}"
    if not here:
        for node in islice(decision.refused, NODES_SHOWN_MAX):
            yield from _node_not_ready(node, snapshot)
        condition = get_condition(pod.status.conditions, SCHEDULED)
        if condition is not None and condition.message:
            yield f"last scheduling attempt: {condition.message}"


def _node_not_ready(name: str, snapshot: Snapshot) -> Iterator[str]:
    """Explain why the node is not ready. Yield nothing if it is ready."""
    node = snapshot.get(Node, "", name)
    ready = get_condition(node.status.conditions, "Ready") if node is not None else None
    if ready is not None and ready.status != "True":
        yield f"node {name} is not ready: {ready.reason}: {ready.message or ''}".rstrip()


def _scores_text(node: str, scores: tuple[Score, ...]) -> str:
    """List the scores of the best nodes and of the pod's own node."""
    if len(scores) == 1 and scores[0].node == node:
        return ", the only node that can run it"
    if all(s.node != node for s in scores):
        return ""
    shown = [s for n, s in enumerate(scores) if n < NODES_SHOWN_MAX or s.node == node]
    more = f", and {len(scores) - len(shown)} more" if len(shown) < len(scores) else ""
    return f"; current scores: {', '.join(map(str, shown))}{more}"


def _container(container: ContainerStatus, now: float) -> Iterator[str]:
    name = container.name
    state = container.state
    if state.waiting is not None:
        message = (state.waiting.reason or "waiting", state.waiting.message)
        yield f"container {name} is waiting: {': '.join(w for w in message if w)}"
    if container.restart_count:
        ended = state.terminated or container.last_state.terminated
        when = ago(ended.finished_at, now) if ended is not None else ""
        count = container.restart_count
        yield f"container {name} restarted {counted(count, 'time')}; {last_exit(container)}{when}"
    elif state.terminated is not None:
        when = ago(state.terminated.finished_at, now)
        yield f"container {name} terminated: {last_exit(container)}{when}"
    if state.running is not None and not container.ready:
        begun = ago(state.running.started_at, now).lstrip(", ")
        yield f"container {name} is running but not ready (started {begun or 'at an unknown time'})"
