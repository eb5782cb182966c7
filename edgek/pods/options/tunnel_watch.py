"""Turns on the kill switch of a pod once its VPN client's tunnel carries the default route.

That route tells a VPN from a split tunnel or a sidecar, behind which programs may use the pod's
ordinary device. The other containers wait for the answer, for a limited time. After that, the
agent looks only when the kernel reports a change of the pod's routes, while the client runs.
"""

from __future__ import annotations

import logging

import trio

from edgek.api.podspec import vpn_client
from edgek.errors import NetworkUnavailable
from edgek.host.mounts.prepare import name_servers
from edgek.host.runtime.model import ObservedContainer
from edgek.host.runtime.podman.oom import cgroup_of
from edgek.network.nftables.kill_switch import is_private
from edgek.pods.dependencies import Dependencies
from edgek.pods.options import vpn
from edgek.pods.probes import health
from edgek.pods.state import PodState, WorkerContext

log = logging.getLogger(__name__)

AWAITED_POLL_S = 0.5
PAUSE_S = 3.0  # after a failed look, and between the looks at routes that keep changing
SETUP_S = 1.0  # for the routes and the resolv.conf that a client writes after its default route


class TunnelWatch:
    """Watches one attempt of the client, and begins again when the agent restarts.

    So after an upgrade, a running pod that has a tunnel and no kill switch gets one."""

    def __init__(
        self, client: ObservedContainer, state: PodState, context: WorkerContext, deps: Dependencies
    ) -> None:
        assert deps.network is not None
        self.client = client
        self.is_awaited = True  # The other containers may not start yet.
        self._state, self._context, self._network = state, context, deps.network
        self._config = deps.config
        self._cgroup_id = _cgroup_id(client)
        pod = state.pod
        spec, _ = health.probed(pod.metadata.annotations, pod.spec.containers[0], client.health)
        self._has_check = spec.readiness_probe is not None
        self._scope = trio.CancelScope()
        context.background(self._run)

    def close(self) -> None:
        """Call it when the client has ended, because the watch keeps the pod's network alive."""
        self._scope.cancel()

    async def _run(self) -> None:
        began = trio.current_time()
        with self._scope:
            while self.client.id in self._state.running_ids():
                try:
                    await self._wait_for_tunnel(began)
                    await self._turn_on()
                    self._release()
                    return
                except NetworkUnavailable as error:
                    log.warning("vpn.look_failed pod=%s error=%s", self._state.key, error)
                    await trio.sleep(PAUSE_S)

    async def _wait_for_tunnel(self, began: float) -> None:
        while self.is_awaited:
            is_over = self._has_waited(trio.current_time() - began)  # The look must be later.
            if await self._has_tunnel():
                return
            if is_over:
                self._release()
            await trio.sleep(AWAITED_POLL_S)
        while True:
            async with self._network.watch_routes(self.client.pid) as wait_for_change:
                if await self._has_tunnel():
                    return
                await wait_for_change()
            await trio.sleep(PAUSE_S)

    async def _has_tunnel(self) -> bool:
        if not await self._network.is_tunnelled(self.client.pid):
            return False
        await trio.sleep(SETUP_S)
        return await self._network.is_tunnelled(self.client.pid)

    def _has_waited(self, waited_s: float) -> bool:
        if not self._has_check:
            return waited_s >= vpn.TUNNEL_WAIT_S
        probe = self._state.probes.get(self.client.name)
        return bool(probe and probe.started and probe.ready) or waited_s >= vpn.HEALTH_WAIT_S

    def _release(self) -> None:
        if self.is_awaited:
            self.is_awaited = False
            self._context.wake()

    async def _turn_on(self) -> None:
        name, config, event = self.client.name, self._config, self._context.event
        await self._network.route_past_tunnel(
            self.client.pid, (config.pod_cidr, config.dns_address)
        )
        resolvers = await self._resolvers_past_tunnel()
        if problem := await self._install(resolvers):
            message = f"edgek cannot keep the others inside the tunnel of {name}: {problem}"
            event("Warning", "NoKillSwitch", f"{message}. Turn on its own firewall")
        else:
            message = f"The others reach the internet only through the tunnel of {name}"
            event("Normal", "KillSwitch", message)
        self._warn_of_dns(resolvers)
        if not self.is_awaited:
            message = f"The tunnel of {name} came up late, so the others could send before it"
            remedy = "Give it a health check that needs the tunnel, and depend on `service_healthy`"
            event("Warning", "LateTunnel", f"{message}. {remedy}")

    async def _resolvers_past_tunnel(self) -> list[str]:
        """Return the pod's private name servers that its routes leave out of the tunnel."""
        servers = name_servers(self._config, self._state.pod.metadata.uid or "")
        return [
            server
            for server in filter(is_private, servers)
            if not await self._network.is_tunnelled(self.client.pid, server)
        ]

    def _warn_of_dns(self, resolvers: list[str]) -> None:
        name, cluster = self.client.name, self._config.dns_address
        ways = [f"go to {server}" for server in resolvers if server != cluster]
        if cluster in resolvers and not vpn_client.has_own_name_servers(self._state.pod):
            ways.insert(0, "leave from the host")
        if ways:
            message = f"DNS questions {ways[0]}, and not through the tunnel of {name}"
            remedy = f"Give {name} `dns:` with a server that its tunnel reaches"
            self._context.event("Warning", "DNSLeak", f"{message}. {remedy}")

    async def _install(self, resolvers: list[str]) -> str:
        """Return why the kill switch cannot be installed, or "" when it is."""
        state, cgroup_id = self._state, self._cgroup_id
        for other in state.pod.spec.containers[1:]:
            if vpn_client.may_change_network(other) and state.running(other.name):
                return f"the tunnel may be that of {other.name}, which has NET_ADMIN too"
        if not cgroup_id:
            return "it has no cgroup v2 of its own"
        refusal = await self._network.kill_switch(
            self.client.pid, cgroup_id, state.address, resolvers
        )
        return refusal and f"it takes Linux 5.13 with the module nft_socket ({refusal})"


def _cgroup_id(container: ObservedContainer) -> int:
    """Return 0 if it has no cgroup of its own, or has ended."""
    cgroup = cgroup_of(container.pid, container.id)
    try:
        return cgroup.stat().st_ino if cgroup else 0
    except FileNotFoundError:
        return 0
