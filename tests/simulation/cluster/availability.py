"""Checks each deletion of a pod in a simulated cluster against what really runs.

    available    no controller deletes a ready pod on a live, connected host if that leaves its
                 workload with fewer ready pods than its strategy allows

The pods are counted on the machines, and not in any store. So a controller that believes an old
status is caught. It is not blamed for a probe or a crash that it could not know when it decided.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from attrs import frozen

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import workload_of
from edgek.cluster.membership import State
from edgek.cluster.store.api import Delete, Write
from edgek.controllers.runtime.writes import number_in
from edgek.controllers.workloads import daemonset, deployment, rollout
from tests.simulation.controllers.host import Broken

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent, Machine
    from tests.simulation.cluster.pods import Container
    from tests.simulation.cluster.world import ClusterWorld

# The writers that may end a ready pod, and why.
EXEMPT = {
    "person": "a person's deletion or eviction",
    "trial": "the same",
    "namespace": "a person has deleted its namespace",
    "pods": "its own host, as for `onPartition: stop`",
    "pressure": "a shortage",
    "scheduler": "preemption",
    "moving": "fencing",
    "eviction": "a taint",
    "devices": "it has lost its device",
    "claim": "its volume belongs to another claim",
    "groups": "an update stops a project for its restore point",
}
NOTICE_S = 5.0  # Nobody can know sooner that a host has died.
REPORT_S = 1.0  # Nor that a pod has become ready or unready.


@frozen
class Loss:
    """A ready pod that ended with its host."""

    box: Container
    host: str
    at: float


class Availability:
    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.judged = 0  # deletions of ready pods that were compared with a minimum
        self.deleted_at: dict[str, float] = {}  # by the uids of pods
        self._deleters: dict[str, Machine] = {}  # likewise
        self._in_doubt: set[str] = set()  # the uids of pods whose deleter has lost its store since
        self._losses: list[Loss] = []

    def loses_power(self, machine: Machine) -> None:
        now = self.world.net.now
        self._losses = [loss for loss in self._losses if now < loss.at + NOTICE_S]
        ready = (box for box in machine.containers.values() if box.ready)
        self._losses += [Loss(box, machine.name, now) for box in ready]

    def loses_store(self, machine: Machine) -> None:
        """Its deletions are gone with its store, unless another host has heard of them."""
        self._in_doubt |= {uid for uid, deleter in self._deleters.items() if deleter is machine}

    def committed(self, agent: Agent, writes: tuple[Write, ...], who: str, waited_s: float) -> None:
        """The agent's cache must not show the writes yet."""
        found = (agent.snapshot.find(w.key) for w in writes if isinstance(w, Delete))
        pods = [p for p in found if isinstance(p, Pod) and not self._is_deleted(p)]
        self._in_doubt -= {pod.metadata.uid for pod in pods}
        self.deleted_at |= {pod.metadata.uid: agent.now for pod in pods}
        self._deleters |= {pod.metadata.uid: agent.machine for pod in pods}
        known_until = agent.now - waited_s - REPORT_S
        for pod in () if who in EXEMPT else pods:
            if self._serves(pod, agent, known_until):
                self._judge(pod, agent, who, known_until)

    def _is_deleted(self, pod: Pod) -> bool:
        """Return whether the pod, as some host has it, was deleted before."""
        if pod.metadata.uid in self._in_doubt:
            return pod.metadata.deletion_timestamp is not None
        return pod.metadata.uid in self.deleted_at

    def _serves(self, pod: Pod, agent: Agent, known_until: float) -> bool:
        machine = self.world.machines.get(pod.spec.node_name)
        box = machine.containers.get(pod.metadata.uid) if machine else None
        if box is None or box.is_job() or box.identity:
            return False
        return box.ready and self._is_connected(machine, agent) and box.since < known_until

    def _is_connected(self, machine: Machine, agent: Agent) -> bool:
        net = self.world.net
        return net.reaches(machine.place, agent.place) and net.reaches(agent.place, machine.place)

    def _judge(self, pod: Pod, agent: Agent, who: str, known_until: float) -> None:
        least = self._minimum(pod, agent)
        if not least:
            return
        self.judged += 1
        ready = self._ready(agent, known_until)
        left = [box.key.name for box in ready if _app(box.pod) == _app(pod)]
        if len(left) < least:
            raise Broken(
                f"available: {agent.name} {who} deletes {pod.key.name} on {pod.spec.node_name}, "
                f"which leaves {left} of at least {least}"
            )

    def _ready(self, agent: Agent, known_until: float) -> list[Container]:
        """Return the pods that serve and stay, and those whose end the agent cannot know yet."""
        machines = self.world.machines.values()
        every = (box for machine in machines for box in machine.containers.values())
        boxes = [box for box in every if box.ready or box.failed_at >= known_until]
        boxes += [loss.box for loss in self._losses if self._is_unnoticed(loss, agent)]
        return list({box.uid: box for box in boxes if self._stays(box, agent)}.values())

    def _stays(self, box: Container, agent: Agent) -> bool:
        """A deletion behind a partition, or in a lost store, has ended nothing on this side."""
        deleter = self._deleters.get(box.uid)
        if deleter is None:
            return True
        known = agent.snapshot.find(box.key)
        is_unaware = known is not None and known.metadata.deletion_timestamp is None
        return is_unaware and (box.uid in self._in_doubt or not self._is_connected(deleter, agent))

    def _is_unnoticed(self, loss: Loss, agent: Agent) -> bool:
        peer = agent.view.peers.get(loss.host)
        is_recent = agent.started_s < loss.at and agent.now < loss.at + NOTICE_S
        return is_recent and peer is not None and peer.state is State.ALIVE

    def _minimum(self, pod: Pod, agent: Agent) -> int:
        """Return how many ready pods the workload must keep, by the spec that the agent has."""
        owner = workload_of(pod, agent.snapshot)
        top = (owner and workload_of(owner, agent.snapshot)) or owner
        if top is None or top.metadata.deletion_timestamp is not None:
            return 0
        if isinstance(top, Deployment):
            return _of_deployment(top, owner, agent)
        if isinstance(top, StatefulSet):
            return top.desired() - 1 if _ordinal(pod) in top.ordinals() else 0
        if isinstance(top, DaemonSet):
            return self._of_daemon_set(top, pod, agent)
        return 0

    def _of_daemon_set(self, top: DaemonSet, pod: Pod, agent: Agent) -> int:
        """Hosts without a pod of it count for nothing: they may have only just joined."""
        placed = {p.spec.node_name for p in agent.snapshot.owned(Pod, top.metadata.uid)}
        hosts = [a for a in self.world.agents if a.name in placed & agent.view.live]
        return len(hosts) - daemonset.limits(top, len(hosts))[1]


def _of_deployment(top: Deployment, owner: ReplicaSet, agent: Agent) -> int:
    """A ReplicaSet may still have the size for an earlier, lower number of replicas."""
    sized_for = number_in(owner, deployment.DESIRED)
    wanted = top.desired() if sized_for is None else min(top.desired(), sized_for)
    size = min(owner.desired(), wanted)
    if top.spec.strategy.type == "Recreate":
        return size
    sets = agent.snapshot.owned(ReplicaSet, top.metadata.uid)
    is_rolling = any(other.desired() for other in sets if other is not owner)
    least = wanted - rollout.bounds(top.spec.strategy, wanted).unavailable
    return least if is_rolling else max(least, size)


def _app(pod: Pod) -> tuple[str, str | None]:
    return pod.key.namespace, pod.metadata.labels.get("app")


def _ordinal(pod: Pod) -> int:
    return int(pod.key.name.rpartition("-")[2])
