"""A fake Podman and the node agent above it: containers that start, become ready, and end.

Containers belong to the machine: they survive the agent and end with the machine's power. Only a
tombstone, a deletion or another node's binding ends one; of what the store does not know nothing
is concluded.
"""

from __future__ import annotations

import math
from contextlib import suppress
from ipaddress import IPv4Network
from typing import TYPE_CHECKING

import attrs
from attrs import define

from edgek.api.codec import unstructure_part
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.machinery.dualstack import pair
from edgek.api.meta import Condition, ObjectKey, set_condition
from edgek.api.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
)
from edgek.api.workload import FETCHED, NEXT_IMAGES
from edgek.cluster.store.api import Allocate, Delete, PutStatus
from edgek.controllers.jobs import ending
from edgek.controllers.partition import lease_slots
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.scheduler.priority import is_of_job
from edgek.controllers.scheduling.demand import demand, room
from edgek.controllers.workloads import next_images
from edgek.errors import EdgekError
from edgek.pods import catching_up

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent
    from tests.simulation.storage.data import Mount

START_S = (0.3, 2.0)  # creating a pod
READY_S = (0.3, 2.0)  # until its probe passes
FETCH_S = (0.3, 3.0)  # pulling the images of a pod's successor
STOP_S = (0.1, 4.0)
EXIT_S = (0.01, 0.3)  # until the agent has noticed that a container ended
RETRY_S = 1.0
MOUNT_RETRY_S = (5.0, 15.0)
JOB_S = (0.5, 3.0, 20.0, 90.0)  # the longest that a pod of a Job runs; one is chosen each time
FAILING = 0.1  # the share of them that fail


@define(eq=False)
class Container:
    key: ObjectKey
    uid: str
    address: str
    pod: Pod
    mounts: tuple[Mount, ...] = ()
    ready: bool = False
    since: float = 0.0  # when it became ready
    failed_at: float = -math.inf  # when it last stopped being ready by itself
    identity: str = ""  # whose lease it runs under
    until: float = math.inf  # when its machine's fencer kills it

    def is_job(self) -> bool:
        return self.pod.spec.restart_policy == "Never"


def _seems_to_write(pod: Pod) -> bool:
    return bool(pod.claim_names()) and any(c.state.running for c in pod.status.container_statuses)


class Pods:
    PULLS_CAN_FAIL = True

    def __init__(self, agent: Agent) -> None:
        self.agent = agent
        self.held = agent.machine.containers
        self._busy: set[str] = set()  # uids of pods that something is being done to

    def follow(self) -> None:
        """Looks at everything that concerns this node, and does what is missing."""
        bound = {p.metadata.uid or "": p for p in self.agent.snapshot.on_node(self.agent.name)}
        for uid in [u for u in self.held if u not in bound]:
            self._judge_unbound(uid)
        for uid in [u for u in bound if u not in self._busy]:
            pod = bound[uid]
            box = self.held.get(uid)
            if self.agent.cache.presence.behind and uid not in self.agent.machine.ran:
                continue  # It has no worker yet.
            if uid in self.agent.machine.exited and not podstate.is_terminal(pod):
                self._later(uid, EXIT_S, self._publish_exit)
            elif podstate.is_deleting(pod) and not self._is_kept(uid):
                self._later(uid, STOP_S, self._end)
            elif podstate.is_told_to_stop(pod) and not podstate.is_terminal(pod):
                if not self._is_kept(uid):
                    self._later(uid, STOP_S, self._stop)
            elif not podstate.is_active(pod):
                if podstate.is_evicted(pod):
                    self._drop(uid)
            elif ending.was_ended(pod) and not self._is_kept(uid):
                self._later(uid, STOP_S, self._expire)
            elif box is None:
                is_stale = podstate.is_ready(pod) or podstate.is_waking(pod)
                if is_stale or _seems_to_write(pod):  # as before it was stopped
                    self._publish(pod, ready=False)
                if not self._is_blocked(pod):
                    self._later(uid, START_S, self._prepare)
            elif box.mounts and self.agent.volumes.obstacle(pod).stop:
                self._later(uid, STOP_S, lambda pod: self._drop(pod.metadata.uid))
            elif box.identity and box.identity != lease_slots.identity(pod):
                self._later(uid, (RETRY_S, RETRY_S), self._change_seat)
            elif not box.ready:
                self._later(uid, READY_S, self._pass_probe)
            elif not podstate.is_ready(pod) or pod.status.pod_ip != box.address:
                self._publish(pod, ready=True)
            elif next_images.pending(pod, self.agent.snapshot) is not None:
                self._later(uid, FETCH_S, self._fetch)

    def _fetch(self, pod: Pod) -> None:
        """Answer a request for the next images. Some attempts fail."""
        if request := pod.metadata.annotations.get(NEXT_IMAGES):
            is_unlucky = self.agent.world.rng.random() < FAILING
            error = " the registry is down" if is_unlucky and self.PULLS_CAN_FAIL else ""
            answered = with_annotations(pod, {FETCHED: request.split()[0] + error})
            with suppress(EdgekError):
                self.agent.commit(*edit(pod, answered), who="pods")

    def close(self) -> None:
        """End the containers that have volumes in good order."""
        for uid in [uid for uid, box in self.held.items() if box.mounts]:
            self._drop(uid)

    def _judge_unbound(self, uid: str) -> None:
        found = self.agent.snapshot.find(self.held[uid].key)
        elsewhere = found is not None and found.metadata.uid == uid
        if (elsewhere or self.agent.store.tombstoned(uid)) and not self._is_kept(uid):
            self._drop(uid)

    def _later(self, uid: str, span: tuple[float, float], what) -> None:
        self._busy.add(uid)

        def act() -> None:
            if self.agent.gone:
                return
            self._busy.discard(uid)
            self.agent.pump()
            pods = self.agent.snapshot.on_node(self.agent.name)
            pod = next((p for p in pods if p.metadata.uid == uid), None)
            if pod is not None:
                what(pod)
            self.agent.wake()

        self.agent.world.net.after(self.agent.world.rng.uniform(*span), act, self.agent.place)

    # --- one pod ---------------------------------------------------------------------------------

    def _is_kept(self, uid: str) -> bool:
        box = self.held.get(uid)
        if box is None or box.identity:
            return False
        is_kept = catching_up.ignores_changes(box.pod, self.agent.snapshot)
        return is_kept and not (box.mounts and self.agent.volumes.obstacle(box.pod).stop)

    def _is_blocked(self, pod: Pod) -> bool:
        has_run = pod.metadata.uid in self.agent.machine.ran
        if not catching_up.may_start(self.agent.snapshot, has_run=has_run):
            return True
        if self.agent.volumes is None:
            return False
        obstacle = self.agent.volumes.obstacle(pod)
        return bool(obstacle.message or obstacle.unheard)

    def _prepare(self, pod: Pod) -> None:
        uid = pod.metadata.uid or ""

        def prepared(mounts: tuple[Mount, ...] | None) -> None:
            self._busy.discard(uid)
            latest = self.agent.snapshot.find(pod.key)
            if mounts is None:
                self._later(uid, MOUNT_RETRY_S, self._prepare)
            elif latest is not None and latest.metadata.uid == uid and not self._is_blocked(latest):
                self._start(latest, mounts)
            self.agent.wake()

        if self._is_blocked(pod) or podstate.is_deleting(pod) or podstate.is_told_to_stop(pod):
            return
        if pod.claim_names():
            self._busy.add(uid)
            self.agent.volumes.prepare(pod, prepared)
        else:
            self._start(pod, ())

    def _start(self, pod: Pod, mounts: tuple[Mount, ...]) -> None:
        uid = pod.metadata.uid or ""
        address = self._address(pod)
        if podstate.is_deleting(pod) or podstate.is_told_to_stop(pod) or uid in self.held:
            return
        if self._lacks_room(pod):
            self._reject(pod)
            return
        if address is None:
            self._later(uid, (RETRY_S, RETRY_S), self._prepare)
            return
        made = Container(pod.key, uid, address, pod, mounts)
        if lease_slots.is_fenced(pod, self.agent.snapshot):
            made.identity = lease_slots.identity(pod)
            made.until = self.agent.world.leases.grant(self.agent.place, made.identity, uid)
            if not made.until:
                self._later(uid, MOUNT_RETRY_S if mounts else (RETRY_S, RETRY_S), self._prepare)
                return
        self.agent.world.ledger.started(self.agent, pod)
        self.held[uid] = made
        self.agent.machine.ran.add(uid)
        for mount in mounts:
            self.agent.world.ledger.mounted(self.agent, mount)
        if mounts:
            self.agent.world.data.keep_writing(self.agent.machine, made)
        if made.is_job():
            self._finish_later(made)
        self.agent.world.note(f"{self.agent.name} runs {pod.metadata.name} at {address}")
        self.agent.world.leases.check()
        self._publish(pod, ready=False)

    def _lacks_room(self, pod: Pod) -> bool:
        """As `edgek.pods.manager`, but only for the processors that a Job's new pod requests."""
        node, asked = self.agent.snapshot.get(Node, "", self.agent.name), demand(pod).get("cpu")
        if not (node and asked and is_of_job(pod)) or pod.metadata.uid in self.agent.machine.ran:
            return False
        return asked > room(node, (box.pod for box in self.held.values())).left("cpu")

    def _reject(self, pod: Pod) -> None:
        status, uid = {"phase": "Failed", "reason": "OutOfcpu"}, pod.metadata.uid or ""
        with suppress(EdgekError):
            self.agent.commit(PutStatus(pod.key, status, uid=uid, durable=True), who="pods")
            self.agent.machine.exited[uid] = "Failed"

    def _finish_later(self, box: Container) -> None:
        """It ends by itself, also while there is no agent."""
        world, machine = self.agent.world, self.agent.machine

        def finish() -> None:
            if machine.containers.get(box.uid) is not box:
                return
            del machine.containers[box.uid]
            phase = "Failed" if world.rng.random() < FAILING else "Succeeded"
            machine.exited[box.uid] = phase
            world.note(f"{box.key.name} on {machine.name}: {phase}")
            if phase == "Succeeded" and is_of_job(box.pod):
                world.ledger.succeeded(machine.name, box)
            if machine.agent is not None:
                machine.agent.wake()

        world.net.after(world.rng.uniform(0, world.rng.choice(JOB_S)), finish, machine.place)

    def _publish_exit(self, pod: Pod) -> None:
        """The final phase is the only status that is synced, as in `status_writer.py`."""
        phase, at = self.agent.machine.exited[pod.metadata.uid], times.from_epoch(self.agent.wall())
        ended = ContainerStateTerminated(exit_code=int(phase == "Failed"), finished_at=at)
        if pod.metadata.uid in self.agent.machine.cut_off:
            ended = attrs.evolve(ended, reason=podstate.CUT_OFF)
        state = ContainerState(terminated=ended)
        status = attrs.evolve(
            pod.status, phase=phase,
            container_statuses=tuple(
                ContainerStatus(name=c.name, ready=False, state=state) for c in pod.spec.containers
            ),
            conditions=set_condition(
                pod.status.conditions, Condition(type="Ready", status="False"), at
            ),
        )  # fmt: skip
        write = PutStatus(pod.key, unstructure_part(status), uid=pod.metadata.uid, durable=True)
        self.agent.commit(write, who="pods")

    def _change_seat(self, pod: Pod) -> None:
        """As `edgek.cluster.fencing.coverage`: the old lease is kept until the new one is held."""
        box, leases = self.held.get(pod.metadata.uid or ""), self.agent.world.leases
        if box is None or (seat := lease_slots.identity(pod)) == box.identity:
            return
        if until := leases.grant(self.agent.place, seat, box.uid):
            leases.release(box.identity, box.uid)
            box.identity, box.until = seat, until

    def _pass_probe(self, pod: Pod) -> None:
        box = self.held.get(pod.metadata.uid or "")
        if box is not None:
            box.ready, box.since = True, self.agent.now
            self._publish(pod, ready=True)

    def _end(self, pod: Pod) -> None:
        uid, exited = pod.metadata.uid or "", self.agent.machine.exited
        self._drop(uid)
        if pod.spec.restart_policy == "Never" and not podstate.is_terminal(pod):
            exited.setdefault(uid, "Failed")
            self._publish_exit(pod)
        if uid in self._busy:  # It copies its results.
            return
        try:
            self.agent.commit(Delete(pod.key, uid=pod.metadata.uid), who="pods")
        except EdgekError:
            self.agent.wake()

    def _stop(self, pod: Pod) -> None:
        """End its container, and report that durably, as `edgek.pods.worker` does."""
        if not podstate.is_told_to_stop(pod):
            return
        self._drop(pod.metadata.uid or "")
        at = times.from_epoch(self.agent.wall())
        end = ContainerStateTerminated(exit_code=0, reason=podstate.STOPPED, finished_at=at)
        told = tuple(
            attrs.evolve(c, ready=False, started=False, state=ContainerState(terminated=end))
            for c in pod.status.container_statuses
        )
        conditions = set_condition(
            pod.status.conditions, Condition(type="Ready", status="False"), at
        )
        status = attrs.evolve(
            pod.status, phase="Succeeded", reason=podstate.STOPPED,
            container_statuses=told, conditions=conditions,
        )  # fmt: skip
        write = PutStatus(pod.key, unstructure_part(status), uid=pod.metadata.uid, durable=True)
        with suppress(EdgekError):
            self.agent.commit(write, who="pods")

    def _expire(self, pod: Pod) -> None:
        """Its failed Job has lowered its deadline."""
        self._drop(pod.metadata.uid or "")
        self.agent.machine.exited.setdefault(pod.metadata.uid or "", "Failed")

    def _drop(self, uid: str) -> None:
        box = self.held.pop(uid, None)
        if box is not None:
            self.agent.world.data.write(self.agent.machine, box)  # as it closes its files
            self.agent.world.leases.release(box.identity, uid)
            self.agent.world.note(f"{self.agent.name} ends {uid}")

    def _address(self, pod: Pod) -> str | None:
        """The pod's last one if it is free, else the first free one of this node's block."""
        node = self.agent.snapshot.get(Node, "", self.agent.name)
        if node is None or not node.spec.pod_cidr:
            return None
        used = {c.address for c in self.held.values()}
        block = [str(a) for a in IPv4Network(node.spec.pod_cidr).hosts()][1:]
        have = pod.status.pod_ip
        if have in block and have not in used:
            return have
        return next((a for a in block if a not in used), None)

    def _publish(self, pod: Pod, *, ready: bool) -> None:
        box = self.held.get(pod.metadata.uid or "")
        at = times.from_epoch(self.agent.wall())
        state = ContainerState(running=ContainerStateRunning(started_at=at))
        if box is None and pod.claim_names():
            state = ContainerState(waiting=ContainerStateWaiting(reason="ContainerCreating"))
        told = tuple(
            ContainerStatus(name=c.name, ready=ready, state=state) for c in pod.spec.containers
        )
        condition = Condition(type="Ready", status=str(ready))
        conditions = set_condition(pod.status.conditions, condition, at)
        if box is not None and box.identity and box.mounts:
            conditions = set_condition(
                conditions, Condition(type=podstate.LEASED, status="True"), at
            )
        status = attrs.evolve(
            pod.status, phase="Running", reason=None, container_statuses=told, conditions=conditions
        )
        writes: list = [PutStatus(pod.key, unstructure_part(status), uid=pod.metadata.uid)]
        if box is not None and pod.status.pod_ip != box.address:
            ips = [{"ip": ip} for ip in pair(self.agent.config.ipv6_prefix, box.address)]
            fields = {"status.podIP": box.address, "status.podIPs": ips}
            writes.insert(0, Allocate(pod.key, fields, uid=pod.metadata.uid))
        try:
            self.agent.commit(*writes, who="pods")
        except EdgekError:
            self.agent.wake()
