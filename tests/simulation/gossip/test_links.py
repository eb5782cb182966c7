"""Slow and lossy links: what is reported, what they cost, and what outlasts a restart."""

import pytest

from edgek.cluster.gossip import link_memory
from edgek.cluster.gossip.settings import LAN, WAN
from tests.simulation.gossip.world import GossipWorld
from tests.simulation.seeds import seeds

pytestmark = pytest.mark.parametrize("seed", seeds(3))


def blamed(world):
    return [sorted(host.core.view().bad_links()) for host in world.live]


def fault(world, name):
    return world.live[0].core.view().bad_links()[name].fault


def deaths(world):
    return sum(len(host.deaths) for host in world.live)


def cut(world, host):
    world.net.cut({host.where}, {other.where for other in world.live if other is not host})


def blackout(world, host, seconds):
    cut(world, host)
    world.net.run(seconds)
    world.net.heal()
    world.net.run(60 - seconds)


def restart_all(world):
    """Restarts every agent with what it would have stored."""
    places, now = tuple(world.hosts), world.net.now
    for host in world.live:
        stored = link_memory.encode(host.core.roster.links, now, 1e9)
        links = link_memory.decode(stored, world.settings, now, 1e9 + 5)
        world.restart(host, places).core.roster.links.update(links)
    assert world.net.run(60, world.quiet)


def traffic(world, seconds):
    before = sum(host.bytes_sent for host in world.live)
    world.net.run(seconds)
    return sum(host.bytes_sent for host in world.live) - before


def test_a_slow_link_is_told_and_costs_nothing_and_its_remedy_works(seed):
    world = GossipWorld(seed)
    slow = world.cluster(5)[-1]
    world.net.run(10)
    usual = traffic(world, 120)
    world.net.delay_of[slow.where] = 0.25
    world.net.run(90)
    incarnation = slow.core.roster.me.incarnation
    assert traffic(world, 120) < 1.1 * usual
    assert slow.core.roster.me.incarnation == incarnation, "it is never suspected"
    for _ in range(2):
        assert blamed(world) == [["n4"]] * 5
        assert fault(world, "n4").kinds == ("slow",)
        assert fault(world, "n4").rtt_s == pytest.approx(0.5, rel=0.2)
        restart_all(world)
    world.settings = WAN
    restart_all(world)
    world.net.run(300)
    assert not any(blamed(world))


def test_a_host_beside_a_slow_one_is_missed_as_soon_as_ever(seed):
    world = GossipWorld(seed)
    first, wired, *_, slow = world.cluster(5)
    world.net.delay_of[slow.where] = 0.25
    world.net.run(90)
    world.kill(wired)
    assert world.net.run(4, lambda: not first.core.view().is_live(wired.name))


def test_a_lossy_link_is_told_until_it_is_mended(seed):
    world = GossipWorld(seed)
    world.net.loss_of[world.cluster(5)[-1].where] = 0.2
    world.net.run(180)
    assert blamed(world) == [["n4"]] * 5
    assert fault(world, "n4").loss == pytest.approx(1 - 0.8**2, abs=0.2)
    assert fault(world, "n4").rtt_s < 0.01
    world.net.loss_of.clear()
    world.net.run(150)
    assert not any(blamed(world))


@pytest.mark.parametrize("size", [2, 5])
def test_a_busy_host_has_no_bad_link(seed, size):
    world = GossipWorld(seed)
    busy = world.cluster(size)[-1]
    for _ in range(150):
        seconds = world.rng.choice([0.2, 0.3, 0.5, 0.5, 1.0, 6.0])
        world.net.pause(busy.where, seconds)
        world.net.run(seconds + world.rng.uniform(0.02, 0.2))
        assert not any(blamed(world))


def test_a_host_that_is_often_off_has_no_bad_link_and_nothing_is_stored(seed):
    world = GossipWorld(seed)
    first, _, host = world.cluster(3)
    for _ in range(10):
        world.kill(host)
        world.net.run(world.rng.uniform(3, 30))
        assert not any(blamed(world))
        host = world.restart(host, (first.where,))
        world.net.run(4)
        assert not any(blamed(world))
    assert not link_memory.outline(first.core.roster.links)


@pytest.mark.parametrize(("size", "loss"), [(2, 0.0), (3, 0.05), (5, 0.0), (5, 0.2)])
def test_only_the_first_blackout_is_a_death_even_if_all_restart(seed, size, loss):
    world = GossipWorld(seed)
    wireless = world.cluster(size)[-1]
    world.net.loss_of[wireless.where] = loss
    world.net.run(25)
    blackout(world, wireless, world.rng.uniform(3, 8))
    restart_all(world)
    world.net.run(5)
    for _ in range(5):
        blackout(world, world.live[-1], world.rng.uniform(3, 8))
    assert deaths(world) == 0
    assert blamed(world)[:-1] == [[wireless.name]] * (size - 1)


def test_a_stalled_host_gets_no_requests_and_is_not_stored_again(seed):
    world = GossipWorld(seed)
    first, _, wireless = world.cluster(3)
    for _ in range(4):
        blackout(world, wireless, 6)
    stored = link_memory.outline(first.core.roster.links)
    cut(world, wireless)
    assert world.net.run(3, lambda: wireless.name not in first.core.view().answering)
    assert first.core.view().is_live(wireless.name)
    world.net.heal()
    assert world.net.run(5, lambda: wireless.name in first.core.view().answering)
    assert link_memory.outline(first.core.roster.links) == stored


def test_a_damaged_file_teaches_nothing(seed):
    for data in (b"", b"\xff", b"[]", b'{"format": 2}', b'{"format": 1, "links": {"a": 1}}'):
        assert link_memory.decode(data, LAN, 0.0, 0.0) == {}
