"""The verdicts on whether a Service has something that answers, and on whether a route reaches it.

A wrong selector or port is the Service's fault. What keeps only the proxy out is the route's.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress

from attrs import evolve

from edgek.api import parsed_texts
from edgek.api.apps import EndpointSlice
from edgek.api.core import Node, Service, ServicePort
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.endpoints import Endpoints
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.kinds.node import BACKENDS_REACHED, PORT_IN_USE, ROUTE_REFUSED, ROUTES_SERVED
from edgek.api.kinds.service import HEADLESS, ip_families
from edgek.api.machinery.times import from_wire
from edgek.api.meta import LabelSelector, ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.advice import changing
from edgek.api.remedies.steps import Command, Step, edgek
from edgek.api.selectors import selector_text
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.networking.endpoints import address_of, owned_slices, serving_pods
from edgek.controllers.policies import is_lost
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Explanation,
    Verdict,
    named,
    seconds_since,
)
from edgek.network import backends
from edgek.network.backends import selected_pods, target_port
from edgek.projects import wording
from edgek.status.behaviours.owned_pods import all_ready_s, worst_pod
from edgek.status.explain.owners import tell

LISTEN_S = 30.0  # A pod that listens in the wrong place has this long to open the right port too.
MIRROR_S = 10.0  # New Endpoints have this long to get their slices.
_UNANSWERED = "No request to it is answered"

Ports = Sequence[ServicePort]


def patch_command(key: ObjectKey, patch: object) -> Command:
    """Return the command that applies a merge patch, or a JSON patch if it is a list."""
    text = json.dumps(patch, separators=(",", ":"))
    type_ = ("--type", "json") if isinstance(patch, list) else ()
    target = f"{key.kind.lower()}/{key.name}"
    return changing(key, edgek("patch", target, "-n", key.namespace, *type_, "-p", text))


# --- the route -------------------------------------------------------------------------------


def proxy_verdict(snapshot: Snapshot, key: ObjectKey | None = None) -> Verdict:
    """Return whether every reachable host has a proxy that has taken the routes of `key`."""
    for node in snapshot.list(Node):
        name, problem = node.metadata.name, get_condition(node.status.conditions, ROUTES_SERVED)
        if problem is not None and name not in snapshot.presence.away:
            remedy: str | Step = Step("see what is wrong:", edgek("why", f"node/{name}"))
            if problem.reason == "ProxyMissing":
                remedy = Step("run:", Command(("sudo", "apt-get", "install", "haproxy")), host=name)
            reason = f"host {name} does not serve it: {problem.message}"
            if problem.reason == PORT_IN_USE:
                reason, remedy = parsed_texts.split_hint(reason)
            if problem.reason == ROUTE_REFUSED:  # The message can name other namespaces' objects.
                if key is None or str(key) not in problem.facts:
                    continue
                reason = f"HAProxy on host {name} refuses one of its routes or its certificate"
            return Verdict(UNSETTLED, reason, remedy=remedy, causes=(node.key,), topic="proxy")
    return Verdict(SETTLED)


def failing_verdict(snapshot: Snapshot, key: ObjectKey, now: float) -> Verdict | None:
    """Return the fault if a host's proxy keeps failing to get answers for the routes of `key`."""
    for node in snapshot.list(Node):
        name, found = node.metadata.name, get_condition(node.status.conditions, BACKENDS_REACHED)
        if found is None or name in snapshot.presence.away or f"{key} fault" not in found.facts:
            continue
        since_s = 0.0
        with suppress(ValueError):
            since_s = seconds_since(from_wire(found.facts.get(f"{key} since", "")), now)
        reason = f"its requests fail on host {name}: {found.facts[f'{key} fault']}"
        return Verdict(UNSETTLED, reason, since_s, remedy=found.facts.get(f"{key} remedy", ""))
    return None


def route_verdict(service: Service, port: ServicePort, snapshot: Snapshot, now: float) -> Verdict:
    """Return what the backend means for a route that sends requests to this port of it."""
    found = backend_verdict(service, (port,), (port,), snapshot, now)
    pods = selected_pods(service, snapshot) if service.spec.selector else ()
    if kept_out := _kept_out(service, port, pods, snapshot):
        reason, step = kept_out
        told = Explanation(
            f"A route fails because {reason}", "Requests that arrive there do not reach it"
        )
        return Verdict(UNSETTLED, reason, remedy=step, told=told)
    if found.state == SETTLED:
        return found
    reason = f"Service {service.metadata.name}: {found.reason}"
    return evolve(found, reason=reason, causes=(service.key,))


def _kept_out(
    service: Service, port: ServicePort, pods: Sequence[Pod], snapshot: Snapshot
) -> tuple[str, Step] | None:
    """Return why the proxies of some hosts cannot reach the pods, and the remedy."""
    name = service.metadata.name
    placed = [pod for pod in pods if pod.spec.node_name and not podstate.is_terminal(pod)]
    if service.spec.internal_traffic_policy == "Local":
        nodes = [node.metadata.name for node in snapshot.list(Node) if node.spec.pod_cidr]
        fine = {*snapshot.presence.away, *(pod.spec.node_name for pod in placed)}
        if not placed or not (without := [node for node in nodes if node not in fine]):
            return None
        reason = f"internalTrafficPolicy is Local, and Service {name} has no pod on"
        patch = patch_command(service.key, {"spec": {"internalTrafficPolicy": "Cluster"}})
        return f"{reason} {named('host', without)}", Step("let it use all pods:", patch)
    if (found := backends.blocked(placed, port, snapshot)) is None:
        return None
    peers = [{"ipBlock": {"cidr": f"{address}/32"}} for address in found.addresses]
    rule = {"from": peers, "ports": [{"port": found.port}]}
    path, value = ("/-", rule) if found.policy.spec.ingress else ("", [rule])
    add = [{"op": "add", "path": f"/spec/ingress{path}", "value": value}]
    reason = (
        f"a policy keeps the proxy out: NetworkPolicy {found.policy.metadata.name} refuses "
        f"requests to Service {name} that arrive on {named('host', list(found.nodes))}"
    )
    return reason, Step("admit each host's proxy:", patch_command(found.policy.key, add))


# --- the Service -----------------------------------------------------------------------------


def backend_verdict(
    service: Service, ports: Ports, routed: Ports, snapshot: Snapshot, now: float
) -> Verdict:
    """Judge these ports of the Service inside the cluster. Those in `routed` must answer."""
    since_s = seconds_since(service.metadata.creation_timestamp, now)
    if service.spec.type == "ExternalName":
        return Verdict(SETTLED, f"an alias for {service.spec.external_name}", since_s)
    if not service.spec.cluster_ip:
        if since_s <= PATIENCE_S:
            return Verdict(SETTLING, "waiting for an address", since_s)
        events = edgek("events", "-n", service.key.namespace, "--warnings")
        step = Step("see why none is free:", events)
        return Verdict(UNSETTLED, "waiting for an address", since_s, remedy=step)
    if not service.spec.selector:
        return evolve(_listed(service, ports, routed, snapshot, now), since_s=since_s)
    pods = [p for p in selected_pods(service, snapshot) if podstate.is_active(p)]
    if not pods:
        found = _no_pod(service, snapshot) if routed else None
        return evolve(found or Verdict(SETTLED, "its selector matches no pod"), since_s=since_s)
    if lost := [p for p in ports if all(target_port(p, pod) is None for pod in pods)]:
        names = sorted({p.name for c in pods[0].spec.containers for p in c.ports if p.name})
        remedy = f"set targetPort to {' or '.join((*names, 'a number'))}"
        reason = f"none of its pods has a port named {lost[0].target_port!r}"
        return Verdict(UNSETTLED, reason, since_s, remedy=remedy)
    ready = [p for p in serving_pods(pods, snapshot.presence) if p.status.pod_ip]
    for group in backends.needs(service, routed) if ready else ():
        if not any(backends.answers(pod, group) for pod in ready):
            return _closed(service, group, bool(routed), pods, ready, snapshot, now)
    return _readiness(service, pods, ready, snapshot, now)


def _readiness(
    service: Service, pods: Sequence[Pod], ready: Sequence[Pod], snapshot: Snapshot, now: float
) -> Verdict:
    unsteady = all(_oscillates(pod, snapshot, now) for pod in pods)
    if unsteady and (worst := worst_pod(pods, snapshot, now)):
        return _because("no endpoint is steadily ready", *worst)
    due = {address_of(pod, family) for pod in ready for family in ip_families(service.spec)}
    if _published(service, snapshot) != due - {""}:
        reason = "its endpoints are being updated"
        told = tell(service, snapshot, reason, in_compose="its addresses are being updated")
        return Verdict(SETTLING, reason, told=told)
    if ready or service.spec.publish_not_ready_addresses:
        wanted = [p for p in pods if not is_lost(p, snapshot, now)]
        return Verdict(
            SETTLED, f"{len(ready)} of {len(wanted)} pods ready", all_ready_s(ready, now)
        )
    if worst := worst_pod(pods, snapshot, now):
        return _because("no endpoint is ready", *worst)
    if all(map(podstate.is_completed, pods)):
        reason = "no endpoint is ready: its pods have completed"
        steps = Step("give the service `restart: always`"), Step("remove its route")
        told = tell(service, snapshot, reason, _UNANSWERED, "its container has ended")
        return Verdict(UNSETTLED, reason, remedy=steps, told=told)
    since_s = seconds_since(service.metadata.creation_timestamp, now)
    reason = "no endpoints: its pods have no IP address yet"
    told = tell(service, snapshot, reason, in_compose="its container has no IP address yet")
    return Verdict(SETTLING, reason, since_s, told=told)


def _because(what: str, pod: ObjectKey, its: Verdict) -> Verdict:
    reason = f"{what}; {pod}: {its.reason}"
    return Verdict(its.state, reason, its.since_s, remedy=its.steps, causes=(pod,), quotes=(pod,))


def _oscillates(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    found = worst_pod((pod,), snapshot, now)
    return found is not None and bool(found[1].findings)


def _published(service: Service, snapshot: Snapshot) -> set[str | None]:
    """Return the addresses of the serving, non-terminating endpoints in its slices."""
    return {
        address
        for slice_ in owned_slices(service, snapshot)
        for endpoint in slice_.endpoints
        if endpoint.conditions.serving and not endpoint.conditions.terminating
        for address in endpoint.addresses
    }


def _no_pod(service: Service, snapshot: Snapshot) -> Verdict:
    """Judge a routed Service that selects no pod."""
    selector = service.spec.selector
    makers = backends.workloads_in(service.key.namespace, snapshot, selector)
    if wanting := tuple(workload.key for workload in makers if workload.desired()):
        key = wanting[0]
        remedy = f"see why: edgek why {key.kind.lower()}/{key.name} -n {key.namespace}"
        return Verdict(UNSETTLED, f"no pod of {key} runs yet", remedy=remedy, causes=wanting)
    if makers:
        return Verdict(SETTLED, f"its selector matches no pod: {makers[0].key} is scaled to zero")
    reason = f"its selector {selector_text(selector)} matches no pod, so its routes answer 503"
    ways = ("correct the selector", "create the workload", "delete the routes")
    steps = selector_step(service, snapshot) or tuple(map(Step, ways))
    if wording.is_of_compose(service):
        steps = wording.edit("check that the service is still", service)
    told = tell(service, snapshot, reason, _UNANSWERED, "it has a route, but no container")
    return Verdict(UNSETTLED, reason, remedy=steps, told=told)


def selector_step(service: Service, snapshot: Snapshot) -> Step | None:
    """Suggest the selector that was probably meant. Labels that no Service selects go first."""
    namespace, selector = service.key.namespace, service.spec.selector
    if backends.workloads_in(namespace, snapshot, selector):
        return None
    workloads = backends.workloads_in(namespace, snapshot)
    bare = (p for p in snapshot.list(Pod, namespace) if p.metadata.controller_ref() is None)
    every = [w.template().metadata.labels for w in workloads] + [p.metadata.labels for p in bare]
    free = [labels for labels in every if not snapshot.selecting(Service, namespace, labels)]
    meant = backends.near_miss(selector, free) or backends.near_miss(selector, every)
    if meant is None or meant == selector:
        return None
    patch = patch_command(service.key, {"spec": {"selector": dict.fromkeys(selector) | meant}})
    return Step(f"if you meant {selector_text(meant)}:", patch)


def _closed(
    service: Service,
    ports: Ports,
    routed: bool,
    pods: Sequence[Pod],
    ready: Sequence[Pod],
    snapshot: Snapshot,
    now: float,
) -> Verdict:
    """Judge a Service whose ready pods answer on none of these ports.

    A pod without a readiness probe is ready before it listens. It gets as long as a pod that is not
    ready, unless it already listens on localhost, or elsewhere and never declared the port. Only in
    those two cases does a port to which no route leads make the Service Unsettled.
    """
    port, pod = ports[0], ready[0]
    number, sockets = target_port(port, pod), backends.sockets_of(pod)
    closed, detail = f"nothing listens on port {port.target_port or port.port}", ""
    for other in (p for p in pods if not podstate.is_ready(p)):
        if (new := worst_pod((other,), snapshot, now)) and new[1].state == SETTLING:
            return _because(f"{closed} of its pods", *new)  # A rollout may be about to open it.
    declared = {p.container_port for c in pod.spec.every_container for p in c.ports}
    is_compose = wording.is_of_compose(service)
    correct = wording.edit("correct the port" if is_compose else "correct targetPort", service)
    steps = [Step("make the application listen on that port"), correct]
    if number in sockets.loopback:
        detail, steps = ", except on localhost", [Step("make the application listen on 0.0.0.0")]
    elif sockets.open:
        detail = f"; they listen on {', '.join(map(str, sockets.open))}"
        meant = min(sockets.open, key=lambda open_: open_ not in declared)
        path = f"/spec/ports/{service.spec.ports.index(port)}/targetPort"
        patch = patch_command(service.key, [{"op": "add", "path": path, "value": meant}])
        guess = f"if you meant port {meant}"
        steps = [evolve(correct, condition=guess) if is_compose else Step(f"{guess}:", patch)]
    misplaced = number in sockets.loopback or (sockets.open and number not in declared)
    if not misplaced and not routed:
        return _readiness(service, pods, ready, snapshot, now)
    since_s = max(all_ready_s((each,), now) for each in ready)
    left_s = (LISTEN_S if misplaced else PATIENCE_S) - since_s
    reason, state = f"{closed} of its pods{detail}", "It runs, but refuses connections to that port"
    told = tell(service, snapshot, reason, state, f"{closed} of its containers{detail}")
    if left_s > 0:
        return Verdict(SETTLING, reason, since_s, changes_in_s=left_s, told=told)
    return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told)


def _listed(
    service: Service, ports: Ports, routed: Ports, snapshot: Snapshot, now: float
) -> Verdict:
    """Judge a Service without a selector by the addresses that were listed for it."""
    key = service.key
    label = LabelSelector(match_labels={SERVICE_NAME_LABEL: key.name})
    slices = snapshot.list(EndpointSlice, key.namespace, label)
    listed = snapshot.get(Endpoints, key.namespace, key.name)
    if routed and listed is not None and not slices:
        left_s = MIRROR_S - seconds_since(listed.metadata.creation_timestamp, now)
        if left_s > 0:
            return Verdict(SETTLING, "its endpoints are being updated", changes_in_s=left_s)
    usable = [s for s in slices if any(e.conditions.ready is not False for e in s.endpoints)]
    if routed and not usable:
        by_hand = Step(f"list addresses in an Endpoints object named {key.name}")
        steps = Step("give it a selector"), by_hand
        return Verdict(UNSETTLED, "it has no selector and no ready endpoint", remedy=steps)
    offered = {(p.name or "", p.protocol or "TCP") for s in usable for p in s.ports}
    lacking = [p for p in routed or ports if (p.name or "", p.protocol or "TCP") not in offered]
    unused = not routed and (len(lacking) < len(ports) or service.spec.cluster_ip == HEADLESS)
    if usable and lacking and not unused:
        name = f"named {lacking[0].name}" if lacking[0].name else "without a name"
        reason = f"its endpoints have no {lacking[0].protocol or 'TCP'} port {name}"
        remedy = "give the port the same name and protocol in the Service and in its endpoints"
        return Verdict(UNSETTLED, reason, remedy=remedy)
    return Verdict(SETTLED, "no selector: you manage its endpoints yourself")
