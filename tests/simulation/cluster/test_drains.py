"""Drains meet rollouts, interruptions and hosts that fail.

served   every Deployment has its ready pods on the machines at all times, unless a host with one
         of them has lost power
drained  a drain that says so has left no pod on its host, and one that is repeated gets there
"""

from collections import Counter

import pytest

from edgek.controllers.workloads import drain_moves
from tests.simulation.cluster.drains import Drain
from tests.simulation.cluster.trials import _apply
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects.storagekit import manifest

APPS = {"a": 1, "b": 1, "c": 1, "guarded": 1, "web": 3}
LOOK_S = 0.1
DRAIN_S = 330.0


@pytest.fixture(autouse=True)
def limits():
    with small_limits():
        yield


class Trial:
    def __init__(self, seed):
        self.world = world = ClusterWorld(seed, 4, stateful=True)
        world.stormy = world.net.weather = world.fair
        self.excused = set()
        for app, count in APPS.items():
            _apply(world.agents[0], deployment_yaml(app, replicas=count))
        budget = {"selector": {"matchLabels": {"app": "guarded"}}, "minAvailable": 1}
        _apply(world.agents[0], manifest("PodDisruptionBudget", "b", "policy/v1", spec=budget))
        world.calm()
        world.steady = False
        self.host = max(world.staying, key=lambda machine: len(machine.containers))
        self.others = [machine for machine in world.staying if machine is not self.host]
        self._look_often()

    def _look_often(self):
        boxes = (box for machine in self.world.staying for box in machine.containers.values())
        ready = Counter(box.pod.metadata.labels["app"] for box in boxes if box.ready)
        for app in sorted(APPS.keys() - self.excused):
            if ready[app] < APPS[app]:
                raise Broken(f"served: {app} has {ready[app]} of {APPS[app]} ready pods")
        self.world.net.after(LOOK_S, self._look_often)

    def drain(self):
        return Drain(self.world.rng.choice(self.world.agents), self.host.name)

    def finish(self, drain):
        """Repeat the drain if it was interrupted."""
        self.world.net.run(DRAIN_S, lambda: not drain.is_running)
        if drain.states[-1:] not in (["Drained"], ["Stopped"]):
            self.world.net.run(1.0)
            drain = self.drain()
            self.world.net.run(DRAIN_S, lambda: not drain.is_running)
        if drain.states[-1:] != ["Drained"]:
            raise Broken(f"drained: {drain.texts}")
        if left := [box.key.name for box in self.host.containers.values()]:
            raise Broken(f"drained: {left} still run on {self.host.name}")
        self.world.calm()

    def roll_out(self, _drain):
        agent = self.world.rng.choice(self.world.agents)
        for app, count in APPS.items():
            _apply(agent, deployment_yaml(app, replicas=count, image="img:2"))

    def interrupt(self, drain):
        drain.interrupt()

    def restart_an_agent(self, _drain):
        self.world.upgrade(self.world.rng.choice(self.world.staying), 2.0)

    def cut_the_power_of_another_host(self, _drain):
        machine = self.world.rng.choice(self.others)
        boxes = machine.containers.values()
        self.excused |= {box.pod.metadata.labels["app"] for box in boxes if box.ready}
        self.world.stop(machine, power=True)


ACCIDENTS = ("roll_out", "interrupt", "restart_an_agent", "cut_the_power_of_another_host")


@pytest.mark.parametrize("accident", ACCIDENTS)
@pytest.mark.parametrize("seed", seeds(5))
def test_a_drain_costs_no_ready_pod(seed, accident):
    trial = Trial(seed)
    drain = trial.drain()
    trial.world.net.run(trial.world.rng.uniform(0.0, 3.0))
    getattr(trial, accident)(drain)
    trial.finish(drain)


def test_the_checker_notices_a_drain_that_evicts_first(monkeypatch):
    monkeypatch.setattr(drain_moves, "decide", lambda *_: drain_moves.Decision("Stays"))
    trial = Trial(0)
    with pytest.raises(Broken, match="served"):
        trial.finish(trial.drain())
