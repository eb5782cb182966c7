"""Reads the sockets of this node's Compose services, for `updates/port_check.py`.

It records a good version's ports while its containers are new, and when its workload changes, as
at a stop or before an update. It follows a version on probation until that ends. Then it is idle.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from math import inf

import trio

from edgek.api.apps import Deployment
from edgek.api.core import Service
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory
from edgek.api.meta import Condition
from edgek.api.pod import Pod
from edgek.api.stored.group_record import FETCHING
from edgek.api.stored.update_record import as_run, group_of
from edgek.controllers.findings import top_workload
from edgek.errors import EdgekError
from edgek.host.runtime.model import ObservedContainer, Phase
from edgek.network.backends import target_port
from edgek.network.ports.listeners import tcp_inodes
from edgek.pods.dependencies import Dependencies
from edgek.pods.probes import health
from edgek.pods.probes.listening import PROC
from edgek.pods.worker import PodWorker
from edgek.projects.updates import port_check, probation

log = logging.getLogger(__name__)

STARTING_S = 60.0  # A younger container may not have opened all of its recorded ports yet.
NEW_S = 600.0  # An older container is not polled, except on probation.
PAUSE_S_MIN = 0.5
PAUSE_S_MAX = 10.0  # on a probation that lasts, and after an error


async def run(deps: Dependencies, workers: Mapping[str, PodWorker]) -> None:
    """Watch the ports of the pods whose project has a history, until cancelled."""
    watches: dict[PodWorker, _Watch] = {}
    with deps.cache.changes((Pod, Deployment, ProjectHistory)) as changes:
        while True:
            await deps.cache.wait_current()
            watches = {
                worker: watches.get(worker) or _Watch(worker, deps)
                for worker in workers.values()
                if port_check.has_own_sockets(worker.state.pod)
                if deps.snapshot.get(ProjectHistory, worker.state.key.namespace, HISTORY)
            }
            due = [await watch.look() for watch in watches.values()]
            with trio.move_on_at(min(due, default=inf)):
                await changes.wait()


class _Watch:
    """Records or checks the ports of one pod."""

    def __init__(self, worker: PodWorker, deps: Dependencies) -> None:
        self._worker = worker
        self._state = worker.state
        self._deps = deps
        self._due = 0.0
        self._workload: Deployment | None = None  # as it was at the last look
        self._running = set[str]()  # likewise, the ids of the running containers
        self._continuity = port_check.Continuity()
        self._exposed: dict[str, tuple[int, ...]] = {}  # by image id
        self._fault: str | None = None  # of the last check on probation; None if it had none

    async def look(self) -> float:
        """Look at the sockets if that is due or something has changed. Return when it is due."""
        state = self._state
        workload = top_workload(state.pod, self._deps.snapshot)
        if not isinstance(workload, Deployment) or state.is_ending():
            return inf
        if state.running_ids() != self._running:
            self._continuity = port_check.Continuity()
        elif workload is self._workload and trio.current_time() < self._due:
            return self._due
        self._workload = workload
        self._running = state.running_ids()
        try:
            if port_check.needs_port_check(workload, state.pod, self._deps.snapshot):
                pause_s = await self._check(workload)
            else:
                self._report(None)
                self._continuity = port_check.Continuity()
                pause_s = await self._record(workload)
        except OSError:  # The container has just exited.
            pause_s = PAUSE_S_MAX
        except EdgekError as error:
            log.warning("podman.ports_not_noted pod=%s error=%s", state.key, error)
            pause_s = PAUSE_S_MAX
        self._due = trio.current_time() + pause_s
        return self._due

    async def _check(self, workload: Deployment) -> float:
        """Report whether the pod listens where the old version did. Return the pause."""
        if self._has_health_check():
            self._report(port_check.condition(""))
            return inf
        of_image = await self._ports_of_images()
        listeners = self._listeners()
        old = port_check.recorded(workload, self._deps.snapshot) or frozenset()
        ports = port_check.required_ports(old, listeners.keys(), self._named_ports(), of_image)
        self._fault = self._continuity.fault(listeners, ports, trio.current_time())
        self._report(port_check.condition(self._fault))
        is_given_up = self._fault and self._age_s() > NEW_S
        return PAUSE_S_MAX if is_given_up else PAUSE_S_MIN

    async def _record(self, workload: Deployment) -> float:
        """Record the pod's ports if it stands for the service's good version. Return the pause."""
        if self._state.stopping or not self._running or not self._stands_for(workload):
            return inf
        snapshot = self._deps.snapshot
        age_s = self._age_s()
        ports = set(self._listeners())
        is_starting = age_s < STARTING_S and self._fault is None
        if is_starting:
            ports |= port_check.recorded(workload, snapshot) or set()
        if ports or not is_starting:
            writes = port_check.record(workload, ports, snapshot)
            if writes:
                await self._deps.store.commit(writes)
        return max(PAUSE_S_MIN, age_s / 4) if age_s < NEW_S else inf

    def _stands_for(self, workload: Deployment) -> bool:
        """Return whether this is the one pod of the good version whose ports are recorded."""
        group = group_of(workload)
        if group and group.is_led and group.phase != FETCHING:
            return False
        if self._fault and not probation.is_accepted(workload, self._deps.snapshot):
            return False
        pods = probation.pods_of(as_run(workload), self._deps.snapshot).new
        first = min((pod.key for pod in pods if podstate.is_active(pod)), default=None)
        return first == self._state.key

    def _report(self, condition: Condition | None) -> None:
        """Have the worker publish this as the pod's condition LISTENING."""
        if condition != self._worker.listening:
            self._worker.listening = condition
            self._worker.wake()

    def _containers(self) -> list[ObservedContainer]:
        """Return the latest run of each of the pod's main containers."""
        runs = (self._state.observed.newest(spec.name) for spec in self._state.pod.spec.containers)
        return [run for run in runs if run]

    def _age_s(self) -> float:
        """Return the seconds since the last start of a container, or infinity if it is unknown."""
        age_s = time.time() - max((run.started_at for run in self._containers()), default=0.0)
        return max(0.0, age_s) if age_s > -STARTING_S else inf  # The clock may have been set back.

    def _listeners(self) -> port_check.Listeners:
        """Read the pod's listening sockets. Raises OSError if its process is gone."""
        pids = [run.pid for run in self._containers() if run.phase is Phase.RUNNING]
        return tcp_inodes(PROC / str(pids[0]) / "net") if pids else {}

    def _has_health_check(self) -> bool:
        """Return whether a container is probed with its image's HEALTHCHECK."""
        annotations = self._state.pod.metadata.annotations
        for run in self._containers():
            spec = self._state.spec(run.name)
            if spec and health.probed(annotations, spec, run.health)[0].readiness_probe:
                return True
        return False

    def _named_ports(self) -> set[int]:
        """Return the pod's TCP ports that the project publishes, routes or exposes."""
        pod = self._state.pod
        services = self._deps.snapshot.selecting(Service, pod.key.namespace, pod.metadata.labels)
        ports = (port for service in services for port in service.spec.ports)
        targets = (target_port(port, pod) for port in ports if port.protocol != "UDP")
        return port_check.probed_ports(pod) | set(filter(None, targets))

    async def _ports_of_images(self) -> set[int]:
        """Return the TCP ports that the pod's images name in EXPOSE."""
        for run in self._containers():
            if run.image_id and run.image_id not in self._exposed:
                image = await self._deps.runtime.image(run.image_id)
                self._exposed[run.image_id] = image.ports if image else ()
        return {port for ports in self._exposed.values() for port in ports}
