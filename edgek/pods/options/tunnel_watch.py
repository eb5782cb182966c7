"""Turns on the kill switch of a pod once its VPN client's tunnel carries the default route.

That route tells a VPN from a split tunnel or a sidecar, behind which programs may use the pod's
ordinary device. The other containers wait for the answer, for a limited time.
"""

from __future__ import annotations

import logging

import trio

from edgek.errors import NetworkUnavailable
from edgek.pods.dependencies import Dependencies
from edgek.pods.options import health, vpn
from edgek.pods.state import Context, PodState
from edgek.runtime.model import ObservedContainer
from edgek.runtime.podman.oom import cgroup_of

log = logging.getLogger(__name__)

WATCH_S = 600.0  # for a tunnel that comes after the others have started
AWAITED_POLL_S, LATE_POLL_S = 0.5, 3.0


class TunnelWatch:
    """Watches one attempt of the client, and begins again when the agent restarts."""

    def __init__(
        self, client: ObservedContainer, state: PodState, context: Context, deps: Dependencies
    ) -> None:
        assert deps.network is not None
        self.client = client
        self.is_awaited = True  # The other containers may not start yet.
        self._state, self._context, self._network = state, context, deps.network
        self._cgroup_id = _cgroup_id(client)
        pod = state.pod
        spec, _ = health.probed(pod.metadata.annotations, pod.spec.containers[0], client.health)
        self._has_check = spec.readiness_probe is not None
        context.background(self._run)

    async def _run(self) -> None:
        began = trio.current_time()
        while self.client.id in self._state.running_ids():
            waited_s = trio.current_time() - began
            is_over = self._has_waited(waited_s)  # Asked first, so that the look below is later.
            try:
                if await self._network.is_tunnelled(self.client.pid):
                    await self._turn_on()
                    self._release()
                    return
            except NetworkUnavailable as error:
                log.warning("vpn.look_failed pod=%s error=%s", self._state.key, error)
                await trio.sleep(LATE_POLL_S)
                continue
            if is_over:
                self._release()
            if waited_s > WATCH_S:
                return
            await trio.sleep(AWAITED_POLL_S if self.is_awaited else LATE_POLL_S)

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
        name = self.client.name
        if problem := await self._install():
            message = f"edgek cannot keep the others inside the tunnel of {name}: {problem}"
            self._context.event("Warning", "NoKillSwitch", f"{message}. Turn on its own firewall")
        else:
            message = f"The others reach the internet and DNS only through the tunnel of {name}"
            self._context.event("Normal", "KillSwitch", message)

    async def _install(self) -> str:
        """Return why the kill switch cannot be installed, or "" when it is."""
        state, cgroup_id = self._state, self._cgroup_id
        for other in state.pod.spec.containers[1:]:
            if vpn.may_change_network(other) and state.running(other.name):
                return f"the tunnel may be that of {other.name}, which has NET_ADMIN too"
        if not cgroup_id:
            return "it has no cgroup v2 of its own"
        refusal = await self._network.kill_switch(self.client.pid, cgroup_id, state.address)
        return refusal and f"it takes Linux 5.13 with the module nft_socket ({refusal})"


def _cgroup_id(container: ObservedContainer) -> int:
    """Return 0 if it has no cgroup of its own, or has ended."""
    cgroup = cgroup_of(container.pid, container.id)
    try:
        return cgroup.stat().st_ino if cgroup else 0
    except FileNotFoundError:
        return 0
