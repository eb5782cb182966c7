"""Part-time hosts in a simulated cluster: labels that change at any moment, and nights."""

from contextlib import suppress
from random import Random

from attrs import evolve

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.node import PART_TIME
from edgek.cluster.cache import part_time
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from tests.simulation.cluster import manifests, released
from tests.simulation.cluster.operators import AT_MOST_ONCE

SHARE = 0.25  # of a storm's acts come with one of these
NIGHTS_S = (20.0, 90.0, 300.0)


def label(agent, names, value="true"):
    for name in names:
        agent.pump()
        if node := agent.snapshot.get(Node, "", name):
            meta = evolve(node.metadata, labels={**node.metadata.labels, PART_TIME: value})
            agent.commit(*edit(node, evolve(node, metadata=meta)), who="person")


def record_levels(agent):
    """Do what `agent/peers/levels.py` does."""
    agent.pump()
    for member in agent.snapshot.list(Member):
        machine = agent.world.machines.get(member.key.name)
        level = released.level(machine) if machine else levels.LEVEL
        if writes := edit(member, with_annotations(member, {levels.ANNOTATION: str(level)})):
            agent.commit(*writes, who="levels")


class PartTime:
    """It has its own random numbers, so that a life without it keeps its history."""

    def __init__(self, world, seed):
        """With an odd seed, one or two hosts run a release."""
        self._world, self._rng = world, Random(f"part-time {seed}")
        if commit := released.of_seed(seed):
            for machine in self._rng.choices(world.staying, k=2):
                machine.release = commit
        record_levels(world.agents[0])
        self._relabel(world.agents[0])

    def act(self):
        if self._world.agents and self._rng.random() < SHARE:
            acts = (self._relabel, self._relabel_at_a_cut, self._night, self._schedule)
            with suppress(EdgekError):
                self._rng.choice(acts)(self._rng.choice(self._world.agents))

    def _relabel(self, agent):
        """Make most of the other hosts part-time, or only one."""
        others = [m.name for m in self._world.staying if m is not agent.machine]
        count = self._rng.choice((1, len(others) // 2 + 1, len(others)))
        chosen = self._rng.sample(others, min(count, len(others)))
        label(agent, sorted(part_time.hosts(agent.snapshot).difference(chosen)), "false")
        label(agent, chosen)

    def _relabel_at_a_cut(self, agent):
        self._relabel(agent)
        self._world.net.run(self._rng.choice((0.0, 0.02, 0.1, 1.0)))
        self._world.people.part([agent.machine])

    def _night(self, agent):
        world, night_s = self._world, self._rng.choice(NIGHTS_S)
        for machine in world.staying:
            if machine.agent not in (None, agent) and machine.name in part_time.hosts(
                agent.snapshot
            ):
                world.stop(machine, power=True)
                world.start_later(machine, night_s)

    def _schedule(self, agent):
        """Have a decision fall due each minute."""
        self._world.operators.apply(agent, manifests.cron_job("dump", **AT_MOST_ONCE))
