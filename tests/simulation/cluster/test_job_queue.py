"""A queue of Jobs with several home nodes. Odd seeds have a member of the last release."""

import pytest

from edgek.controllers.scheduler import controller
from tests.simulation.cluster import job_queue
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import seeds


def one_round(seed):
    with small_limits():
        world = ClusterWorld(seed, 3, stateful=True)
        world.queue = job_queue.JobQueue(world, seed)
        world.calm()
        world.queue.round()
        world.calm()
        return world.queue.longest


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(20))
def test_jobs_start_in_order_and_all_finish(seed):
    assert one_round(seed) > 3


@pytest.mark.long
def test_a_scheduler_without_a_queue_is_found(monkeypatch):
    monkeypatch.setattr(controller, "_by_turn", controller._by_priority)
    with pytest.raises(Broken, match=r"order|starved"):
        one_round(0)
