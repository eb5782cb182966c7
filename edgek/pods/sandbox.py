"""Creates, starts, stops and removes a pod's sandbox: the namespaces that its containers share."""

from __future__ import annotations

import time

import trio

from edgek.api.grant import HOST_NETWORK
from edgek.api.kinds.pod_state import STOPPED, is_evicted, keeps_containers
from edgek.api.kinds.runtimeclass import NVIDIA_GPU
from edgek.api.pod import Pod
from edgek.api.podspec import vpn_client
from edgek.controllers.policies import lan_policy
from edgek.errors import RuntimeFailed, Unavailable
from edgek.host.install import acceptance
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.mounts.prepare import pod_dir
from edgek.host.runtime.ids import ids_of
from edgek.host.runtime.model import ObservedContainer, Phase, Sandbox
from edgek.host.runtime.podman import payload, responses
from edgek.pods import adopt
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState, WorkerContext
from edgek.util.classes import evolve, frozen

KILL = 9
LIGHT_LEVEL = 8  # The previous release cannot see a light pod, and would start it a second time.
# After this many failed creations in a row, remove whatever has the same name first. A power cut
# during a creation can leave a pod without containers, or storage that Podman does not list.
REFUSALS_MAX = 2
_WITHOUT_RUNTIME = (
    "Install that runtime again, or run `edgek compose up -d --force-recreate`, which discards "
    "the files outside volumes"
)
GUARD_TIMEOUT_S = 10.0  # for network policies to apply, which normally takes milliseconds


def require_grants(pod: Pod, deps: Dependencies) -> None:
    """It is asked again for each container, because a grant can be revoked."""
    if pod.spec.host_network:
        deps.grants.require(HOST_NETWORK, "hostNetwork pods")
    if pod.spec.sees_host:
        from edgek.pods.host import monitoring

        monitoring.require_grants(pod, deps)


def _stopped(c: ObservedContainer) -> ObservedContainer:
    """Return the container as it waits for a person's `start`, however it had ended."""
    if c.phase is Phase.CREATED and c.started_at:  # It ran before a reboot.
        c = adopt.interrupted(c, time.time())
    elif c.phase is Phase.CREATED and c.earlier is not None and c.earlier.id == c.id:
        c = c.earlier
    if c.phase is Phase.CREATED:
        return evolve(c, is_prepared=False)
    return evolve(c, reason=STOPPED)


def _may_be_light(pod: Pod, deps: Dependencies) -> bool:
    """Return whether the pod can do without an infra container, and no older agent can follow.

    An infra container is the first process of shared processes, and holds the user namespace of a
    hostPID pod. The fencer kills it to end a LAN address. A VPN client's kill switch needs it too.
    """
    if deps.store.level < LIGHT_LEVEL or not acceptance.is_accepted():
        return False
    if pod.spec.share_process_namespace or pod.spec.host_pid:
        return False
    return not (vpn_client.client_of(pod) or lan_policy(pod, deps.snapshot))


@frozen
class SandboxActions:
    _state: PodState
    _context: WorkerContext
    _deps: Dependencies

    async def create(self) -> None:
        state = self._state
        require_grants(state.pod, self._deps)
        if wanted := state.pod.spec.runtime_class_name:
            from edgek.pods.host import runtime_class

            info = await self._deps.runtime.info()
            gpus = self._deps.devices.of_specs.get(NVIDIA_GPU, ())
            runtime_class.verify(wanted, self._deps.snapshot, info.oci_runtime, gpus)
        if state.failures.get("sandbox", 0) >= REFUSALS_MAX:
            await self._deps.runtime.remove_pod(payload.pod_name(state.pod))
        made = await self._deps.runtime.create_pod(
            payload.pod_payload(
                state.pod,
                cluster=self._deps.cluster,
                domain=self._deps.config.cluster_domain,
                node=self._deps.config.node_name,
                ids=ids_of(pause_pid(self._deps.config)) if state.pod.spec.host_pid else None,
            ),
            light=_may_be_light(state.pod, self._deps),
        )
        sandbox = Sandbox(id=made.id, infra_id=made.infra_id)
        state.observed = evolve(state.observed, sandbox=sandbox)

    async def start(self) -> None:
        state = self._state
        sandbox = state.observed.sandbox
        assert sandbox is not None
        if sandbox.phase is not Phase.RUNNING:
            try:
                pid = await self._deps.runtime.start(sandbox.infra_id)
            except RuntimeFailed as error:
                if not responses.lacks_runtime(error.message):
                    raise
                if keeps_containers(state.pod):
                    raise RuntimeFailed(f"{error.message}. {_WITHOUT_RUNTIME}") from error
                # The next plan replaces it by one under the runtime that the host has now.
                lost = evolve(sandbox, phase=Phase.EXITED)
                state.observed = evolve(state.observed, sandbox=lost)
                return
            sandbox = evolve(sandbox, phase=Phase.RUNNING, pid=pid, disconnected=False)
            state.observed = evolve(state.observed, sandbox=sandbox)
            self._context.wake()  # to watch for its exit while the network is being attached
        if self._deps.network is not None and state.address:
            if not state.pod.spec.host_network:
                await self._wait_for_policies()
                place = self._deps.runtime.network_of(sandbox.infra_id, sandbox.pid)
                await self._deps.network.attach(state.uid, place.pid, state.address, place.file)
            now = state.observed.sandbox
            if now is not None and now.id == sandbox.id and now.phase is Phase.RUNNING:
                state.observed = evolve(state.observed, sandbox=evolve(now, attached=True))

    async def _wait_for_policies(self) -> None:
        """Wait until the network policies that select the pod apply to its address."""
        state, routing = self._state, self._deps.routing
        with trio.move_on_after(GUARD_TIMEOUT_S):
            while routing is not None and not routing.guards(state.uid, state.address):
                await self._deps.routing_changed.park()
            return
        raise Unavailable(
            "waiting for this node's nftables rules to apply network policies to the pod"
        )

    async def kill(self) -> None:
        state = self._state
        self._deps.devices.release(state.uid)  # other pods may be waiting for them
        if state.pod.spec.results is None:  # Those stay until they have arrived (`results.py`).
            await self._deps.empty(state.uid)  # first, so that it is repeated after a crash
        await self.end()

    async def retire(self) -> None:
        """Free all that a finished pod holds, except its files on disk. The containers go last, so
        that the next agent adopts the pod and repeats this after a crash."""
        state, deps = self._state, self._deps
        await self.kill()
        await deps.clear_run(state.uid)
        if state.observed.sandbox is not None:
            await self.remove()
        deps.logs.forget(pod_dir(deps.config, state.uid) / "logs")
        deps.addresses.release(state.uid)
        state.images.clear()

    async def release(self) -> None:
        """Free what a stopped pod holds. Its next start takes and checks everything anew."""
        state = self._state
        self._deps.devices.release(state.uid)
        state.refresh_volumes()
        await self._deps.unmount(state.uid)
        await self.end()
        for spec in state.pod.spec.containers:
            if (c := state.observed.newest(spec.name)) is not None:
                state.replace(_stopped(c))
        state.images.clear()
        state.blocked.clear()
        state.failures.clear()
        state.released = True

    async def end(self) -> None:
        """End the sandbox's namespaces and its network. It can be started again."""
        state = self._state
        sandbox = state.observed.sandbox
        if sandbox is not None:
            await self._deps.runtime.stop_pod(sandbox.infra_id, sandbox.pid)
        if self._deps.network is not None:
            await self._deps.network.detach(state.uid)

    async def disconnect(self) -> None:
        state = self._state
        if self._deps.network is not None:
            await self._deps.network.detach(state.uid)
        if state.observed.sandbox is not None:
            sandbox = evolve(state.observed.sandbox, attached=False, disconnected=True)
            state.observed = evolve(state.observed, sandbox=sandbox)

    async def remove(self) -> None:
        state = self._state
        sandbox = state.observed.sandbox
        assert sandbox is not None
        try:
            await self._deps.runtime.remove_pod(sandbox.id)
        except RuntimeFailed:
            # Podman cannot stop a container whose OCI runtime is gone, but removes an ended one.
            now = state.observed.sandbox
            if now is not None and now.phase is Phase.RUNNING and now.pid:
                self._deps.runtime.signal(now.infra_id, now.pid, KILL)
            raise
        self._deps.devices.release(state.uid)
        if is_evicted(state.pod) and state.pod.spec.results is None:
            await self._deps.empty(state.uid)
        state.observed = evolve(
            state.observed,
            sandbox=None,
            containers=tuple(evolve(c, removed=True) for c in state.observed.containers),
        )
        if vpn_client.client_of(state.pod):
            await self._forget_old_attempts()

    async def _forget_old_attempts(self) -> None:
        """Keep only the last attempt of each container, for a pod that often gets a new sandbox."""
        state = self._state
        every = state.observed.containers
        last = tuple(c for c in every if c is state.observed.newest(c.name))
        state.observed = evolve(state.observed, containers=last)
        for old in (c for c in every if c not in last):
            await trio.to_thread.run_sync(state.files.remove, old, limiter=self._deps.writers)
