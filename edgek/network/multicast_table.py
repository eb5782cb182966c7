"""Keeps the multicast table in line with the objects. A refusal is reported and never raised."""

from __future__ import annotations

from collections.abc import Set
from contextlib import suppress

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Namespace, Node
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config, Encryption
from edgek.errors import NetworkUnavailable
from edgek.network import multicast
from edgek.network.ipam import gateway
from edgek.network.nftables.kernel import KernelTable
from edgek.network.policy.compiler import Guard
from edgek.network.route_plan import How, Route

_REMEDY = "If it lacks the module nft_dup_ipv4, install that and restart the agent"


class MulticastTable:
    def __init__(self, config: Config, table: KernelTable, guard: Guard) -> None:
        self._config, self._table, self._guard = config, table, guard
        self._refusal = ""
        self.planned_for: object = None  # None if the kernel's table is not known

    def keep(self, snapshot: Snapshot, routes: Set[Route]) -> str:
        """Return what this host does not copy, or ""."""
        me, ways = self._config.node_name, {route.block: route.how for route in routes}
        mine = multicast.groups(snapshot.on_node(me), snapshot)
        every = multicast.groups(snapshot.list(Pod) if mine else (), snapshot)
        groups = [every[name] for name in mine]
        hosts = {pod.spec.node_name for group in groups for pod in group} - {me}
        hosts -= set(levels.lacking(multicast.LEVEL, snapshot.list(Member)))
        gateways, encrypted = {}, []
        for node in (node for node in snapshot.list(Node) if node.key.name in hosts):
            block = node.spec.pod_cidr or ""
            if self._config.encryption is Encryption.REQUIRE or ways.get(block) is How.ENCRYPTED:
                encrypted.append(node.key.name)
            elif ways.get(block) in (How.DIRECT, How.TUNNEL):
                gateways[node.key.name] = gateway(block)
        pods = [(p.status.pod_ip, p.spec.node_name, p.metadata.labels) for g in groups for p in g]
        inputs = (pods, gateways, snapshot.list(NetworkPolicy), snapshot.list(Namespace))
        if inputs != self.planned_for:
            self.planned_for, self._refusal = inputs, ""
            try:
                self._table.set_multicast(multicast.program(groups, self._guard, me, gateways))
            except NetworkUnavailable as error:
                self._refusal = f"its kernel refuses to copy any ({error.message}). {_REMEDY}"
                with suppress(NetworkUnavailable):  # The old rules may reach the wrong pods.
                    self._table.set_multicast(None)
        apart = f"none passes to or from {', '.join(encrypted)}, because WireGuard carries none"
        return self._refusal or (apart if encrypted else "")
