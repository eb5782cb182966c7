"""Computes pod requests and free node capacity in millicores, bytes of memory and pods.

As in Kubernetes, a pod requests the larger of two amounts: the sum over its containers and
sidecars, or the most that one init container and the sidecars before it need. Init containers run
first, one at a time.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from edgek.api.container import Container
from edgek.api.core import Node
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.pod import Pod
from edgek.api.quantity import Resources
from edgek.api.results import is_copying
from edgek.util.classes import frozen

Amounts = dict[str, int]  # resource name -> cpu in milli, everything else in whole units
PODS_DEFAULT = 110  # for a node that reports no pod capacity (kubelet's default)


@frozen
class NodeUsage:
    """One node and the resources requested on it."""

    node: Node
    used: Amounts
    pods: tuple[Pod, ...]  # the pods that have not terminated
    repelling: tuple[Pod, ...] = ()  # those among them with pod anti-affinity

    @property
    def name(self) -> str:
        return self.node.metadata.name

    def capacity(self, resource: str) -> int:
        have = self.node.status.allocatable or self.node.status.capacity
        if resource == "pods" and "pods" not in have:
            return PODS_DEFAULT
        return amount(have, resource)

    def left(self, resource: str) -> int:
        return self.capacity(resource) - self.used.get(resource, 0)

    def with_pod(self, pod: Pod) -> NodeUsage:
        """Return the usage after the pod is bound to this node."""
        more = room(self.node, (pod,))
        used = {r: self.used.get(r, 0) + more.used.get(r, 0) for r in (*self.used, *more.used)}
        return NodeUsage(
            self.node, used, (*self.pods, *more.pods), (*self.repelling, *more.repelling)
        )

    def without(self, gone: Collection[str | None]) -> NodeUsage:
        """Return the usage without the pods that have these uids."""
        if not any(p.metadata.uid in gone for p in self.pods):
            return self
        return room(self.node, (p for p in self.pods if p.metadata.uid not in gone))


def room(node: Node, pods: Iterable[Pod]) -> NodeUsage:
    """Add up the requests of `pods`, which are bound to the node. A pod that has terminated, or
    only copies its results, uses nothing."""
    running = tuple(p for p in pods if not (is_terminal(p) or is_copying(p)))
    used: Amounts = {"pods": len(running)}
    for pod in running:
        for resource, value in demand(pod).items():
            used[resource] = used.get(resource, 0) + value
    return NodeUsage(node, used, running, tuple(p for p in running if _repels(p)))


def _repels(pod: Pod) -> bool:
    return pod.spec.affinity is not None and pod.spec.affinity.pod_anti_affinity is not None


def demand(pod: Pod) -> Amounts:
    """Return the pod's request for each resource except "pods", which is always 1."""
    sidecars: Amounts = {}  # the sidecars that run so far
    peak: Amounts = {}  # the peak before the app containers start
    for container in pod.spec.init_containers:
        now = _sum(sidecars, container)
        peak = {r: max(peak.get(r, 0), now.get(r, 0)) for r in (*peak, *now)}
        if container.is_sidecar:
            sidecars = now
    total = sidecars
    for container in pod.spec.containers:
        total = _sum(total, container)
    return {r: max(peak.get(r, 0), total.get(r, 0)) for r in (*total, *peak)}


def _sum(amounts: Amounts, container: Container) -> Amounts:
    declared = requests(container)
    return {r: amounts.get(r, 0) + amount(declared, r) for r in (*amounts, *declared)}


def requests(container: Container) -> Resources:
    """A limit without a request is a request, as Kubernetes defaults it."""
    declared = container.resources
    return {**declared.limits, **declared.requests}


def amount(resources: Resources, resource: str) -> int:
    quantity = resources.get(resource)
    if quantity is None:
        return 0
    return quantity.milli if resource == "cpu" else int(quantity)
