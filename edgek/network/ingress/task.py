"""Keeps HAProxy and this host's ports 80 and 443 in line with the routes.

The task wakes when a relevant object changes, HAProxy exits or is installed, or a retry is due.
Without routes, no proxy runs and both ports stay free. When the agent stops, the proxy keeps
serving.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from edgek.api.core import ConfigMap, Namespace, Node, Secret, Service
from edgek.api.ingress import Ingress, IngressClass
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.endpointslice import EndpointSlice
from edgek.api.kinds.gateway import Gateway, GatewayClass, ReferenceGrant
from edgek.api.kinds.httproute import BackendTLSPolicy, HTTPRoute
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.issuer import ClusterIssuer, Issuer
from edgek.api.kinds.middleware import Middleware
from edgek.api.kinds.node import PORT_IN_USE, ROUTE_REFUSED, is_placement_news
from edgek.api.machinery.dualstack import ipv6_of
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache, Changes
from edgek.cluster.cache.index import Index
from edgek.config import Config
from edgek.errors import Unavailable
from edgek.host.facts.health import INGRESS, HealthRegistry
from edgek.network.addresses.ipam import gateway
from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.ingress.proxy import PROGRAMS, Missing, Proxy, program
from edgek.network.ports.host_ports import HostPorts
from edgek.util.backoff import next_backoff_s
from edgek.util.inotify import IN_CREATE, IN_MOVED_TO, Inotify

if TYPE_CHECKING:
    from edgek.network.ingress.aliases import Aliases
    from edgek.network.ingress.endpoints import Endpoints
    from edgek.network.ingress.failures import Failures
    from edgek.network.ingress.refusals import Refusals
    from edgek.network.routes.model import Backend, Routes

log = logging.getLogger(__name__)

PART = INGRESS  # this component's name in the health registry
SOURCES = (Ingress, Gateway, IngressRoute, Certificate)  # Without one there is nothing to serve.
FOR_GATEWAYS = (GatewayClass, HTTPRoute, BackendTLSPolicy, ConfigMap, Namespace)
FOLLOWED = (
    *SOURCES,
    *FOR_GATEWAYS,
    IngressClass,
    Middleware,
    ReferenceGrant,
    Issuer,
    ClusterIssuer,
    Service,
    Secret,
    Node,
    Autoscaler,
    EndpointSlice,
)
# Changes that come together make one reload, each of which costs a new worker.
GATHER_S = 0.3
RETRY_S_MIN, RETRY_S_MAX = 1.0, 60.0  # after a refusal; doubles


def initial_host_ports(config: Config, cache: Cache) -> HostPorts:
    """Return the ports as the previous agent left them: forwarded if it configured a proxy."""
    left = Proxy(directory(config), spawn=False).configured()
    return HostPorts(_gateway(config, cache.snapshot) if left else "")


def directory(config: Config) -> Path:
    return config.run_dir / "ingress"


async def run(
    config: Config,
    cache: Cache,
    health: HealthRegistry,
    host_ports: HostPorts,
    ipv6_prefix: str = "",
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Until cancelled; leaves the proxy running. Started at once. `ipv6_prefix`: as the
    dataplane has it."""
    with cache.changes(FOLLOWED, is_placement_news) as changes:
        async with trio.open_nursery() as nursery:
            reconciler = _Reconciler(config, cache, health, host_ports, ipv6_prefix, nursery)
            nursery.start_soon(reconciler.follow_objects, changes)
            task_status.started()
            await reconciler.run()


class _Reconciler:
    def __init__(
        self,
        config: Config,
        cache: Cache,
        health: HealthRegistry,
        host_ports: HostPorts,
        ipv6_prefix: str,
        nursery: trio.Nursery,
    ) -> None:
        self._nursery = nursery
        self._config = config
        self._snapshot = cache.snapshot
        self._health = health
        self._host_ports = host_ports
        self._proxy = Proxy(directory(config), spawn=config.podman_spawn)  # both: no systemd
        self._changed = trio.Event()
        self._retry_s = 0.0  # 0: the last attempt succeeded
        self._missing = False
        self._refusals: Refusals | None = None
        self._failures: Failures | None = None
        self._aliases: Aliases | None = None
        self._endpoints: Endpoints | None = None
        self._headless: set[str] = set()  # the namespaces whose endpoints are in the routes
        self._prefix = ipv6_prefix
        self._measured = _measured(self._snapshot)
        host_ports.listen_as_proxy(lambda: self._changed.set())

    async def follow_objects(self, changes: Changes) -> None:
        while True:
            keys = await changes.wait()
            kinds = {
                k.kind
                for k in keys
                if k.kind != EndpointSlice.KIND or k.namespace in self._headless
            }
            before = self._measured
            if Autoscaler.KIND in kinds:
                self._measured = _measured(self._snapshot)
                self._host_ports.table_changed()  # A sensor can count a Service's connections.
            if not self._snapshot.list(Gateway):
                kinds -= {kind.KIND for kind in FOR_GATEWAYS}
            if kinds - {Autoscaler.KIND} or self._measured != before:
                self._changed.set()

    async def run(self) -> None:
        while True:
            self._changed = trio.Event()
            await self._keep()
            await self._wait()
            await trio.sleep(GATHER_S)

    async def _keep(self) -> None:
        """Apply the configuration, or report the error and schedule a retry."""
        try:
            serving, refused = await self._apply()
        except (Unavailable, OSError) as error:  # OSError: no room for its files, no setpriv
            self._missing = isinstance(error, Missing)
            self._retry_s = next_backoff_s(self._retry_s, RETRY_S_MIN, RETRY_S_MAX)
            reason = "ProxyMissing" if self._missing else "ProxyRefuses"
            self._health.report(PART, ok=False, reason=reason, message=str(error), blocking=False)
            log.warning("ingress.not_served error=%r", str(error))
            return
        except Exception as error:  # a bug: it costs the proxy's news, not the agent
            self._retry_s = RETRY_S_MAX
            message = f"{type(error).__name__}: {error}"
            self._health.report(PART, ok=False, reason="Bug", message=message, blocking=False)
            log.exception("ingress.failed")
            return
        self._retry_s, self._missing = 0.0, False
        if serving and (taken := self._host_ports.refusal):
            self._health.report(PART, ok=False, reason=PORT_IN_USE, message=taken, blocking=False)
        elif refused:
            facts = self._refusals.facts if self._refusals else None
            self._health.report(
                PART, ok=False, reason=ROUTE_REFUSED, message=refused, blocking=False, facts=facts
            )
        else:
            self._health.report(PART, ok=True)
        self._host_ports.forward_to(serving)

    async def _apply(self) -> tuple[str, str]:
        """Return the address where the proxy listens, or "" when there is nothing to serve, and
        what HAProxy refuses."""
        config = self._config
        address = _gateway(config, self._snapshot)
        if not address:
            return self._host_ports.gateway, ""  # not yet: what is there stays
        wanted = _wanted(self._snapshot)
        self._headless = {s.namespace for s in _servers(wanted) if s.is_direct and not s.alias}
        if wanted is None:
            if self._failures:
                self._failures.close()
            if self._endpoints:
                self._endpoints.scope.cancel()
            if self._proxy.directory.exists():  # also what it refused: private keys lie there
                self._host_ports.forward_to("")
                await self._proxy.stop()
            self._refusals = self._failures = self._aliases = self._endpoints = None
            return "", ""
        from edgek.network.ingress.aliases import Aliases
        from edgek.network.ingress.endpoints import Endpoints
        from edgek.network.ingress.failures import Failures
        from edgek.network.ingress.haproxy import ListenConfig, render
        from edgek.network.ingress.refusals import Refusals

        where = str(self._proxy.directory)
        ipv6 = ipv6_of(self._prefix, address)
        front = config.ingress_trusted_proxies, config.ingress_header_bytes_max
        place = ListenConfig(where, address, config.http_port, config.https_port, ipv6, *front)
        default_pem = default_certificate(self._proxy.directory)
        sleepers, measured = self._host_ports.sleepers, self._measured
        if self._failures is None:
            failures = Failures(self._snapshot, self._health)
            await self._nursery.start(failures.run, self._proxy.directory)
            self._failures = failures
        self._aliases = self._aliases or Aliases(config, self._snapshot)
        wanted = await self._aliases.resolved(wanted)
        self._failures.follow(wanted, self._aliases.faults)
        if self._endpoints is None:
            self._endpoints = Endpoints(self._snapshot, self._host_ports, self._proxy)
            self._nursery.start_soon(self._endpoints.run)
        self._endpoints.add(servers := _servers(wanted))
        self._refusals = self._refusals or Refusals()
        refused = await self._refusals.serve(
            wanted, lambda some: render(some, place, default_pem, sleepers, measured), self._proxy
        )
        self._endpoints.retain(servers)
        return address, refused

    # --- waiting -----------------------------------------------------------------------------

    async def _wait(self) -> None:
        """Until there is a reason to look again."""
        reasons: list[Callable[[], Awaitable[object]]] = [self._changed.wait]
        if self._aliases:
            reasons.append(self._aliases.wait_changed)
        if self._missing:
            reasons.append(_installed)
        elif self._retry_s:
            reasons.append(partial(trio.sleep, self._retry_s))
        elif self._host_ports.gateway:
            reasons.append(self._proxy.wait_ended)
        async with trio.open_nursery() as nursery:

            async def until(reason: Callable[[], Awaitable[object]]) -> None:
                await reason()
                nursery.cancel_scope.cancel()

            for reason in reasons:
                nursery.start_soon(until, reason)


async def _installed() -> None:
    """Until there is a HAProxy."""
    with Inotify() as inotify:
        for folder in PROGRAMS:
            with contextlib.suppress(OSError):
                inotify.add(folder, IN_CREATE | IN_MOVED_TO)
        while program() is None:  # it may have come before the watch
            await inotify.events()


def _wanted(snapshot: Index) -> Routes | None:
    """None if the proxy is not needed."""
    if not any(snapshot.list(kind) for kind in SOURCES):
        return None
    from edgek.network.routes.ingress import is_ours
    from edgek.network.routes.merge import routes

    found = routes(snapshot)
    ours = any(is_ours(ingress, snapshot) for ingress in snapshot.list(Ingress))
    return found if ours or found.routes or found.challenges else None


def _servers(routes: Routes | None) -> list[Backend]:
    return [server for route in routes.routes for server in route.servers] if routes else []


def _measured(snapshot: Index) -> frozenset[ObjectKey]:
    if not snapshot.list(Autoscaler):
        return frozenset()
    from edgek.network.ingress.counters import measured  # Most clusters never need it.

    return measured(snapshot)


def _gateway(config: Config, snapshot: Index) -> str:
    """This node's own address among its pods; "" while it has no block of them."""
    node = snapshot.get(Node, "", config.node_name)
    return gateway(node.spec.pod_cidr) if node is not None and node.spec.pod_cidr else ""
