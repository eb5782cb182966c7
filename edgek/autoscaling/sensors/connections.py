"""Counts a Service's established TCP connections on all nodes.

Only the node that translated a connection counts it, so each is counted once. The Ingress proxy
keeps none to such a Service: its connections are the requests in progress and the WebSockets. A
client that vanishes counts until the pod closes its connection.
"""

from __future__ import annotations

import time
from collections import Counter
from contextlib import closing

import trio

from edgek.api.core import Service
from edgek.api.sensors import OpenConnectionsSensor
from edgek.autoscaling.sensors.interface import Agent, Environment, Reader, Reading, SensorError
from edgek.network.nftables.conntrack import Conntrack
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.expressions import TCP
from edgek.network.nftables.headers import prefix_of
from edgek.network.nftables.render import split

# Reading a large conntrack table is slow. A count is reused until it has cost at most this share of
# the time since, but no longer than AGE_S_MAX.
CPU_SHARE = 0.01
AGE_S_MAX = 10.0


def reader(spec: OpenConnectionsSensor, environment: Environment) -> Reader:
    return _Reader(spec.service, environment)


class _Reader(Reader):
    def __init__(self, service: str, environment: Environment) -> None:
        self._name = service
        self._environment = environment

    async def read(self) -> Reading:
        namespace, name = self._environment.namespace, self._name
        service = self._environment.snapshot.get(Service, namespace, name)
        if service is None:
            raise SensorError(f"there is no Service {name}")
        if service.spec.cluster_ip == "None" or service.spec.type == "ExternalName":
            raise SensorError(
                f"Service {name} has no cluster IP, so its connections are not counted"
            )
        answers, silent = await self._environment.ask_nodes("connections")
        count = sum(answer.get(f"{namespace}/{name}", 0) for answer in answers.values())
        partial = f"no answer from {', '.join(silent)}" if silent else ""
        return Reading(count, partial, silent=tuple(silent))


_recent: dict[Dataplane, tuple[float, dict[str, int]]] = {}  # until when each count is reused


async def measure(agent: Agent) -> dict[str, int]:
    """Return this node's connections by "namespace/name". Raises NetworkUnavailable."""
    dataplane: Dataplane | None = agent.report.dataplane
    if dataplane is None:
        return {}
    until, counts = _recent.get(dataplane, (0.0, {}))
    if trio.current_time() >= until:
        with closing(Conntrack(prefix_of(dataplane.ipv6_prefix))) as conntrack:
            flows, cost_s = await trio.to_thread.run_sync(_dump, conntrack)
        counts = _by_service(flows, dataplane)
        _recent[dataplane] = trio.current_time() + min(cost_s / CPU_SHARE, AGE_S_MAX), counts
    return counts


def _dump(conntrack: Conntrack) -> tuple[Counter[tuple[bytes, int, bytes]], float]:
    began = time.thread_time()
    return conntrack.established(), time.thread_time() - began


def _by_service(flows: Counter[tuple[bytes, int, bytes]], dataplane: Dataplane) -> dict[str, int]:
    """Leave out connections to endpoints that are gone, which conntrack remembers for days."""
    counts: Counter[str] = Counter()
    for (address, number, target), count in flows.items():
        if called := dataplane.desired.called(address, TCP, number):
            owner, port = called
            if owner.kind == Service.KIND and target in split(port.targets + port.draining):
                counts[f"{owner.namespace}/{owner.name}"] += count
    return dict(counts)
