"""A lab's ordinary days in fair weather: boots, restarts of agents, nights, drains and rollouts.

Storms hide what such days must not cost, because anything may be excused there. Here a client on
the first host, which stays on, asks every Service all the time:

    served       each endpoint that the client's host would use is a pod that answers, and there is
                 one. That is excused only after a host with a pod of that Service has lost power or
                 its agent was killed, which the others cannot tell apart
"""

from __future__ import annotations

from contextlib import suppress
from random import Random

from attrs import evolve

from edgek.api.apps import EndpointSlice
from edgek.api.core import Node, Service
from edgek.api.kinds.pod_state import is_ready
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import Delete, Scale
from edgek.controllers.networking.endpoints import is_listed
from edgek.controllers.runtime.writes import edit
from edgek.errors import EdgekError
from edgek.host.runtime.model import PlanInputs
from edgek.pods.draining import must_drain
from edgek.pods.plan import drained_at
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.drains import Drain
from tests.simulation.cluster.part_time import label, record_levels
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.controllers.host import Broken
from tests.support.benches.controllerkit import deployment_yaml, service_yaml, spread_yaml

SINGLES = ("a", "b", "c")  # Deployments of one pod
SEVERAL = ("web", "api")  # The pods of the second must be spread over the hosts.
ACTS = 14
PAUSES_S = (0.0, 0.5, 2.0, 6.0, 12.0, 25.0)
BOOTS_S = (1.0, 6.0, 20.0)
ASK_S = 0.1
GRACE_S = 30.0  # the default
HEALED_S = 30.0  # A pod that lost power has a ready replacement by then.


def cordon(agent: Agent, name: str, is_on: bool) -> None:
    agent.pump()
    node = agent.snapshot.get(Node, "", name)
    changed = evolve(node, spec=evolve(node.spec, unschedulable=is_on or None))
    agent.commit(*edit(node, changed), who="person")


def _is_signalled_at_once(pod: Pod, agent: Agent) -> bool:
    """Decide with what the pod's own host has received so far."""
    snapshot = agent.snapshot
    found = snapshot.find(pod.key)
    if found is not None and found.metadata.deletion_timestamp is None:
        return False
    services = snapshot.selecting(Service, pod.key.namespace, pod.metadata.labels)
    return not must_drain(found or pod, services, snapshot, is_rerouted=False)


class Days:
    def __init__(self, seed: int) -> None:
        self.rng = Random(f"days {seed}")
        self.world = ClusterWorld(seed, self.rng.randint(3, 5), stateful=True)
        self.world.stormy = self.world.net.weather = self.world.fair
        self.server, *self.others = self.world.machines.values()
        self.benches = self.rng.sample(self.others, self.rng.randint(0, len(self.others)))
        self.requests = 0
        self._excused_until: dict[str, float] = {}  # by Service
        self._pods: dict[str, Pod] = {}  # by uid, those that have been endpoints
        self._listed_at: dict[str, float] = {}  # likewise
        self._version = 1
        self._drains: list[Drain] = []

    def live(self) -> None:
        agent = self.server.agent
        record_levels(agent)
        label(agent, [bench.name for bench in self.benches])
        for app in (*SINGLES, *SEVERAL):
            self._deploy(agent, app)
            self.world.people._apply(agent, service_yaml(app))
        self._roll_others(agent)
        self.world.calm()
        self.world.steady = self.world.is_calm = False
        self._ask_often()
        acts = (self._boot, self._restart, self._night, self._morning, self._drain, self._uncordon)
        acts += (self._roll, self._roll, self._scale)
        for _ in range(ACTS):
            with suppress(EdgekError):
                self.rng.choice(acts)()
            self.world.net.run(self.rng.choice(PAUSES_S))
        self._uncordon()
        self.world.calm()
        self._hand_over()

    # --- what happens ----------------------------------------------------------------------------

    def _boot(self) -> None:
        machine = self.rng.choice(self.others)
        self._switch_off(machine)
        self.world.start_later(machine, self.rng.choice(BOOTS_S))

    def _restart(self) -> None:
        """An agent is restarted or killed, and its pods run on."""
        machine = self.rng.choice(self.others)
        if self.rng.random() < 0.5:
            self.world.upgrade(machine, self.rng.uniform(1.0, 4.0))
        elif machine.agent is not None:
            self._excuse(machine)
            self.world.stop(machine, power=False)
            self.world.start_later(machine, self.rng.uniform(1.0, 2.0))

    def _night(self) -> None:
        for machine in self.benches or [self.rng.choice(self.others)]:
            self._switch_off(machine)
        self.world.net.run(HEALED_S)

    def _morning(self) -> None:
        """Some of the hosts that are off boot, in any order."""
        off = [machine for machine in self.others if machine.agent is None]
        for machine in self.rng.sample(off, self.rng.randint(min(1, len(off)), len(off))):
            self.world.start_later(machine, self.rng.uniform(0.0, 12.0))

    def _switch_off(self, machine: Machine) -> None:
        if machine.agent is not None:
            self._excuse(machine)
            self.world.stop(machine, power=True)

    def _excuse(self, machine: Machine) -> None:
        for box in machine.containers.values():
            self._excused_until[box.pod.metadata.labels["app"]] = self.world.net.now + HEALED_S

    def _drain(self) -> None:
        """The server stays open, so that every pod has somewhere to go."""
        self._drains.append(Drain(self._anyone(), self.rng.choice(self.others).name))

    def _uncordon(self) -> None:
        while self._drains:
            self._drains.pop().interrupt()
        for machine in self.others:
            cordon(self.server.agent, machine.name, False)

    def _roll(self) -> None:
        self._version += 1
        agent, app = self._anyone(), self.rng.choice((*SINGLES, *SEVERAL, ""))
        if app:
            self._deploy(agent, app)
        else:
            self._roll_others(agent)

    def _scale(self) -> None:
        key = ObjectKey("Deployment", "default", self.rng.choice(SEVERAL))
        self._anyone().commit(Scale(key, self.rng.randint(1, 5)), who="person")

    def _hand_over(self) -> None:
        """A Service's workload is deleted as soon as one with another name serves beside it."""
        app, agent = self.rng.choice(SINGLES), self._anyone()
        self.world.is_calm = False
        text = deployment_yaml(app, replicas=1).replace(f"{{name: {app}}}", "{name: next}")
        self.world.people._apply(agent, text)
        self.world.net.run(HEALED_S, lambda: self._serving(agent, app) == 2)
        key = ObjectKey("Deployment", "default", app)
        self._anyone().commit(Delete(key), who="person")
        self.world.net.run(HEALED_S)

    def _serving(self, agent: Agent, app: str) -> int:
        pods = agent.snapshot.list(Pod, "default")
        return sum(is_ready(pod) and pod.metadata.labels.get("app") == app for pod in pods)

    def _anyone(self) -> Agent:
        return self.rng.choice(self.world.agents)

    def _deploy(self, agent: Agent, app: str) -> None:
        replicas = 1 if app in SINGLES else 4
        text = deployment_yaml(app, replicas=replicas, image=f"img:{self._version}")
        self.world.people._apply(agent, text + spread_yaml(app) if app == SEVERAL[1] else text)

    def _roll_others(self, agent: Agent) -> None:
        image = f"img:{self._version}"
        docs = manifests.daemon_set("probe", image), manifests.stateful_set("queue", 3, image)
        self.world.operators.apply(agent, *docs)

    # --- the client ------------------------------------------------------------------------------

    def _ask_often(self) -> None:
        agent = self.server.agent
        for slice_ in agent.snapshot.list(EndpointSlice, "default"):
            app = slice_.metadata.labels["kubernetes.io/service-name"]
            if agent.now > self._excused_until.get(app, 0.0):
                self._ask(agent, app, slice_)
        self.world.net.after(ASK_S, self._ask_often)

    def _ask(self, agent: Agent, app: str, slice_: EndpointSlice) -> None:
        """Choose as `network/nftables/render.py` does."""
        near = [it for it in slice_.endpoints if it.node_name in agent.view.answering]
        used = [it for it in near if it.conditions.ready]
        used = used or [it for it in near if it.conditions.serving]
        self.requests += 1
        if not used:
            raise Broken(f"served: {app} has no endpoint")
        for endpoint in used:
            if not self._answers(endpoint.node_name, endpoint.target_ref.uid):
                raise Broken(f"served: {endpoint.target_ref.name} does not answer for {app}")

    def _answers(self, host: str, uid: str) -> bool:
        """Simulated pods end early. A real one serves for as long as `pods/plan.py` says."""
        machine, now = self.world.machines[host], self.world.net.now
        box = machine.containers.get(uid)
        if box is not None:
            self._pods[uid] = box.pod
        deleted_at = self.world.availability.deleted_at.get(uid)
        if deleted_at is not None and uid in self._pods:
            if machine.agent is not None and is_listed(self._pods[uid], machine.agent.snapshot):
                self._listed_at[uid] = now
            if machine.agent is not None and _is_signalled_at_once(self._pods[uid], machine.agent):
                return False
            inputs = PlanInputs(now=now, shared=True, listed_at=self._listed_at.get(uid))
            if now < drained_at(inputs, deleted_at, GRACE_S):
                return True
        return box is not None and box.ready
