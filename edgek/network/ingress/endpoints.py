"""Keeps the proxy's map of endpoints up to date, apart from its configuration and much sooner.

A Service with a cluster IP has the endpoints that the dataplane gives it, so dead hosts and traffic
policies count alike for both. The file changes first, so a new worker starts with the same map.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable, Iterator
from socket import inet_ntoa

import trio

from edgek.api.core import Service
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.networkpolicy import NetworkPolicy
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.backends import blocked, selected_pods
from edgek.network.ingress.proxy import Proxy, write_private
from edgek.network.ingress.servers import map_lines, name_of
from edgek.network.ingress.text import ENDPOINTS
from edgek.network.nftables.expressions import TCP
from edgek.network.nftables.render import Port, packed, port_key, split
from edgek.network.ports.host_ports import HostPorts
from edgek.network.routes.model import Backend
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

RETRY_S_MIN, RETRY_S_MAX = 0.05, 10.0


class Endpoints:
    def __init__(self, snapshot: Snapshot, host_ports: HostPorts, proxy: Proxy) -> None:
        self._snapshot, self._host_ports, self._proxy = snapshot, host_ports, proxy
        self._servers: dict[str, Backend] = {}  # by their names in HAProxy
        self._keys: dict[str, bytes] = {}  # of the ports of their cluster IPs in the dataplane
        self._made: dict[str, tuple[object, list[str]]] = {}  # their last inputs and lines
        self._sent: list[str] | None = None  # None: what the worker has is not known
        self._changed = trio.Event()
        self.scope = trio.CancelScope()  # of `run`
        host_ports.table_changed = self.wake

    def wake(self) -> None:
        self._changed.set()

    def add(self, servers: Iterable[Backend]) -> None:
        """Call it before the proxy gets a configuration with these servers. Raises OSError."""
        for server in servers:
            name = name_of(server)
            self._servers[name] = server
            address = packed(server.address)
            self._keys[name] = port_key(address, TCP, server.port) if address else b""
        self._sent = None
        self.wake()
        self._write(list(self._lines()))

    def retain(self, servers: Iterable[Backend]) -> None:
        """Call it afterwards. A new worker may have read the file before its last change."""
        self._servers, self._keys, self._made = {}, {}, {}
        self.add(servers)

    async def run(self) -> None:
        retry_s = 0.0
        with self.scope:
            while True:
                with trio.move_on_after(retry_s or math.inf):
                    await self._changed.wait()
                self._changed = trio.Event()
                try:
                    await self._update()
                except Exception:  # A full disk or a bug must not end the agent.
                    log.exception("ingress.endpoints_failed")
                    self._sent = None
                failed = self._sent is None
                retry_s = next_backoff_s(retry_s, RETRY_S_MIN, RETRY_S_MAX) if failed else 0.0

    async def _update(self) -> None:
        if (lines := list(self._lines())) != self._sent:
            self._sent = lines  # first, because `add` may be called meanwhile
            try:
                self._write(lines)
            finally:
                if not await self._proxy.set_endpoints(lines):
                    self._sent = None

    def _write(self, lines: list[str]) -> None:
        write_private(self._proxy.directory / ENDPOINTS, "".join(f"{line}\n" for line in lines))

    def _lines(self) -> Iterator[str]:
        """A Service with an `openConnections` sensor gets a new connection for each request."""
        counted = {  # Their sensor counts the connections to the cluster IP.
            (scaler.key.namespace, sensor.open_connections.service)
            for scaler in self._snapshot.list(Autoscaler)
            for sensor in scaler.spec.sensors
            if sensor.open_connections
        }
        guarded = {policy.key.namespace for policy in self._snapshot.list(NetworkPolicy)}
        for name, server in self._servers.items():
            refused = server.namespace in guarded and self._is_blocked(server)
            keep = not refused and (server.namespace, server.service) not in counted
            port = self._host_ports.port(key) if (key := self._keys[name]) else None
            inputs, made = (server.endpoints, port, keep), self._made.get(name)
            if made is None or made[0] != inputs:
                lines = list(map_lines(name, server.endpoints or _behind(port), keep=keep))
                made = self._made[name] = inputs, lines
            yield from made[1]

    def _is_blocked(self, server: Backend) -> bool:
        """A NetworkPolicy stops only new connections."""
        service = self._snapshot.get(Service, server.namespace, server.service)
        if service is None or not service.spec.selector:
            return False
        pods = selected_pods(service, self._snapshot)
        ports = (port for port in service.spec.ports if port.port == server.port)
        return any(blocked(pods, port, self._snapshot) for port in ports)


def _behind(port: Port | None) -> list[tuple[str, int]]:
    """Return the endpoints of a cluster IP's port, unless the kernel has to choose among them.

    It has to with `sessionAffinity`, so such a Service's connections are not reused."""
    targets = sorted(split(port.targets)) if port and not port.affinity_s else ()
    return [(inet_ntoa(to[:4]), int.from_bytes(to[4:6])) for to in targets]
