"""Tells storage which of this node's containers use a volume."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import trio

from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.errors import Unavailable
from edgek.host.runtime.model import ObservedContainer, Phase
from edgek.pods.state import PodState
from edgek.pods.worker import PodWorker
from edgek.util.classes import field, frozen


@frozen
class VolumeUsers:
    """Implements `edgek.storage.context.LocalPods`."""

    workers: dict[str, PodWorker] = field(factory=dict)  # by uid; the manager fills it
    adopted: trio.Event = field(factory=trio.Event)

    def wake(self) -> None:
        for worker in self.workers.values():
            worker.wake()

    def retry_claims(self) -> None:
        for worker in self.workers.values():
            worker.retry_claims()

    async def check_mounts(self) -> None:
        for worker in list(self.workers.values()):
            await worker.check_mounts()

    def check_folders(self) -> None:
        for worker in self.workers.values():
            worker.check_folders()

    def is_using(self, claim: ObjectKey) -> bool:
        return any(
            # A deleted pod may be known only by its containers' labels.
            claim.name in state.pod.claim_names() or (not state.pod.spec.containers and state.gone)
            for worker in self.workers.values()
            if (state := worker.state).key.namespace == claim.namespace and state.is_active()
        )

    def active_in(self, namespace: str) -> list[Pod]:
        return [state.pod for state in self._states_in(namespace) if state.is_active()]

    def containers_in(self, namespace: str) -> dict[str, int]:
        states = self._states_in(namespace)
        if any(state.start_unconfirmed for state in states):
            raise Unavailable("Podman does not respond", hint="try again")
        containers = (container for state in states for container in state.observed.containers)
        return {c.id: c.pid for c in containers if c.phase is Phase.RUNNING}

    def _states_in(self, namespace: str) -> list[PodState]:
        states = (worker.state for worker in self.workers.values())
        return [state for state in states if state.key.namespace == namespace]

    def to_freeze(self, claim: ObjectKey, volume: str) -> tuple[dict[str, int], list[int]]:
        containers: dict[str, int] = {}
        probed: list[int] = []  # A probe of another container may depend on a frozen one.
        for state in [worker.state for worker in self.workers.values()]:
            if state.start_unconfirmed and claim.name in state.pod.claim_names():
                what = f"freeze the containers of the claim {claim.name}"
                raise Unavailable(f"cannot {what}: Podman does not respond", hint="try again")
            running = [c for c in state.observed.containers if c.phase is Phase.RUNNING]
            if found := [c for c in running if _mounts(state, c, claim, volume)]:
                containers |= {c.id: c.pid for c in found}
                probed += [c.pid for c in running]
        return containers, probed


def _mounts(state: PodState, c: ObservedContainer, claim: ObjectKey, volume: str) -> bool:
    pod, spec = state.pod, state.spec(c.name)
    if spec is None:  # The pod is not in the store, so only the kernel knows its mounts.
        with suppress(OSError):
            return f"/{volume}".encode() in Path(f"/proc/{c.pid}/mountinfo").read_bytes()
        return False
    names = {entry.name for entry in pod.spec.volumes if pod.claim_name(entry) == claim.name}
    mounted = any(mount.name in names for mount in spec.volume_mounts)
    return mounted and state.key.namespace == claim.namespace
