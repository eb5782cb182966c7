"""How soon a host that is cut off alone knows it, and that nothing else passes for it."""

from __future__ import annotations

import statistics

import pytest

from edgek.cluster.cache.node_liveness import START_GRACE_S, LivenessTracker
from edgek.cluster.gossip.settings import LAN
from tests.simulation.gossip.world import GossipHost, GossipWorld
from tests.simulation.net import Weather
from tests.simulation.seeds import seeds

SEEDS = seeds(4)
seeded = pytest.mark.parametrize("seed", SEEDS)

FAIR = Weather()
ROUGH = Weather(loss=0.05, duplicate=0.02)
AWFUL = Weather(loss=0.15, duplicate=0.05, jitter_s=0.01, tail=0.02)
# From the last answer until a host counts as isolated.
ALONE_S = LAN.silence_s + LAN.silence_rounds * LAN.probe_interval_s
# From the cut on; the network's own delays are part of it, and one answer that was on its way.
KNOWN_S = ALONE_S + 0.5


def lookout(world: GossipWorld, host: GossipHost):
    """Whether controllers on that host take it for cut off."""
    watch = LivenessTracker(host.name, world.net.now - START_GRACE_S)

    def cut_off() -> bool:
        seen = watch.look(host.core.view(), (), wall=world.net.now, mono=world.net.now)
        return seen.cut_off is not None

    return cut_off


def cut(world: GossipWorld, host: GossipHost, *, hears: bool, heard: bool) -> None:
    rest = {h.where for h in world.live if h is not host}
    if not heard:
        world.net.cut({host.where}, rest, both=False)
    if not hears:
        world.net.cut(rest, {host.where}, both=False)


def times_to_know(size: int, weather: Weather, **ways: bool) -> list[float]:
    took = []
    for seed in SEEDS:
        world = GossipWorld(seed, weather)
        host = world.rng.choice(world.cluster(size))
        world.net.run(5 + world.rng.random())
        cut_off = lookout(world, host)
        start = world.net.now
        cut(world, host, **ways)
        assert world.net.run(60, cut_off), f"seed {seed}: not known"
        took.append(world.net.now - start)
    return took


BOTH = {"hears": False, "heard": False}


@pytest.mark.parametrize("ways", [BOTH, {**BOTH, "hears": True}, {**BOTH, "heard": True}])
@pytest.mark.parametrize(("size", "weather"), [(3, FAIR), (5, FAIR), (5, ROUGH), (20, ROUGH)])
def test_a_host_that_is_cut_off_alone_knows_it(size, weather, ways):
    """Both ways, or only one: who hears and is not heard gets no answers either. Virtual time, so
    exact. By each one's death it took 4 to 17 s."""
    took = times_to_know(size, weather, **ways)
    assert max(took) <= KNOWN_S
    assert statistics.median(took) <= ALONE_S


@seeded
def test_what_it_thinks_of_its_own_health_does_not_delay_it(seed):
    world = GossipWorld(seed, FAIR)
    host = world.cluster(5)[0]
    cut_off, start = lookout(world, host), world.net.now
    host.core.awareness.change(LAN.awareness_max)
    cut(world, host, **BOTH)
    assert world.net.run(KNOWN_S, cut_off), f"seed {seed}: {world.net.now - start}"


@seeded
def test_mended_it_is_known_with_the_first_answer(seed):
    world = GossipWorld(seed, ROUGH)
    host = world.cluster(5)[2]
    cut_off = lookout(world, host)
    cut(world, host, **BOTH)
    assert world.net.run(KNOWN_S, cut_off)
    world.net.heal()
    assert world.net.run(20, lambda: not host.core.view().alone), f"seed {seed}"
    assert world.net.run(60, lambda: not cut_off() and world.quiet()), f"seed {seed}"


@seeded
def test_bad_networks_are_no_silence(seed):
    world = GossipWorld(seed, AWFUL)
    hosts = world.cluster(4, settle_s=60)
    assert not world.net.run(300, lambda: any(h.core.view().alone for h in hosts)), f"seed {seed}"


@seeded
def test_one_member_that_answers_is_enough_against_it(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(5)
    host, friend, *rest = hosts
    world.net.cut({host.where, friend.where}, {h.where for h in rest})
    assert not world.net.run(60, lambda: any(h.core.view().alone for h in hosts)), f"seed {seed}"


@seeded
@pytest.mark.parametrize("away_s", [ALONE_S - 0.2, ALONE_S + 1])
def test_packets_go_on_to_a_restarting_host_when_all_others_are_switched_off(seed, away_s):
    world = GossipWorld(seed, FAIR)
    host, restarting, *rest = world.cluster(5)
    world.act(restarting, lambda core, now: core.pause(30, now))
    world.net.run(0.1)
    for other in (restarting, *rest):
        world.kill(other)
    world.net.after(away_s, lambda: world.restart(restarting))

    def is_dropped() -> bool:
        return restarting.name not in host.core.view().answering

    assert not world.net.run(60, is_dropped), f"seed {seed}"
    assert host.core.view().answering == {host.name, restarting.name}


@seeded
def test_a_host_that_did_not_run_itself_listens_before_it_judges(seed):
    """Paused for long or short, again and again, and often just after an answer was due."""
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(4)
    sleeper = hosts[1]
    alone = lambda: sleeper.core.view().alone  # noqa: E731
    for _ in range(40):
        pause_s = world.rng.choice((0.2, 0.3, 1.0, 3.0, 10.0))
        world.net.pause(sleeper.where, pause_s)
        assert not world.net.run(pause_s + world.rng.uniform(0.1, 1.5), alone), f"seed {seed}"


@seeded
def test_paused_while_it_is_cut_off_it_asks_anew_for_the_whole_time(seed):
    world = GossipWorld(seed, FAIR)
    host = world.cluster(4)[1]
    cut_off = lookout(world, host)
    cut(world, host, **BOTH)
    asked_s = world.rng.uniform(LAN.silence_s, ALONE_S - 0.1)  # before any verdict
    world.net.run(asked_s - 0.6)
    assert not cut_off()
    world.net.pause(host.where, 30)
    woken = world.net.now + 30
    assert world.net.run(40, cut_off), f"seed {seed}: not known"
    assert world.net.now - woken >= ALONE_S - 0.01, f"seed {seed}: judged by its own sleep"


@seeded
def test_of_two_hosts_neither_is_cut_off_by_the_others_silence(seed):
    """Half is not less than half."""
    world = GossipWorld(seed, FAIR)
    first, second = world.cluster(2)
    cut_off = lookout(world, first)
    world.kill(second)
    assert not world.net.run(30, cut_off), f"seed {seed}"


def test_a_host_that_gets_its_answers_does_not_wake_to_look_for_silence(monkeypatch):
    world = GossipWorld(0, FAIR)
    fired = []
    monkeypatch.setattr(world.cluster(3)[0].core.silence, "fire", fired.append)
    world.net.run(10)
    assert fired == []
