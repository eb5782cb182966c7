"""Keeps the multicast table in line with the objects. A refusal is reported and never raised."""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from contextlib import suppress

from edgek.api.core import Namespace, Node
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config, Encryption
from edgek.errors import NetworkUnavailable
from edgek.host.facts.address import mtu
from edgek.network import multicast
from edgek.network.addresses.ipam import gateway
from edgek.network.links.host import host_end
from edgek.network.links.peers import TUNNEL_DEVICE
from edgek.network.nftables.kernel import KernelTable
from edgek.network.route_plan import How, KernelRoute

_REMEDY = "If it lacks the module nft_dup_ipv4, install that and restart the agent"


class MulticastTable:
    def __init__(self, config: Config, table: KernelTable) -> None:
        self._config, self._table = config, table
        self._refusal = ""
        self.planned_for: object = None  # None if the kernel's table is not known

    def keep(self, snapshot: Snapshot, routes: Set[KernelRoute]) -> str:
        """Return what this host does not copy, or ""."""
        me = self._config.node_name
        mine = multicast.groups(snapshot.indexed(Pod, "nodeUnlessEnded", me), snapshot)
        every = multicast.groups(snapshot.list(Pod) if mine else (), snapshot)
        groups = [every[name] for name in mine]
        pods = [pod for group in groups for pod in group]
        gateways, encrypted = self._other_hosts(pods, snapshot, routes)
        members = [(p.key, p.status.pod_ip, p.spec.node_name, p.metadata.labels) for p in pods]
        inputs = (members, gateways, snapshot.list(NetworkPolicy), snapshot.list(Namespace))
        if inputs != self.planned_for:
            self.planned_for, self._refusal = inputs, ""
            program = multicast.program(groups, multicast.policies(snapshot), me, gateways)
            try:
                self._table.set_multicast(program)
            except NetworkUnavailable as error:
                self._refusal = f"its kernel refuses to copy any ({error.message}). {_REMEDY}"
                with suppress(NetworkUnavailable):  # The old rules may reach the wrong pods.
                    self._table.set_multicast(None)
        apart = f"none passes to or from {', '.join(encrypted)}, because WireGuard carries none"
        limits = (apart if encrypted else "", _too_large(groups, me, routes))
        return self._refusal or "; ".join(filter(None, limits))

    def _other_hosts(
        self, pods: Iterable[Pod], snapshot: Snapshot, routes: Set[KernelRoute]
    ) -> tuple[dict[str, str], list[str]]:
        """Return the gateways of those that get copies, and the names of the encrypted ones."""
        hosts = {pod.spec.node_name for pod in pods} - {self._config.node_name}
        ways = {route.block: route.how for route in routes}
        gateways, encrypted = {}, []
        for node in (node for node in snapshot.list(Node) if node.key.name in hosts):
            block = node.spec.pod_cidr or ""
            if self._config.encryption is Encryption.REQUIRE or ways.get(block) is How.ENCRYPTED:
                encrypted.append(node.key.name)
            elif ways.get(block) in (How.DIRECT, How.TUNNEL):
                gateways[node.key.name] = gateway(block)
        return gateways, encrypted


def _too_large(groups: Iterable[Sequence[Pod]], me: str, routes: Set[KernelRoute]) -> str:
    """Name the pods that are older than the tunnel. The kernel does not fragment a copy for it."""
    is_tunnelled = any(route.how is How.TUNNEL and ":" not in route.block for route in routes)
    limit = mtu(TUNNEL_DEVICE) if is_tunnelled else 0
    pods = (p for g in groups if limit and len(g) > 1 for p in g if p.spec.node_name == me)
    names = {pod.key.name for pod in pods if mtu(host_end(pod.metadata.uid or "")) > limit}
    lost = f"packets of more than {limit} bytes may be lost until these pods are made anew"
    return f"{lost}: {', '.join(sorted(names))}" if names else ""
