"""Changes of configuration take effect across partitions and power cuts, and replace no edit."""

import pytest

from edgek.api import levels
from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.core import ConfigMap, Secret
from edgek.api.stored.restarts import restarts_of
from edgek.controllers.runtime.writes import edit, with_annotations
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.benches.restarts import policy, secret, settings, web

ROUNDS = 3


def uids(world):
    return {box.uid for machine in world.machines.values() for box in machine.containers.values()}


@pytest.mark.parametrize("seed", seeds(3))
def test_every_pod_ends_newer_than_the_last_change(seed):
    with small_limits():
        world = _fair(seed)
        world.steady = False
        rng, first = world.rng, world.agents[0]
        for member in first.snapshot.list(Member):  # as `peers/levels.py` does
            marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
            first.commit(*edit(member, marked), who="levels")
        for text in (settings(), secret(), policy(), web()):
            _apply(first, text)
        world.net.run(15)
        for n in range(ROUNDS):
            one, other, third = rng.sample(world.agents, 3)
            before = uids(world)
            world.net.cut({one.place}, {other.place, third.place})
            world.net.run(rng.choice((0, 20)))
            _apply(one, web(image=f"img:{n + 2}"))  # Only this side edits the spec.
            for agent, text in rng.sample([(one, secret(f"v{n}")), (other, settings(f"v{n}"))], 2):
                world.net.run(rng.choice((0, 1, 5)))
                before |= uids(world)
                _apply(agent, text)
            world.net.run(rng.choice((0, 1, 3, 20)))
            if rng.random() < 0.5:
                world.stop(world.machines[rng.choice((one, other)).name], power=True)
            world.calm()
            world.steady = False
            world.net.run(30)
            snapshot = world.agents[0].snapshot
            stored = snapshot.get(Deployment, "default", "web")
            assert stored.template().spec.containers[0].image == f"img:{n + 2}"
            objects = (
                snapshot.get(ConfigMap, "default", "settings"),
                snapshot.get(Secret, "default", "tls"),
            )
            versions = {f"{o.metadata.uid}/{o.metadata.generation}" for o in objects}
            assert set(restarts_of(stored).versions.values()) == versions
            assert restarts_of(stored).count <= 3 * (n + 1)
            assert len(uids(world)) == 2
            assert uids(world).isdisjoint(before)
        world.calm()
