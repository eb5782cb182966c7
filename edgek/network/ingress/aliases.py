"""Resolves the names of ExternalName Services, and keeps their routes out of hosts and the cluster.

Whoever may edit a namespace chooses such a name, and may own its DNS record. The proxy connects as
the host, so it would reach what listens on loopback, and pass NetworkPolicies. HAProxy therefore
never sees the name, only addresses that were checked here.
"""

from __future__ import annotations

import contextlib
import socket
from ipaddress import ip_address, ip_network

import trio
from attrs import evolve

from edgek.api.core import Node, Service
from edgek.api.kinds.service import held_addresses
from edgek.cluster.cache.snapshot import Snapshot
from edgek.config import Config
from edgek.network.ingress.failures import INSIDE, UNRESOLVED, Fault
from edgek.network.routes.model import Backend, ErrorPage, ForwardLogin, Route, Routes

AGAIN_S = 30.0  # between two lookups of a name
NEW_S = 3.0  # Other routes wait no longer for a new name.
_SPECIAL = ("0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3")


class Aliases:
    def __init__(self, config: Config, snapshot: Snapshot) -> None:
        self._ranges = [ip_network(n) for n in (*_SPECIAL, config.pod_cidr, config.service_cidr)]
        self._snapshot = snapshot
        self._found: dict[str, set[str]] = {}
        self._due = 0.0
        self.faults: dict[str, Fault] = {}  # by name

    async def resolved(self, routes: Routes) -> Routes:
        """Return the routes with the addresses of their names as endpoints."""
        names = {server.alias[0] for r in routes.routes for server in r.servers if server.alias}
        new = names - self._found.keys()
        self._found = {name: self._found.get(name, set()) for name in names}
        with trio.move_on_after(NEW_S):
            await self._look_up(new)
        self.faults = {
            name: INSIDE if found else UNRESOLVED
            for name, found in self._found.items()
            if not found or any(map(self._is_inside, found))
        }
        return evolve(routes, routes=tuple(map(self._route, routes.routes)))

    async def wait_changed(self) -> None:
        before = dict(self._found)
        while self._found == before:
            await trio.sleep_until(self._due if before else float("inf"))
            await self._look_up(set(before))
            self._due = trio.current_time() + AGAIN_S

    async def _look_up(self, names: set[str]) -> None:
        """A name keeps its addresses while the name server gives none."""

        async def one(name: str) -> None:
            with contextlib.suppress(OSError, UnicodeError):
                answers = await trio.socket.getaddrinfo(name, 0, socket.AF_INET)
                self._found[name] = {str(answer[4][0]) for answer in answers}

        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(one, name)

    def _is_inside(self, address: str) -> bool:
        nodes, services = self._snapshot.list(Node), self._snapshot.list(Service)
        ours = {each.address for node in nodes for each in node.status.addresses}
        ours.update(ip for s in services for ip in (*held_addresses(s), *s.spec.external_ips))
        if address in ours or any(ip_address(address) in network for network in self._ranges):
            return True
        with socket.socket(type=socket.SOCK_DGRAM) as sock, contextlib.suppress(OSError):
            sock.bind((address, 0))  # This works for every address of this host.
            return True
        return False

    def _route(self, route: Route) -> Route:
        filters = (
            evolve(step, server=self._server(step.server))
            if isinstance(step, ForwardLogin | ErrorPage)
            else step
            for step in route.filters
        )
        backends = tuple(map(self._server, route.backends))
        return evolve(route, filters=tuple(filters), backends=backends)

    def _server(self, server: Backend) -> Backend:
        if server.alias is None or server.alias[0] in self.faults:
            return server
        name, port = server.alias
        return evolve(server, endpoints=tuple((ip, port) for ip in sorted(self._found[name])))
