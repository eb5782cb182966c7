"""Agents that restart in good order under virtual time: nobody takes them for dead in the time they
asked for, also among members of the version before; who does not come back is missed after it."""

from random import Random

import pytest

from edgek.cluster.gossip.roster import Roster
from edgek.cluster.membership import State
from tests.simulation.gossip.world import GossipHost, GossipWorld
from tests.simulation.net import Weather

FAIR, ROUGH = Weather(), Weather(loss=0.05, duplicate=0.02, tail=0.02)
AWAY_S = 60.0


def sees(of: GossipHost, host: GossipHost) -> State:
    return of.core.view().peers[host.name].state


def restarting(of: GossipHost, host: GossipHost) -> bool:
    return of.core.view().peers[host.name].restarting


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize(("size", "weather"), [(2, FAIR), (3, ROUGH), (8, ROUGH)])
def test_a_slow_restart_is_no_death(seed, size, weather):
    world = GossipWorld(seed, weather)
    hosts = world.cluster(size)
    victim = world.rng.choice(hosts)
    others = [h for h in hosts if h is not victim]
    world.end(victim, AWAY_S)
    for _ in range(20):
        world.net.run(1.0)
        assert all(sees(h, victim) is State.ALIVE for h in others), f"seed {seed}"
        assert all(restarting(h, victim) for h in others), f"seed {seed}"
    back = world.restart(victim, tuple(h.where for h in others))
    assert world.net.run(30, lambda: world.quiet() and not any(
        restarting(h, back) for h in others)), f"seed {seed}"  # fmt: skip
    world.net.run(AWAY_S + 30)
    assert world.quiet(), "its old word means nothing any more"
    assert not [d for h in others for d in h.deaths]


@pytest.mark.parametrize("seed", range(6))
def test_who_does_not_come_back_is_missed_after_its_time(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(4)
    victim = world.rng.choice(hosts)
    others = [h for h in hosts if h is not victim]
    world.end(victim, AWAY_S)
    said = world.net.now
    world.net.run(AWAY_S - 5)
    assert all(sees(h, victim) is State.ALIVE for h in others), f"seed {seed}"
    assert world.net.run(5 + 20, world.agreed), f"seed {seed}"
    assert world.net.now - said < AWAY_S + 15


@pytest.mark.parametrize("seed", range(4))
def test_a_killed_one_is_missed_at_once(seed):
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(4)
    world.kill(world.rng.choice(hosts))
    assert world.net.run(10, world.agreed), f"seed {seed}"


@pytest.mark.parametrize("seed", range(6))
def test_members_of_the_version_before_bury_it_for_themselves_only(seed):
    """They do not know the field, find nobody there, and say so to everybody."""
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(5)
    old, new, victim = hosts[:2], hosts[2:4], hosts[4]
    for host in old:
        host.core.roster._note_pause = lambda member, now: None
    world.end(victim, AWAY_S)
    assert world.net.run(20, lambda: all(sees(h, victim) is State.DEAD for h in old))
    world.net.run(10)
    assert all(sees(h, victim) is State.ALIVE for h in new), f"seed {seed}"
    back = world.restart(victim, tuple(h.where for h in hosts[:4]))
    assert world.net.run(60, lambda: world.quiet() and not any(restarting(h, back) for h in new)), (
        f"seed {seed}"
    )
    assert not [d for h in new for d in h.deaths]


@pytest.mark.parametrize("seed", range(4))
def test_all_restart_one_after_the_other(seed):
    """A rolling upgrade: each is back before the next goes."""
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(4)
    for n in range(4):
        victim = hosts[n]
        world.end(victim, AWAY_S)
        world.net.run(Random(seed).uniform(4.0, 20.0))
        hosts[n] = world.restart(victim, tuple(h.where for h in hosts if h is not victim))
        assert world.net.run(30, world.quiet), f"seed {seed}"
    assert not [d for h in hosts for d in h.deaths]
    assert isinstance(hosts[0].core.roster, Roster)
