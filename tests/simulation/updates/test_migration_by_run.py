"""A Compose project with a rollback rule is stopped, migrated by hand, and started with `up`.

The check `old data` of `updates/points.py` notices if the old version starts in between.
"""

import pytest

from edgek.controllers.runtime.writes import edit
from edgek.projects.updates.attempts import groups
from edgek.projects.updates.records import versions
from edgek.util.classes import evolve
from tests.simulation.seeds import seeds
from tests.simulation.updates import points, trials
from tests.simulation.updates.group import DB, GroupWorld
from tests.simulation.updates.points import COMPOSE, PROJECT, SECOND

PROBATION_S = 120


class RuledWorld(points.PointWorld):
    """It has a history from its first `up` on, and its first probation outlasts the setup."""

    def adapted(self, policy):
        policy["metadata"]["name"] = groups.COMPOSE_POLICY
        policy["spec"]["rollback"] |= {"probation": f"{PROBATION_S}s", "deadline": "10m"}
        return policy

    def set_up(self):
        agent = trials._raise_levels(self)
        agent.pump()
        agent.commit(*versions.create_history(PROJECT, agent.snapshot), who="person")
        GroupWorld.set_up(self)


def stop_migrate_up(world, after_s):
    world.net.run(after_s)
    agent = world.rng.choice(world.agents)
    agent.pump()
    for service in groups.workloads(PROJECT, agent.snapshot):
        if service.key.name != DB:
            stopped = evolve(service, spec=evolve(service.spec, replicas=0))
            agent.commit(*edit(service, stopped), who="person")
    world.net.run(20.0)
    world.data.formats[max(world.data.present())] = 2  # The migration has rewritten a row.
    documents = world._manifests(SECOND)
    for doc in documents:
        doc["spec"]["replicas"] = 1
    world.operators.apply(agent, *documents)
    world.await_running(SECOND)


@pytest.mark.parametrize("after_s", [0, pytest.param(2 * PROBATION_S, marks=pytest.mark.long)])
def test_the_old_version_does_not_start_on_the_migrated_data(after_s, monkeypatch):
    monkeypatch.setattr(points, "PointWorld", RuledWorld)
    for seed in seeds(2):
        assert points.run(seed, COMPOSE, stop_migrate_up, after_s) == "", seed
