"""Names the largest users of a node's memory or process IDs, and evicts a pod if that helps.

`host/facts/pressure.py` decides when, and repeats the call while the shortage lasts. `ranking.py`
chooses the pod. As in Kubernetes, an evicted pod has failed: its controller replaces it, and a pod
without a controller is not replaced. The pod gets its grace period.

Disk pressure is handled in `controllers/nodes/disk_pressure.py`.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

import trio

from edgek.api.kinds.node import USED_BY, USED_BY_HOST, USED_BY_PODS
from edgek.api.pod import Pod
from edgek.controllers.nodes.disk_pressure import can_move
from edgek.controllers.scheduler.priority import priorities
from edgek.host.facts.health import MEMORY, PIDS, Shortage
from edgek.pods.dependencies import Dependencies
from edgek.pods.eviction import ranking
from edgek.pods.reporting.usage import Gauge
from edgek.pods.worker import PodWorker
from edgek.util.humanize import binary_size

RESOURCE_NAMES = {MEMORY: "memory", PIDS: "process ids"}
NAMED_MAX = 3
# A replacement that takes as much again needs that much, so evicting it would only stop it again.
SPARED_S = 24 * 3600.0


class Evictor:
    def __init__(self, deps: Dependencies, workers: Mapping[str, PodWorker], gauge: Gauge) -> None:
        self._deps = deps
        self._workers = workers  # by uid
        self._gauge = gauge
        self._spared_until: dict[str, float] = {}  # by the uid of an evicted pod's controller

    async def describe(self, shortage: Shortage) -> tuple[str, dict[str, str]]:
        """Return a sentence that names the largest users, and the condition's facts."""
        found = await self._gauge.look()
        held = {
            f"pod {pod.key.namespace}/{pod.key.name}": ranking.held(shortage, pod, found)
            for pod in self._pods()
        }
        of_pods = sum(held.values())
        outside = held["programs outside pods"] = ranking.in_use(shortage, found) - of_pods
        show = binary_size if shortage.part == MEMORY else str
        largest = sorted(filter(held.get, held), key=lambda name: -held[name])[:NAMED_MAX]
        users = ", ".join(f"{name} ({show(held[name])})" for name in largest)
        facts = {USED_BY: USED_BY_HOST if outside >= of_pods else USED_BY_PODS}
        return f"The largest users: {users or 'unknown'}", facts

    async def relieve(self, shortage: Shortage) -> None:
        """Evict one pod, if that helps and no pod that was evicted before is still stopping."""
        if any(w.eviction and w.state.running_ids() for w in self._workers.values()):
            return
        found = await self._gauge.look()
        snapshot, now = self._deps.snapshot, trio.current_time()
        self._spared_until = {uid: at for uid, at in self._spared_until.items() if at > now}
        pod = ranking.choose(
            shortage,
            self._pods(),
            found,
            priorities(snapshot),
            can_move=partial(can_move, snapshot=snapshot),
            is_spared=lambda pod: _owner(pod) in self._spared_until,
        )
        if pod is None:
            return
        self._spared_until[_owner(pod)] = now + SPARED_S
        held = found[pod.metadata.uid or ""].values()
        memory = binary_size(sum(r.memory for r in held))
        message = (
            f"The node was low on resource: {RESOURCE_NAMES[shortage.part]}. The pod used "
            f"{memory} in {sum(r.processes for r in held)} processes"
        )
        self._workers[pod.metadata.uid or ""].eviction.evict(message, with_grace=True)

    def _pods(self) -> list[Pod]:
        return [w.state.pod for w in self._workers.values() if not w.state.quarantined]


def _owner(pod: Pod) -> str:
    ref = pod.metadata.controller_ref()
    return ref.uid if ref is not None else pod.metadata.uid or ""
