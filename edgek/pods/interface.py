"""The view of this node's pods that other packages use: for exec, logs, status and shutdown.

It also reports the runtime's health. `manager.py` creates and runs the workers listed here.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import trio

from edgek.api.meta import ObjectKey
from edgek.controllers.scheduler.priority import priorities
from edgek.errors import EdgekError
from edgek.host.facts.health import RUNTIME, HealthRegistry
from edgek.host.runtime.model import ObservedContainer, Phase
from edgek.images.store import ImageStore
from edgek.pods.dependencies import Dependencies
from edgek.pods.eviction.ranking import CRITICAL
from edgek.pods.eviction.storage import written_bytes
from edgek.pods.exec.attach import Attached
from edgek.pods.volume_users import VolumeUsers
from edgek.storage.task import Storage

UNKNOWN_SHOWN_MAX = 20  # quarantined pods listed by name; the count includes all


class Pods:
    def __init__(
        self,
        deps: Dependencies,
        health_registry: HealthRegistry,
        storage: Storage,
        users: VolumeUsers,
    ) -> None:
        self._deps = deps
        self.health_registry = health_registry
        self.foreign = 0  # containers of another cluster in the same storage
        self._refusal = ""  # the error, if Podman responds but cannot list containers
        self.closing = ""  # why no container may start, once the host is shutting down
        self.workers = users.workers  # by uid
        self.images: ImageStore  # set by the manager before it reports itself started
        self.storage = storage
        self.adopted = users.adopted  # set once the existing containers are adopted

    def running(self, uid: str, container: str) -> ObservedContainer | None:
        """Return the container's running attempt, or None if it is not running."""
        worker = self.workers.get(uid)
        c = worker.state.running(container) if worker is not None else None
        return c if c is not None and c.pid else None

    def newest(self, uid: str, container: str) -> ObservedContainer | None:
        """Return the container's latest attempt, whatever its phase."""
        worker = self.workers.get(uid)
        return worker.state.observed.newest(container) if worker is not None else None

    async def start_attached(self, uid: str, container: str, *, stdin: bool) -> Attached | None:
        """Start a one-off pod and return its session, or None if it waits for no client."""
        from edgek.pods.exec import one_off

        worker = self.workers.get(uid)
        if worker is None or not worker.state.awaits_client():
            return None
        return await one_off.start_attached(worker, container, stdin=stdin)

    async def close(self, message: str, budget_s: float) -> None:
        """Stop all containers for a host shutdown, and start no more.

        Containers stop as they would for a deletion, including preStop hooks, and system-critical
        pods stop last. Quarantined pods are left alone. Returns when nothing runs or after
        `budget_s`, of which waiting for dependents takes at most half."""
        self.closing, signal_by = message, trio.current_time() + budget_s / 2
        priority = priorities(self._deps.snapshot)
        with trio.move_on_after(budget_s):
            for last in (False, True):
                workers = [
                    w for w in self.workers.values() if (priority(w.state.pod) >= CRITICAL) is last
                ]
                known = [w for w in workers if not w.state.quarantined]
                for worker in known:
                    worker.close(message, signal_by)
                for worker in known:
                    await worker.wait_closed()
            with suppress(EdgekError):  # The next boot then finds what a power cut leaves.
                await self._deps.runtime.record_exits()

    async def layer(self, uid: str, container: str) -> str:
        """Return the directory of a running container's writable layer, or "" if it has none."""
        running = self.running(uid, container)
        return str(await self._deps.runtime.layer(running.id) or "") if running else ""

    def signal(self, uid: str, container: str, number: int) -> None:
        """Send a person's signal to the container, if it is running."""
        from edgek.pods.options import ends

        worker = self.workers.get(uid)
        c = worker.state.running(container) if worker else None
        if worker and c and c.pid:
            ends.note_signal(worker.state, c, number, trio.current_time())
            self._deps.runtime.signal(c.id, c.pid, number)

    def set_grace(self, uid: str, seconds: int) -> None:
        """Set the grace period of the pod's deletion, which has begun or is about to."""
        if worker := self.workers.get(uid):
            worker.set_grace(seconds)

    def store_directory(self) -> Path | None:
        """Return where Podman keeps images and containers, or None until it has responded."""
        info = self._deps.runtime_info.info
        return Path(info.storage[0]) if info is not None and info.storage else None

    async def written_bytes(self) -> dict[ObjectKey, int]:
        """Measure what each pod has written outside its persistent volumes."""
        deps, states = self._deps, (worker.state for worker in self.workers.values())
        return await written_bytes(states, deps.config, deps.runtime, deps.root)

    def processes(self) -> dict[str, dict[str, int]]:
        """Return pod uid -> container name -> pid for all running containers."""
        return {
            uid: {
                c.name: c.pid
                for c in worker.state.observed.containers
                if c.phase is Phase.RUNNING and c.pid
            }
            for uid, worker in self.workers.items()
        }

    def quarantined(self) -> tuple[ObjectKey, ...]:
        """Return the pods that run here but are not in the store and have no tombstone."""
        return tuple(sorted(w.state.key for w in self.workers.values() if w.state.quarantined))

    def report(self) -> dict[str, object]:
        """Return the runtime's section of `edgek status`."""
        health, runtime_info = self._deps.runtime.health, self._deps.runtime_info
        unknown = self.quarantined()
        return {
            "ready": health.ok and not self._refusal,
            "message": health.message or self._refusal,
            "since": health.since,
            "version": runtime_info.info.version if runtime_info.info is not None else "",
            "pods": len(self.workers),
            "quarantined": [str(key) for key in unknown[:UNKNOWN_SHOWN_MAX]],
            "quarantinedCount": len(unknown),
            "foreignContainers": self.foreign,
            "limitsEnforced": sorted(runtime_info.controllers & {"cpu", "memory"}),
            "eventsDropped": self._deps.events.dropped,
        }

    def routing_changed(self) -> None:
        """Wake the pods that wait to be added to or removed from the dataplane."""
        self._deps.routing_changed.unpark_all()
        for worker in self.workers.values():
            if worker.draining or worker.no_port != worker.port_refusal():
                worker.wake()

    def leases_changed(self) -> None:
        for worker in self.workers.values():
            if worker.state.fenced:
                worker.wake()

    def refused(self, why: str) -> None:
        """Record why Podman cannot list containers at startup, or "" once it can."""
        self._refusal = why
        self.report_health()

    def report_health(self) -> None:
        """Update the runtime's entry in the health registry."""
        health, runtime_info = self._deps.runtime.health, self._deps.runtime_info
        if not health.ok:
            self.health_registry.report(
                RUNTIME, ok=False, reason="RuntimeUnavailable", message=health.message
            )
            return
        if self._refusal:
            self.health_registry.report(
                RUNTIME, ok=False, reason="RuntimeRefuses", message=self._refusal
            )
            return
        if runtime_info.info is None:
            return  # Podman has not responded yet
        notes = [f"Podman {runtime_info.info.version} is responding"]
        missing = {"cpu", "memory"} - runtime_info.controllers
        if missing:
            notes.append(f"{' and '.join(sorted(missing))} limits are not enforced on this host")
        unknown = self.quarantined()
        if unknown:
            names = ", ".join(f"{k.namespace}/{k.name}" for k in unknown[:UNKNOWN_SHOWN_MAX])
            notes.append(f"{len(unknown)} running pods are not in the store (quarantined): {names}")
        reason = "UnknownPods" if unknown else "RuntimeAnswers"
        version = f"podman://{runtime_info.info.version}"
        self.health_registry.report(
            RUNTIME, ok=True, reason=reason, message="; ".join(notes), version=version
        )
