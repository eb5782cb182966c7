"""Pods that need a grant run only on hosts that have it, also when such a host is lost."""

import pytest

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.grant import Grant
from edgek.controllers.runtime.writes import edit, with_annotations
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml

PRIVILEGED = "name: c, securityContext: {privileged: true},"


@pytest.mark.parametrize("seed", seeds(2))
def test_pods_wait_for_a_grant_and_follow_it_to_another_host(seed):
    def give(machine):
        machine.grants = (Grant(type="privileged"),)
        machine.agent.board.nudge()
        machine.agent.wake()

    def running_after(seconds):
        world.net.run(seconds)
        return [len(machine.containers) for machine in (first, second, third)]

    with small_limits():
        world = _fair(seed)
        first, second, third = world.rng.sample(list(world.machines.values()), 3)
        for member in third.agent.snapshot.list(Member):  # as `peers/levels.py` does
            marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
            third.agent.commit(*edit(member, marked), who="levels")
        world.net.run(5)
        _apply(third.agent, deployment_yaml("web", replicas=2).replace("name: c,", PRIVILEGED))
        assert running_after(15) == [0, 0, 0]
        give(first)
        assert running_after(15) == [2, 0, 0]
        world.stop(first, power=True)
        assert running_after(120) == [0, 0, 0]
        give(second)
        assert running_after(15) == [0, 2, 0]
        world.start(first)
        world.calm()
        assert not third.containers
