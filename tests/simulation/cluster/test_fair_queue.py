"""No namespace and no large Job starves. Odd seeds have a member of the previous release."""

import pytest

from edgek.controllers.scheduler import queue
from edgek.controllers.scheduler.nominations import Nominations
from edgek.controllers.scheduler.waiting import WaitingPods
from tests.simulation.cluster import fair_queue, pods
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import seeds
from tests.support import release


@pytest.fixture(autouse=True)
def steady_pods(monkeypatch):
    """A failure would take a namespace out of the queue for its back-off."""
    finish_later = pods.Pods._finish_later

    def unless_endless(self, box):
        if not box.key.name.startswith(fair_queue.ENDLESS):
            finish_later(self, box)

    monkeypatch.setattr(pods, "FAILING", 0.0)
    monkeypatch.setattr(pods, "JOB_S", (20.0,))
    monkeypatch.setattr(pods.Pods, "_finish_later", unless_endless)


def one_round(seed):
    with small_limits():
        world = ClusterWorld(seed, 3, stateful=True)
        world.queue = fair_queue.FairQueue(world, seed)
        world.calm()
        world.queue.round()
        return world.queue


@pytest.mark.parametrize("seed", seeds(4))
def test_namespaces_take_turns_and_all_finish(seed):
    found = one_round(seed)
    assert found.compared > 3
    assert not found.nominated if found.has_release else "big" in found.nominated


@pytest.mark.skipif(not release.is_available(), reason="it needs git's history")
def test_all_finish_beside_the_previous_release():
    found = one_round(1)
    assert found.has_release
    assert not found.nominated


def test_a_large_job_starves_without_its_nomination(monkeypatch):
    monkeypatch.setattr(Nominations, "new", lambda *_: ())
    with pytest.raises(Broken, match=r"starved: .* big"):
        one_round(0)


def test_an_order_by_age_alone_is_found(monkeypatch):
    monkeypatch.setattr(queue, "use_by_namespace", lambda _: {})
    with pytest.raises(Broken, match="share"):
        one_round(0)


@pytest.mark.skipif(not release.is_available(), reason="it needs git's history")
def test_two_orders_beside_the_previous_release_are_found(monkeypatch):
    monkeypatch.setattr(WaitingPods, "is_fair", True)
    with pytest.raises(Broken, match="stuck"):
        one_round(1)
