"""The project of `points.py` as a Compose file with no policy, whose second version is undone.

The checks `old data` and `new data` notice if the wrong version ever starts.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.cluster.store.api import Delete
from edgek.projects.updates import history
from edgek.projects.updates.points import point_requests
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent
from tests.simulation.cluster.manifests import Doc
from tests.simulation.cluster.stateful_trials import expect
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.updates import trials
from tests.simulation.updates.group import DB, WORKER
from tests.simulation.updates.points import ONE_HOST, PROJECT, SECOND, PointWorld
from tests.simulation.updates.world import APP, FIRST


class ComposeWorld(PointWorld):
    word = "a"  # the value of a variable in the file

    def _manifests(self, image: str) -> list[Doc]:
        docs = super()._manifests(image)
        for doc in docs:
            doc["metadata"].setdefault("labels", {})[COMPOSE_PROJECT] = PROJECT
            container = doc["spec"]["template"]["spec"]["containers"][0]
            container["env"] = [{"name": "WORD", "value": self.word}]
        return docs

    def set_up(self) -> None:
        super().set_up()
        policy = manifests.policy(APP, together=True)
        policy["spec"]["targets"]["selector"] = {}
        self.operators.apply(self.agents[0], policy)
        self.net.run(5.0)


def edit(world: ComposeWorld, agent: Agent) -> None:
    """A person changes a variable in the file, which still names the second version."""
    world.word += "a"
    world.operators.apply(agent, *world._manifests(SECOND))


def down_and_up(world: ComposeWorld, agent: Agent) -> None:
    """A person deletes the services, and applies that file again."""
    keys = (ObjectKey("Deployment", PROJECT, name) for name in (APP, WORKER))
    agent.commit(*map(Delete, keys), who="person")
    world.net.run(world.rng.uniform(0.5, 20.0))
    world.operators.apply(agent, *world._manifests(SECOND))


def apart(world: ComposeWorld, act: Callable[[ComposeWorld, Agent], None]) -> None:
    """A host that is cut off misses a restore, and a person acts there before it returns."""
    point = world.update()
    trials._await_outcome(world, SECOND)
    world.net.run(10.0)
    home = world.machines[world.hosts[DB]].agent
    lone = world.rng.choice([agent for agent in world.agents if agent is not home])
    world.people.part([lone.machine])
    world.net.run(30.0)
    own = history.of(PROJECT, home.snapshot)
    home.commit(*point_requests.ask_restore(own, "back", home.wall(), point), who="person")
    home.pump()
    world.await_running(FIRST)
    act(world, lone)
    world.net.run(world.rng.choice(trials.AWAY_S))
    world.heal_links()
    for later in world.rng.sample((edit, down_and_up), 2):
        _expect_undone(world)
        later(world, world.rng.choice(world.agents))
    _expect_undone(world)


def _expect_undone(world: ComposeWorld) -> None:
    world.net.run(60.0)
    world.await_running(FIRST)
    for agent in world.agents:
        names = [image.image for image in history.undone(history.of(PROJECT, agent.snapshot))]
        expect(SECOND in names, f"{agent.name} has {names} as undone")


def run(seed: int, act: Callable[[ComposeWorld, Agent], None]) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = ComposeWorld(seed, ONE_HOST)
        try:
            apart(world, act)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
