"""What decides whether a Service's pods can answer a route: labels, ports and policies. Pure.

A declared container port proves nothing, and an undeclared one is legal. So a pod's node looks at
its sockets (`pods/probes/listening.py`), and reports closed ports in a condition of the pod.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence, Set
from functools import lru_cache

from edgek.api.core import Node, Service, ServicePort
from edgek.api.kinds.pod import PORTS_OPEN
from edgek.api.machinery.indexes import label_pair
from edgek.api.meta import Condition, LabelSelector, StrMap, get_condition
from edgek.api.networkpolicy import IPBlock, NetworkPolicy
from edgek.api.pod import Pod
from edgek.api.selectors import matches
from edgek.api.workload import WORKLOADS, OnNodeLost, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.addresses.ipam import gateway
from edgek.network.policy.ranges import holds, named_ports, port_span, resolved
from edgek.network.ports.listeners import TCP
from edgek.util.classes import frozen

SIMILAR = 0.6  # "wbe" and "web" have 0.67
_PORT_LISTS = ("closed", "open", "loopback")  # the facts of the condition PortsOpen
PORTS_NAMED_MAX = 8

# --- labels ----------------------------------------------------------------------------------


def workloads_in(
    namespace: str, snapshot: Snapshot, selector: StrMap | None = None
) -> list[Workload]:
    """Return the workloads that keep pods running and that nothing else controls, or those of them
    whose pods the selector can match."""
    found: list[Workload] = []
    for cls in (c for c in WORKLOADS.values() if c.SCALES or c.ON_NODE_LOST is OnNodeLost.PER_NODE):
        pairs = {(k, v) for k, v in (selector or {}).items() if k not in cls.GENERATED_LABELS}
        lists = [snapshot.indexed(cls, "template", label_pair(namespace, *pair)) for pair in pairs]
        near = min(lists, key=len) if lists else snapshot.list(cls, namespace)
        free = (workload for workload in near if workload.metadata.controller_ref() is None)
        found += (each for each in free if pairs.issubset(each.template().metadata.labels.items()))
    return found


def near_miss(selector: StrMap, candidates: Iterable[StrMap]) -> dict[str, str] | None:
    """Return the most similar selector that matches one of these sets of labels, if any is near."""
    from difflib import SequenceMatcher  # Only mistakes need it.

    def nearest(key: str, value: str, labels: StrMap) -> tuple[float, str]:
        """Return a score, and the label that was meant; "" if the pair is surplus."""
        if key in labels:
            return SequenceMatcher(None, value.lower(), labels[key].lower()).ratio(), key
        other = next((k for k, v in labels.items() if v == value and k not in selector), "")
        return (0.9 if other else SIMILAR), other

    best, best_score = None, 0.0
    for labels in candidates:
        scores, keys = zip(*(nearest(k, v, labels) for k, v in selector.items()), strict=True)
        if any(keys) and min(scores) >= SIMILAR and sum(scores) > best_score:
            best, best_score = {key: labels[key] for key in keys if key}, sum(scores)
    return best


# --- ports -----------------------------------------------------------------------------------


@frozen
class Sockets:
    """The TCP ports of a pod, as its node reported them."""

    closed: tuple[int, ...] = ()  # Services need these, and nothing listens there for others.
    open: tuple[int, ...] = ()
    loopback: tuple[int, ...] = ()  # those of `closed` that are open on localhost

    def condition(self) -> Condition:
        lists = (self.closed, self.open[:PORTS_NAMED_MAX], self.loopback)
        closed, open_, loopback = (", ".join(map(str, ports)) or "none" for ports in lists)
        message = f"closed ports: {closed}; open: {open_}; only on localhost: {loopback}"
        facts = {
            name: " ".join(map(str, ports)) for name, ports in zip(_PORT_LISTS, lists, strict=True)
        }
        return Condition(
            type=PORTS_OPEN, status="False", reason="NotListening", message=message, facts=facts
        )


def sockets_of(pod: Pod) -> Sockets:
    """Read what `Sockets.condition` wrote. Without the condition, no port is known to be closed."""
    condition = get_condition(pod.status.conditions, PORTS_OPEN)
    if condition is None:
        return Sockets()
    parts = (condition.facts.get(name, "") for name in _PORT_LISTS)
    return Sockets(*(tuple(map(int, re.findall(r"[0-9]{1,5}", part))) for part in parts))


def needs(service: Service, routed: Collection[ServicePort]) -> list[tuple[ServicePort, ...]]:
    """Return groups of ports. The Service works only if some port of each group answers.

    Charts list ports of features that are off, so without a route one port is enough. The ports of
    a headless Service are only names, and a UDP port may be the one that is used.
    """
    if routed:
        return [(port,) for port in routed]
    spec = service.spec
    known = spec.cluster_ip != "None" and all(port.protocol != "UDP" for port in spec.ports)
    return [spec.ports] if known and spec.ports and spec.type != "ExternalName" else []


def answers(pod: Pod, ports: Iterable[ServicePort]) -> bool:
    """Return False if it is known that the pod answers on none of these ports."""
    unusable = (None, *sockets_of(pod).closed)
    return any(target_port(port, pod) not in unusable for port in ports)


# --- policies --------------------------------------------------------------------------------


@frozen
class Blocked:
    """The policy isolates a pod, and no policy lets the proxies of `nodes` reach its `port`."""

    policy: NetworkPolicy
    port: int
    nodes: tuple[str, ...]
    addresses: tuple[str, ...]  # of all proxies that are not admitted, since the pod may move


def blocked(pods: Sequence[Pod], port: ServicePort, snapshot: Snapshot) -> Blocked | None:
    """Return what keeps some host's proxy from one of these pods, which share a namespace.

    A proxy connects from its host's address among the pods, so no selector matches it. A host can
    always reach its own pods.
    """
    policies = snapshot.list(NetworkPolicy, pods[0].key.namespace) if pods else ()
    if not policies:
        return None
    nodes = snapshot.list(Node)
    proxies = {gateway(n.spec.pod_cidr): n.metadata.name for n in nodes if n.spec.pod_cidr}
    every = frozenset(proxies)
    for pod in pods:
        number = target_port(port, pod)
        isolating = [
            policy
            for policy in policies
            if "Ingress" in policy.spec.policy_types
            and matches(policy.spec.pod_selector, pod.metadata.labels)
        ]
        if not isolating or number is None or pod.spec.host_network:
            continue
        admitted = (found for p in isolating for found in _admitted(p, pod, number, every))
        refused = tuple(sorted(every.difference(*admitted)))
        if hosts := sorted({proxies[a] for a in refused} - {pod.spec.node_name or ""}):
            narrowest = max(isolating, key=lambda p: len(p.spec.pod_selector.match_labels))
            return Blocked(narrowest, number, tuple(hosts), refused)
    return None


def _admitted(
    policy: NetworkPolicy, pod: Pod, port: int, addresses: frozenset[str]
) -> Iterator[Set[str]]:
    """Yield the addresses that each of the policy's rules admits to that TCP port of the pod."""
    for rule in policy.spec.ingress:
        spans = resolved(tuple(map(port_span, rule.ports)), named_ports(pod))
        if spans and not any(p == TCP and int(low) <= port <= high for p, low, high in spans):
            continue
        if not rule.from_:
            yield addresses
        yield from (_within(peer.ip_block, addresses) for peer in rule.from_ if peer.ip_block)


@lru_cache(maxsize=256)
def _within(block: IPBlock, addresses: frozenset[str]) -> frozenset[str]:
    return frozenset(address for address in addresses if holds(block, address))


def selected_pods(service: Service, snapshot: Snapshot) -> tuple[Pod, ...]:
    selector = LabelSelector(match_labels=service.spec.selector)
    return snapshot.list(Pod, service.metadata.namespace or "", selector)


def target_port(port: ServicePort, pod: Pod) -> int | None:
    """Resolve `targetPort` for this pod, or return None if it has no port of that name."""
    target = port.target_port if port.target_port is not None else port.port
    if isinstance(target, int):
        return target
    protocol = port.protocol or "TCP"
    sidecars = (c for c in pod.spec.init_containers if c.is_sidecar)
    return next(
        (
            p.container_port
            for container in (*pod.spec.containers, *sidecars)
            for p in container.ports
            if p.name == target and (p.protocol or "TCP") == protocol
        ),
        None,
    )
