"""Links that stall for seconds, as Wi-Fi does: what membership learns from them, and what not."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.cluster.gossip.settings import LAN, WAN
from tests.simulation.gossip.world import GossipHost, GossipWorld
from tests.simulation.seeds import seeds

pytestmark = pytest.mark.parametrize("seed", seeds(3))
QUICK_S = 4.0  # about two seconds, with the worst luck


def stall(world: GossipWorld, host: GossipHost, seconds: float, calm_s: float = 90.0) -> int:
    """Returns how often anybody took anybody for dead."""
    before = sum(len(h.deaths) for h in world.live)
    world.net.cut({host.where}, {h.where for h in world.live if h is not host})
    world.net.run(seconds)
    world.net.heal()
    world.net.run(calm_s)
    assert world.agreed()
    return sum(len(h.deaths) for h in world.live) - before


def power_cut(world: GossipWorld, host: GossipHost) -> float:
    """Returns how long the others took to notice."""
    world.kill(host)
    start = world.net.now
    assert world.net.run(60, world.agreed)
    return world.net.now - start


@pytest.mark.parametrize("size", [2, 3, 5])
def test_stalls_that_recur_are_no_deaths_and_a_real_one_is_still_found(seed, size):
    world = GossipWorld(seed)
    wireless = world.cluster(size)[-1]
    assert stall(world, wireless, 5.0), "the first one is a surprise"
    later = [
        stall(world, wireless, world.rng.uniform(2, 10), world.rng.uniform(15, 120))
        for _ in range(10)
    ]
    assert later == [0] * 10
    assert power_cut(world, wireless) < LAN.stall_s + 5


def test_a_wired_host_beside_a_wireless_one_is_missed_as_soon_as_ever(seed):
    world = GossipWorld(seed)
    wired, _, wireless = world.cluster(3)
    for _ in range(3):
        stall(world, wireless, 6.0)
    assert power_cut(world, wired) < QUICK_S


@pytest.mark.parametrize("outages_s", [(5.0,), (30.0, 30.0, 30.0)])
def test_one_stall_is_soon_forgotten_and_long_outages_teach_nothing(seed, outages_s):
    world = GossipWorld(seed)
    host = world.cluster(2)[-1]
    for seconds in outages_s:
        assert stall(world, host, seconds, calm_s=300)
    assert power_cut(world, host) < QUICK_S


def test_power_cuts_teach_nothing(seed):
    world = GossipWorld(seed)
    first, host = world.cluster(2)
    for _ in range(4):
        assert power_cut(world, host) < QUICK_S
        world.net.run(3)
        host = world.restart(host, (first.where,))
        world.net.run(30)


def test_a_link_that_has_become_healthy_is_trusted_again(seed):
    world = GossipWorld(seed, settings=evolve(LAN, stalls_kept_s=400))
    host = world.cluster(2)[-1]
    for _ in range(3):
        stall(world, host, 5.0)
    world.net.run(400)
    assert power_cut(world, host) < QUICK_S


def test_the_setting_that_the_verdict_names_bears_longer_stalls(seed):
    world = GossipWorld(seed, settings=WAN)
    host = world.cluster(2, settle_s=60)[-1]
    deaths = [stall(world, host, 40.0, calm_s=300) for _ in range(6)]
    assert deaths[2:] == [0] * 4


@pytest.mark.parametrize("size", [2, 5])
def test_an_agent_that_waits_for_its_disk_is_no_death_and_no_bad_link(seed, size):
    world = GossipWorld(seed)
    host = world.cluster(size)[-1]
    for seconds in (3.0, 7.0, 12.0, LAN.busy_s - 1):
        world.hold_up(host, seconds)
        world.net.run(seconds + 60)
    assert world.false_deaths() == []
    assert not any(peer.stalls for h in world.live for peer in h.core.view().others())
    assert power_cut(world, host) < LAN.stall_s


@pytest.mark.parametrize("size", [2, 3])
def test_the_pods_of_a_busy_agent_get_requests_also_after_its_link_has_stalled(seed, size):
    world = GossipWorld(seed)
    first, *_, host = world.cluster(size)
    stall(world, host, 5.0, calm_s=30)
    world.hold_up(host, 20)
    world.net.run(10)
    assert host.name in first.core.view().answering
    world.net.run(30)
    world.kill(host)
    world.net.run(10)
    assert host.name not in first.core.view().answering


@pytest.mark.parametrize("size", [2, 5])
def test_an_agent_that_never_answers_again_is_dead_although_its_host_accepts(seed, size):
    world = GossipWorld(seed)
    *others, host = world.cluster(size)
    world.hold_up(host, 600)
    assert world.net.run(LAN.busy_s + 10, lambda: all(other.deaths for other in others))
