"""A cluster whose nodes ask the pod worker's own rules when a container may start and stop.

Those are the order of dependencies, and the wait of a one-off pod for its client. Each pod has one
container, whose name stands for its service.
"""

from __future__ import annotations

from math import inf

from edgek.api.codec import unstructure_part
from edgek.api.pod import Pod
from edgek.cluster.store.api import PutStatus
from edgek.host.runtime.model import ContainerKind, ObservedContainer, ObservedPod, Phase
from edgek.pods.dependency_waits import StartWaits, StopWaits
from edgek.pods.exec.attach import FirstClient
from edgek.pods.options import gate
from edgek.pods.reporting.stale_status import not_running
from edgek.pods.state import PodState
from tests.simulation.cluster.agent import Agent
from tests.simulation.cluster.pods import Container, Pods
from tests.simulation.cluster.world import ClusterWorld


def service_of(pod: Pod) -> str:
    return pod.spec.containers[0].name


class Worker:
    """What an agent remembers of a pod. It is lost with the agent."""

    def __init__(self, pod: Pod) -> None:
        self.state = PodState(uid=pod.metadata.uid, pod=pod, addresses=(), files=None, objects=None)
        self.start_waits = StartWaits(self.state)
        self.stop_waits = StopWaits(self.state, is_held=lambda _: False)


class WaitingPods(Pods):
    def __init__(self, agent: Agent) -> None:
        super().__init__(agent)
        self._workers: dict[str, Worker] = {}

    def attach(self, pod: Pod) -> None:
        """Connect a client to a one-off pod."""
        state = self._worker(pod).state
        if state.awaits_client():
            state.first_client = FirstClient(stdin=False)
            self.agent.wake()

    def _worker(self, pod: Pod) -> Worker:
        """Return the pod's worker, with the pod and its container as they are now."""
        uid = pod.metadata.uid
        worker = self._workers.setdefault(uid, Worker(pod))
        worker.state.pod = pod
        if uid in self.agent.machine.ran:
            phase = Phase.RUNNING if uid in self.held else Phase.EXITED
            container = ObservedContainer(
                id=uid, name=service_of(pod), kind=ContainerKind.APP, attempt=0, phase=phase
            )
            worker.state.observed = ObservedPod(containers=(container,))
        return worker

    def _is_blocked(self, pod: Pod) -> bool:
        agent = self.agent
        worker = self._worker(pod)
        if super()._is_blocked(pod) or service_of(pod) in agent.world.hanging:
            return True
        if pod.metadata.uid not in agent.machine.ran:
            return worker.state.awaits_client() or bool(gate.unmet(pod, agent.snapshot))
        limit = worker.start_waits.update(agent.snapshot, agent.now, is_held=False)
        if limit < inf:
            agent.world.net.after(limit - agent.now, agent.wake, agent.place)
        return bool(worker.start_waits.awaited)

    def _start(self, pod: Pod, mounts: tuple[()]) -> None:
        super()._start(pod, mounts)
        if pod.metadata.uid in self.held:
            self._worker(pod).state.first_client = None
            self.agent.world.starts.append(service_of(pod))

    def _finish_later(self, box: Container) -> None:
        """Let a one-off run until it meets an accident."""

    def _end(self, pod: Pod) -> None:
        waits = self._worker(pod).stop_waits
        waits.update(self.agent.snapshot, self.agent.now, may_wait=True)
        if not waits.is_waiting and service_of(pod) not in self.agent.world.hanging:
            super()._end(pod)

    def _drop(self, uid: str) -> None:
        if uid in self.held:
            self.agent.world.stops.append(service_of(self.held[uid].pod))
        super()._drop(uid)

    def _publish(self, pod: Pod, *, ready: bool) -> None:
        if pod.metadata.uid in self.held:
            super()._publish(pod, ready=ready)
        else:
            status = unstructure_part(not_running(pod.status, self.agent.wall()))
            self.agent.commit(PutStatus(pod.key, status, uid=pod.metadata.uid), who="pods")


class WaitsWorld(ClusterWorld):
    PODS = WaitingPods

    def __init__(self, seed: int) -> None:
        self.starts: list[str] = []
        self.stops: list[str] = []
        self.hanging: set[str] = set()  # Podman neither starts nor ends these services.
        super().__init__(seed, 3)
        self.net.weather = self.fair

    def running(self) -> set[str]:
        boxes = (box for machine in self.machines.values() for box in machine.containers.values())
        return {service_of(box.pod) for box in boxes}
