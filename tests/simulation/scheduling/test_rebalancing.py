"""Hosts join, die and return under a policy that rebalances.

Checkers
    budget   no pod is deleted for a move while that leaves fewer ready than its budget needs
    ends     once all hosts are back, the pods get spread evenly with at most one move for each,
             and then nothing is written (`ClusterWorld.calm`)
"""

from collections import Counter

import pytest

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.pod import Pod
from edgek.api.workload import MOVED_FROM
from edgek.cluster.store.api import Create, Delete
from edgek.controllers.disruption import EvictionVerdict
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.workloads import rebalancing, replicaset, surplus
from tests.simulation.cluster.agent import Agent
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects.storagekit import manifest

APPS = {"web": 6, "api": 2, "one": 1}
POLICY = {"targets": {"selector": {}}, "rebalance": True}
END_S = 1200.0  # A host that came and went gets no pods for up to 15 minutes.


@pytest.fixture(autouse=True)
def limits():
    with small_limits():
        yield


class Trial:
    def __init__(self, seed, monkeypatch):
        self.world = world = _fair(seed, 2)
        self.moves = 0
        self.changed = 0.0  # when a host last came or went
        commit = Agent.commit

        def checked(agent, *writes, **how):
            for write in writes:
                self.check(agent, write)
            return commit(agent, *writes, **how)

        monkeypatch.setattr(Agent, "commit", checked)
        for name, count in APPS.items():
            budget = {"selector": {"matchLabels": {"app": name}}, "minAvailable": count}
            _apply(world.agents[0], deployment_yaml(name, replicas=count))
            _apply(world.agents[0], manifest("PodDisruptionBudget", name, "policy/v1", spec=budget))
        _apply(world.agents[0], manifest("WorkloadPolicy", "all", "edgek.dev/v1", spec=POLICY))
        self.record_levels()
        world.net.run(30)

    def record_levels(self):
        """Do what `peers/levels.py` does."""
        agent = self.world.agents[0]
        for member in agent.snapshot.list(Member):
            marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
            agent.commit(*edit(member, marked), who="levels")

    def join(self):
        self.world.admit(self.world.agents[0])
        self.record_levels()

    def check(self, agent, write):
        if isinstance(write, Create):
            self.moves += MOVED_FROM in write.doc["metadata"].get("annotations", {})
        pod = agent.snapshot.find(write.key) if isinstance(write, Delete) else None
        if not isinstance(pod, Pod) or pod.metadata.deletion_timestamp:
            return
        # Nobody can know yet that a host has just died.
        is_known = self.world.net.now - self.changed > 15
        if is_known and pod.metadata.uid in surplus.named(MOVED_FROM, agent.snapshot.list(Pod)):
            app = pod.metadata.labels["app"]
            left = sum(self.ready(app, agent, but=pod.key).values())
            if left < APPS[app]:
                raise Broken(f"budget: {agent.name} deletes {pod.key}, which leaves {left}")

    def ready(self, app, agent, but=None):
        """Count each host's containers that are really ready and not about to be stopped."""
        boxes = ((m.name, b) for m in self.world.machines.values() for b in m.containers.values())
        pods = ((host, agent.snapshot.find(b.key)) for host, b in boxes if b.ready and b.key != but)
        stay = ((host, pod) for host, pod in pods if pod and not pod.metadata.deletion_timestamp)
        return Counter(host for host, pod in stay if pod.metadata.labels["app"] == app)

    def disturb(self):
        world, rng = self.world, self.world.rng
        machine, self.changed = rng.choice(world.staying), world.net.now
        world.steady = False
        if (what := rng.choice(("power", "agent", "cut"))) == "cut":
            world.net.cut([machine.place], [m.place for m in world.staying if m is not machine])
        else:
            world.stop(machine, power=what == "power")
        world.net.run(rng.choice((3, 20, 60)))
        # Without its own pods, only rebalancing can give it any.
        for pod in world.agents[0].snapshot.on_node(machine.name) * (machine.agent is None):
            world.agents[0].commit(Delete(pod.key), who="person")
        world.heal_links()
        self.changed = world.net.now
        if machine.agent is None:
            world.start(machine)
        world.net.run(rng.uniform(14, 30))  # The next fault may happen during a move.

    def is_even(self):
        each = [self.ready(app, self.world.agents[0]) for app in APPS]
        counts = [[c[host] for host in self.world.machines] for c in each]
        is_whole = [sum(c) for c in counts] == list(APPS.values())
        return is_whole and all(max(c) - min(c) <= 1 for c in counts)

    def end(self):
        world, self.moves, until = self.world, 0, self.world.net.now + END_S
        while not self.is_even():
            if world.net.now > until:
                raise Broken(f"ends: the pods are not spread: {list(world.log)[-9:]}")
            world.net.run(1)
        world.net.run(40)
        if self.moves > sum(APPS.values()):
            raise Broken(f"ends: {self.moves} moves")
        agent = world.agents[0]
        world.net.run(
            max(
                rebalancing.RebalancePlan([], agent.snapshot, agent.wall()).flapping_s.values(),
                default=-30,
            )
            + 30
        )
        world.calm()


@pytest.mark.parametrize("seed", seeds(2))
def test_hosts_that_join_and_return_get_their_share(seed, monkeypatch):
    trial = Trial(seed, monkeypatch)
    trial.join()
    trial.world.net.run(trial.world.rng.uniform(14, 25))
    for _ in range(3):
        trial.disturb()
    trial.end()


def test_the_checker_notices_a_pod_that_goes_before_its_replacement_is_ready(monkeypatch):
    def moved_first(_rs, pods, _snapshot):
        return sorted(pods, key=lambda p: p.metadata.uid not in surplus.named(MOVED_FROM, pods))

    monkeypatch.setattr(surplus, "awaited", lambda *_: set())
    monkeypatch.setattr(replicaset, "ranked_for_deletion", moved_first)
    monkeypatch.setattr(replicaset, "may_evict", lambda *_: EvictionVerdict())
    monkeypatch.setattr(replicaset, "creator_grace_s", lambda *_: 0.0)
    with pytest.raises(Broken, match="budget"):  # noqa: PT012
        trial = Trial(0, monkeypatch)
        trial.join()
        trial.end()


def test_the_checker_notices_moves_that_never_end(monkeypatch):
    def anywhere(_plan, pods, load):
        return [
            ((0, 0, 0, 1), p.spec.node_name, n) for p in pods for n in load if n != p.spec.node_name
        ]

    trial = Trial(0, monkeypatch)
    monkeypatch.setattr(rebalancing.RebalancePlan, "_better", anywhere)
    monkeypatch.setattr(rebalancing.moves, "has_just_moved", lambda *_: False)
    monkeypatch.setattr(Trial, "is_even", lambda trial: trial.moves > 9)
    trial.join()
    with pytest.raises(Broken, match=r"ends: \d+ moves"):
        trial.end()
