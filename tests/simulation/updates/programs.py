"""Containers whose image says how they behave, with the statuses that the real agent gives them.

An image is PROGRAM:NUMBER. The node also keeps the history by which it finds crashes and flapping.
"""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING

from attrs import define, evolve, frozen

from edgek.api.codec import unstructure_part
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
)
from edgek.api.stored import digests
from edgek.cluster.store.api import Allocate, PutStatus
from edgek.errors import EdgekError
from edgek.status.settledness.recorder import Recorder
from tests.simulation.cluster.agent import Agent, Alarm
from tests.simulation.cluster.pods import MOUNT_RETRY_S, Container, Pods

if TYPE_CHECKING:
    from tests.simulation.storage.data import Mount

PROBATION_S, DEADLINE_S = 30, 40
CREATE_S, BACKOFF_S, BACKOFF_MAX_S = 0.3, 10.0, 300.0


@frozen
class Program:
    """Times count from the start of a container."""

    probes: tuple[float, ...]  # At these it becomes ready and unready in turn.
    exits_s: float = math.inf
    crashes: float = math.inf  # how often it does that in one pod


HEALTHY = {
    "sound": Program((1.0,)),
    "slow": Program((DEADLINE_S - 15.0,)),
    "stumbles": Program((3.0,), 2.0, crashes=1),
}
BROKEN = {
    "crashes": Program((), 2.0),
    "serves-and-crashes": Program((1.0,), 8.0),
    "hangs": Program(()),
    "flaps": Program(tuple(range(1, 3600, 4))),
}
PROGRAMS = HEALTHY | BROKEN


def image_of(pod: Pod) -> str:
    """If its tag has moved, the digest spells the image."""
    digest = pod.metadata.annotations.get(digests.STAMP, "").partition("=sha256:")[2]
    return bytes.fromhex(digest).decode().strip() or pod.spec.containers[0].image


def digest_of(image: str) -> str:
    return "sha256:" + image.ljust(32).encode().hex()


def is_broken(image: str) -> bool:
    return image.partition(":")[0] in BROKEN


@define
class Run:
    """What Podman knows of a pod's container. It outlasts the agent and the power."""

    box: Container
    began: float  # by the simulation's clock
    started: ContainerStateRunning
    restarts: int = 0
    crashes: int = 0
    last: ContainerStateTerminated | None = None
    down_until: float | None = None  # It has exited, and this is the end of its back-off.
    is_created: bool = False  # The next container exists, but has not been started.
    has_served: bool = False  # The pod has been ready.


class Programs(Pods):
    def __init__(self, agent: Agent) -> None:
        super().__init__(agent)
        self._runs: dict[tuple[str, str], Run] = agent.world.runs
        self._alarm = Alarm(agent, agent.wake)
        history, cache = Recorder(agent.name, agent.snapshot), agent.cache
        cache.observe(lambda obj, prev: history.observe(obj, prev, cache.event, agent.wall()))

    def follow(self) -> None:
        for pod in self.agent.snapshot.on_node(self.agent.name):
            if (run := self._run_of(pod)) and podstate.is_active(pod):
                if self.held.get(pod.metadata.uid) is run.box:
                    self._alarm.set(self._advance(pod, run))
                self._publish(pod)
        super().follow()

    def _run_of(self, pod: Pod) -> Run | None:
        return self._runs.get((self.agent.name, pod.metadata.uid))

    def _advance(self, pod: Pod, run: Run) -> float:
        """Bring the container to the present, and return when it changes next."""
        now = self.agent.now
        if run.down_until is not None:
            if now < run.down_until or self._is_blocked(pod):
                return run.down_until if now < run.down_until else math.inf
            if not run.is_created:
                run.is_created, run.down_until = True, now + CREATE_S
                return run.down_until
            self.agent.world.check_values(self.agent, pod)
            self._restart(run)
        program = self._program_of(pod)
        ends = run.began + program.exits_s if run.crashes < program.crashes else math.inf
        if now >= ends:
            self._exited(run, "Error")
            wait_s = min(BACKOFF_S * 2 ** (run.crashes - 1), BACKOFF_MAX_S) if run.crashes else 0.5
            run.crashes, run.down_until = run.crashes + 1, now + wait_s
            self._set_ready(run.box, ready=False)
            return run.down_until
        ahead = [run.began + each for each in program.probes if run.began + each > now]
        self._set_ready(run.box, ready=(len(program.probes) - len(ahead)) % 2 == 1)
        if run.box.ready and not run.has_served:  # A client writes at once, not only by chance.
            run.has_served = True
            self.agent.world.data.write(self.agent.machine, run.box)
        return min([ends, *ahead[:1]])

    def _set_ready(self, box: Container, *, ready: bool) -> None:
        if ready and not box.ready:
            box.since = self.agent.now
        elif box.ready and not ready:
            box.failed_at = self.agent.now
        box.ready = ready

    def _program_of(self, pod: Pod) -> Program:
        world, image = self.agent.world, image_of(pod)
        if is_broken(image) and image in world.ledger.passed:  # Otherwise nothing comes to rest.
            image = "sound"
        return PROGRAMS[world.behaves_as or image.partition(":")[0]]

    def _exited(self, run: Run, reason: str) -> None:
        run.last = ContainerStateTerminated(
            exit_code=1, reason=reason, started_at=run.started.started_at, finished_at=self._at(),
            container_id=str(run.restarts),
        )  # fmt: skip

    def _restart(self, run: Run) -> None:
        run.began, run.started = self.agent.now, ContainerStateRunning(started_at=self._at())
        run.restarts, run.down_until, run.is_created = run.restarts + 1, None, False

    def _at(self):
        return times.from_epoch(self.agent.wall())

    def _prepare(self, pod: Pod) -> None:
        if self._lacks_image(pod) or self.agent.world.lacks_values(self.agent, pod):
            self._publish(pod)
            self._later(pod.metadata.uid, MOUNT_RETRY_S, self._prepare)
        else:
            self.agent.world.pulled.add((self.agent.name, image_of(pod)))
            super()._prepare(pod)

    def _lacks_image(self, pod: Pod) -> bool:
        world = self.agent.world
        return world.is_offline and (self.agent.name, image_of(pod)) not in world.pulled

    def _start(self, pod: Pod, mounts: tuple[Mount, ...]) -> None:
        self.agent.world.starting = pod
        self.agent.world.check_values(self.agent, pod)
        super()._start(pod, mounts)

    def _stop(self, pod: Pod) -> None:
        if (run := self._run_of(pod)) and podstate.is_told_to_stop(pod):
            self._exited(run, podstate.STOPPED)
            run.crashes, run.down_until = 0, self.agent.now
        super()._stop(pod)

    def _pass_probe(self, pod: Pod) -> None:
        """`_advance` decides that."""

    def _state(self, pod: Pod) -> ContainerStatus:
        box, run = self.held.get(pod.metadata.uid), self._run_of(pod)
        if box is not None and run is None:
            run = Run(box, self.agent.now, ContainerStateRunning(started_at=self._at()))
            self._runs[self.agent.name, box.uid] = run
        elif box is not None and run.box is not box:  # as after a reboot
            if run.down_until is None:
                self._exited(run, "ContainerStatusUnknown")
            self._restart(run)
            run.box = box
        if box is not None and run.down_until is None:
            state = ContainerState(running=run.started)
        else:
            waits = "ImagePullBackOff" if self._lacks_image(pod) else "ContainerCreating"
            if box is not None and run.crashes > 1 and not run.is_created:
                waits = "CrashLoopBackOff"
            state = ContainerState(waiting=ContainerStateWaiting(reason=waits))
        attempt = run.restarts + run.is_created if run else 0
        return ContainerStatus(
            name=pod.spec.containers[0].name, state=state, ready=bool(box and box.ready),
            started=bool(state.running),
            restart_count=attempt, container_id=str(attempt) if run else None,
            last_state=ContainerState(terminated=run.last if run else None),
        )  # fmt: skip

    def _publish(self, pod: Pod, *, ready: bool = False) -> None:
        box, told, at = self.held.get(pod.metadata.uid), self._state(pod), self._at()
        condition = Condition(type="Ready", status=str(told.ready))
        status = evolve(
            pod.status, phase="Running" if self._run_of(pod) else "Pending", reason=None,
            container_statuses=(told,), start_time=pod.status.start_time or at,
            conditions=set_condition(pod.status.conditions, condition, at),
        )  # fmt: skip
        writes: list = []
        if box is not None and pod.status.pod_ip != box.address:
            writes.append(Allocate(pod.key, {"status.podIP": box.address}, uid=box.uid))
        if status != pod.status:
            writes.append(PutStatus(pod.key, unstructure_part(status), uid=pod.metadata.uid))
        if writes:
            with suppress(EdgekError):
                self.agent.commit(*writes, who="pods")
