"""A ReplicaPolicy in simulated clusters that are split while it and its claims appear."""

import pytest

from edgek.api.kinds.volumereplica import VolumeReplica
from tests.simulation.cluster import manifests
from tests.simulation.cluster.stateful_trials import SEEN_S, WIKI, fair, isolate
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds

POLICY = {
    "apiVersion": "edgek.dev/v1",
    "kind": "ReplicaPolicy",
    "metadata": {"name": "all", "labels": {"app": "wiki"}},
    "spec": {"interval": "1m"},
}


@pytest.mark.parametrize("seed", seeds(1))
def test_each_claim_gets_one_replica_although_both_sides_have_the_policy(seed):
    with small_limits():
        world, (n1, n2, n3) = fair(seed)
        try:
            world.operators.apply(n1, *WIKI)
            world.net.run(SEEN_S)
            isolate(world, n1)
            world.net.run(SEEN_S)
            for agent in (n1, n2):
                world.operators.apply(agent, POLICY)
            later = manifests.claim("later", "wiki"), manifests.deployment("later", "wiki")
            world.operators.apply(n2, *later)
            world.net.run(SEEN_S)
            world.heal_links()
            world.net.run(6 * SEEN_S)
            for agent in (n1, n2, n3):
                replicas = agent.snapshot.list(VolumeReplica)
                assert [each.spec.claim_name for each in replicas] == ["later", "wiki"]
                assert all(each.status.copy for each in replicas)
            world.calm()
        finally:
            world._end_agents()
