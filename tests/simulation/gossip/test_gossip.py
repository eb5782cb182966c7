"""Gossip clusters under virtual time: bad networks, dying, pausing, moving and returning hosts.

Every test runs some seeds; a failure names its seed, and the same seed replays the same history.
"""

from __future__ import annotations

import statistics
from hashlib import blake2b
from random import Random

import pytest
from attrs import evolve

from edgek.cluster.gossip.events import Clone, NameClash
from edgek.cluster.gossip.messages import Dead, Suspect
from edgek.cluster.gossip.settings import LAN, WAN, Settings
from edgek.cluster.membership import State
from tests.simulation.gossip.world import GossipHost, GossipWorld
from tests.simulation.net import SimNetwork, Weather
from tests.simulation.seeds import seeds

SEEDS = seeds(3)
seeded = pytest.mark.parametrize("seed", SEEDS)

FAIR = Weather()
ROUGH = Weather(loss=0.05, duplicate=0.02)
AWFUL = Weather(loss=0.15, duplicate=0.05, jitter_s=0.01, tail=0.02)


def state(of: GossipHost, host: GossipHost) -> State:
    return of.core.view().peers[host.name].state


def incarnation(host: GossipHost) -> int:
    return host.core.roster.me.incarnation


# --- detection -----------------------------------------------------------------------------


@pytest.mark.parametrize(("size", "weather"), [(2, FAIR), (3, FAIR), (5, FAIR), (5, ROUGH)])
def test_a_killed_member_is_dead_everywhere_in_about_two_seconds(size, weather):
    """In virtual time, so exact: not a measurement that a loaded machine could spoil."""
    took = []
    for seed in range(20):
        world = GossipWorld(seed, weather)
        hosts = world.cluster(size)
        world.net.run(5 + world.rng.random())
        world.kill(world.rng.choice(hosts))
        start = world.net.now
        assert world.net.run(30, world.agreed), f"seed {seed}: no agreement"
        assert not world.false_deaths(), f"seed {seed}: {world.false_deaths()}"
        took.append(world.net.now - start)
    assert statistics.median(took) <= 2.2
    assert max(took) <= 6.0


@seeded
def test_five_percent_loss_kills_nobody(seed):
    world = GossipWorld(seed, ROUGH)
    world.cluster(10)
    world.net.run(300)
    assert not world.false_deaths(), f"seed {seed}"
    assert world.net.run(20, world.quiet), f"seed {seed}"


@seeded
def test_short_pauses_kill_nobody(seed):
    """A busy host stands still for up to a second, again and again, at 5 % loss."""
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(8)
    for _ in range(30):  # two at a time, nobody twice in a row
        for host in world.rng.sample(hosts, 2):
            world.net.pause(host.where, world.rng.uniform(0.1, 1.0))
        world.net.run(world.rng.uniform(2, 5))
    assert not world.false_deaths(), f"seed {seed}: {world.false_deaths()}"


@seeded
def test_whoever_wakes_from_a_long_pause_buries_nobody_and_is_back(seed):
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(6)
    sleeper = hosts[3]
    world.net.pause(sleeper.where, 60)
    assert world.net.run(
        59, lambda: all(state(h, sleeper) is State.DEAD for h in hosts if h is not sleeper)
    )
    world.net.run(61)
    assert not sleeper.deaths, f"seed {seed}: the sleeper judged others by its own sleep"
    assert world.net.run(20, world.quiet), f"seed {seed}: not back"


@seeded
def test_a_host_that_hears_but_is_not_heard_is_found_out(seed):
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(5)
    mute, rest = hosts[0], hosts[1:]
    world.net.cut({mute.where}, {h.where for h in rest}, both=False)
    found = lambda: all(state(h, mute) is State.DEAD for h in rest)  # noqa: E731
    assert world.net.run(30, found), f"seed {seed}"
    world.net.heal()
    assert world.net.run(60, world.quiet), f"seed {seed}"


@seeded
def test_one_bad_link_between_two_members_harms_neither(seed):
    """The others answer for them, by ping-req."""
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(6)
    world.net.cut({hosts[1].where}, {hosts[2].where})
    world.net.run(200)
    assert not world.false_deaths(), f"seed {seed}: {world.false_deaths()}"


def doubted_in_secret(seed: int) -> tuple[GossipWorld, GossipHost, GossipHost]:
    """The first doubts the second, which was often accused wrongly, and nobody has heard of it."""
    world = GossipWorld(seed, FAIR)
    doubter, doubted, *_ = world.cluster(20, settle_s=30)
    world.net.run(1.0)  # The exchanges of the joins would tell of the doubt.
    roster = doubter.core.roster
    for _ in range(100):
        roster.members[doubted.node_id].grudge.add(world.net.now)
    doubter.core._prober._ring.remove(doubted.node_id)  # its turn is far off
    roster.accuse(doubted.node_id, world.net.now)
    roster._news.drop(doubted.node_id)
    world.act(doubter, lambda core, now: core.handle_timer(now))
    return world, doubter, doubted


@seeded
def test_nobody_is_buried_without_having_been_asked_lately(seed):
    """A doubt from the last moments of a cut lasts for seconds after it."""
    world, _, _ = doubted_in_secret(seed)
    world.net.run(25)
    assert not world.false_deaths()
    assert world.quiet()


@seeded
def test_who_does_not_answer_the_last_question_is_buried(seed):
    world, doubter, doubted = doubted_in_secret(seed)
    suspicion = doubter.core.roster.members[doubted.node_id].suspicion
    assert suspicion is not None
    world.net.run(suspicion.ends_s - world.net.now - 0.01)
    assert state(doubter, doubted) is State.SUSPECT
    world.kill(doubted)
    world.net.run(0.02 + LAN.probe_deadline_s)
    assert state(doubter, doubted) is State.DEAD


@seeded
def test_a_late_confirmation_does_not_make_us_think_that_we_slept(seed):
    """It moves the end of the doubt into the past."""
    world, doubter, doubted = doubted_in_secret(seed)
    world.net.run(15)
    suspect = Suspect(doubted.node_id, incarnation(doubted), "f" * 16)
    world.act(doubter, lambda core, now: core.roster.hear_suspect(suspect, now))
    world.net.run(1)
    assert doubter.core.counts["late"] == 0


# --- partitions ------------------------------------------------------------------------------


@seeded
@pytest.mark.parametrize("weather", [FAIR, ROUGH], ids=["fair", "rough"])
def test_the_halves_of_a_partition_find_each_other_soon_after(seed, weather):
    world = GossipWorld(seed, weather)
    hosts = world.cluster(9)
    left, right = hosts[:4], hosts[4:]
    world.net.cut({h.where for h in left}, {h.where for h in right})
    split = lambda: all(  # noqa: E731
        h.core.view().live == {m.name for m in side} for side in (left, right) for h in side
    )
    assert world.net.run(60, split), f"seed {seed}: not split"
    world.net.run(60)
    before = len(world.false_deaths())
    world.net.heal()
    start = world.net.now
    assert world.net.run(60, world.agreed), f"seed {seed}: not healed"
    assert world.net.now - start <= 10
    world.net.run(30)
    assert len(world.false_deaths()) == before, f"seed {seed}: the heal killed somebody"
    assert world.net.run(20, world.quiet), f"seed {seed}"


@seeded
def test_everything_at_once_then_calm_agrees(seed):
    """Kills, restarts, pauses and cuts at random in awful weather; then all is well again."""
    world = GossipWorld(seed, AWFUL)
    hosts = world.cluster(8, settle_s=60)
    everywhere = tuple(h.where for h in hosts)
    for _ in range(40):
        host = world.rng.choice(list(world.hosts.values()))
        match world.rng.randrange(5):
            case 0 if len(world.live) > 2:
                world.kill(host)
            case 1:
                world.restart(host, everywhere)
            case 2:
                world.net.pause(host.where, world.rng.uniform(0.1, 10))
            case 3:
                others = set(everywhere) - {host.where}
                world.net.cut({host.where}, others, both=world.rng.random() < 0.5)
            case 4:
                world.net.heal()
        world.net.run(world.rng.uniform(0.1, 8))
    world.net.heal()
    world.net.weather = FAIR
    for host in list(world.hosts.values()):
        if host.where in world.net.down:
            world.restart(host, everywhere)
    assert world.net.run(120, world.quiet), f"seed {seed}: {[h.core.view() for h in world.live]}"


@pytest.mark.parametrize("both", [True, False], ids=["deaf and dumb", "one way"])
def test_two_groups_that_meet_only_through_a_third_do_not_flood_each_other(both):
    """Everybody's word comes round, and no answer to a ping: each is accused and objects, for as
    long as it lasts. It took 200 packets and 600 kbit a second from each of twenty hosts."""
    world = GossipWorld(1, FAIR)
    _, *hosts = world.cluster(20, settle_s=30)
    left, right = hosts[:9], hosts[9:]
    world.net.cut({h.where for h in left}, {h.where for h in right}, both=both)
    world.net.run(10)
    before = sum(h.packets_sent for h in world.live), sum(h.bytes_sent for h in world.live)
    world.net.run(10)
    packets = sum(h.packets_sent for h in world.live) - before[0]
    kbit = 8 * (sum(h.bytes_sent for h in world.live) - before[1]) / 1000
    assert packets / 20 / 10 <= 60
    assert kbit / 20 / 10 <= 90
    world.net.heal()
    world.net.run(30)
    assert world.quiet()


@seeded
@pytest.mark.parametrize("beyond", [1, 5])
def test_members_that_only_a_gateway_leads_to_are_left_in_peace(seed, beyond):
    """Once it has been found. With helpers by chance alone they were accused twice a second, and
    now and then taken for dead."""
    world = GossipWorld(seed, FAIR)
    gateway, *hosts = world.cluster(11, settle_s=30)
    far, near = hosts[:beyond], hosts[beyond:]
    world.net.cut({h.where for h in far}, {h.where for h in near})
    world.net.run(120)
    before = [incarnation(h) for h in hosts], world.false_deaths()
    world.net.run(60)
    assert ([incarnation(h) for h in hosts], world.false_deaths()) == before
    assert world.quiet()
    world.kill(gateway)
    assert world.net.run(60, lambda: near[0].core.view().live == {h.name for h in near})


def behind_a_gateway(
    seed: int, settings: Settings
) -> tuple[GossipWorld, GossipHost, list[GossipHost]]:
    """Returns a host that reaches six others only through a gateway, and those six."""
    world = GossipWorld(seed, FAIR, settings)
    _, far, *near = world.cluster(8)
    world.net.cut({far.where}, {h.where for h in near})
    world.net.run(90)
    assert world.quiet()
    return world, far, near


def miss_its_return(
    world: GossipWorld, observer: GossipHost, host: GossipHost, *, left: bool
) -> None:
    """The observer holds an outdated verdict on the host, and no update is on its way."""
    verdict = Dead(host.node_id, incarnation(host), host.node_id, left)
    world.act(host, lambda core, now: core.restate(core.roster.me, now))
    world.net.run(5)
    roster = observer.core.roster
    roster.members[host.node_id].incarnation = verdict.incarnation
    observer.core._prober.void()
    roster.hear_dead(verdict, world.net.now)
    roster._news.drop(host.node_id)
    world.act(observer, lambda core, now: core.handle_timer(now))
    assert not world.agreed()


@seeded
def test_a_member_held_dead_is_asked_through_the_gateway(seed):
    world, far, near = behind_a_gateway(seed, evolve(LAN, push_pull_interval_s=3600))
    for observer, host in [(far, near[0]), (near[1], far)]:
        miss_its_return(world, observer, host, left=False)
        world.net.run(2 * LAN.reconnect_interval_s)
        assert world.agreed()


@seeded
def test_a_host_behind_a_gateway_repairs_its_table_with_the_gateway(seed):
    """Nobody pings a member that left, so only a table can show that it has returned."""
    world, far, near = behind_a_gateway(seed, LAN)
    for host in near[:3]:
        miss_its_return(world, far, host, left=True)
        world.net.run(1.3 * LAN.push_pull_interval_s)
        assert world.agreed()


@seeded
@pytest.mark.parametrize("both", [True, False])
def test_two_that_reach_each_other_only_through_a_third_know_it(seed, both):
    world = GossipWorld(seed, FAIR)
    a, b, c = hosts = world.cluster(3)
    everybody = {h.name for h in hosts}
    world.net.cut({a.where}, {b.where}, both=both)
    world.net.run(6)
    assert world.quiet()
    assert [everybody - h.core.view().answering for h in (a, b, c)] == [{b.name}, {a.name}, set()]
    world.net.heal()
    world.net.run(2)
    assert all(h.core.view().answering == everybody for h in hosts)


@seeded
def test_loss_alone_makes_nobody_indirect(seed):
    world = GossipWorld(seed, AWFUL)
    members = [m for h in world.cluster(4, settle_s=30) for m in h.core.roster.members.values()]
    assert not world.net.run(300, lambda: any(m.indirect for m in members))


# --- coming and going ------------------------------------------------------------------------


@seeded
def test_a_restart_takes_up_its_incarnation_and_nobody_calls_it_a_clone(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(4)
    for _ in range(5):
        before = incarnation(world.hosts[hosts[2].where])
        world.kill(world.hosts[hosts[2].where])
        world.net.run(world.rng.choice([0.2, 10]))
        again = world.restart(world.hosts[hosts[2].where], (hosts[0].where,))
        assert world.net.run(20, world.agreed), f"seed {seed}"
        world.net.run(3)
        assert incarnation(again) > before, f"seed {seed}"
    for host in world.live:
        assert not world.events(host, Clone), f"seed {seed}"
        assert not host.core.roster.silent, f"seed {seed}"


@seeded
def test_a_dead_member_that_knows_nobody_is_asked_and_returns(seed):
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(4)
    world.kill(hosts[3])
    assert world.net.run(20, world.agreed)
    world.net.run(120)
    world.restart(hosts[3])  # without seeds
    assert world.net.run(15, world.agreed), f"seed {seed}"


@seeded
def test_all_restart_at_once_with_seeds_from_before(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(6)
    seeds = {h.where: tuple(a for a, _ in h.core.known_addresses()) for h in hosts}
    for host in hosts:
        world.kill(host)
    world.net.run(100)
    for host in hosts:
        world.net.run(world.rng.uniform(0, 20))
        world.restart(host, seeds[host.where])
    assert world.net.run(45, world.agreed), f"seed {seed}"


@seeded
def test_two_halves_that_both_restarted_meet_by_their_seeds(seed):
    """Nobody of one half remembers the other in memory: only the addresses on disk do."""
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(6)
    seeds = tuple(h.where for h in hosts)
    left, right = hosts[:3], hosts[3:]
    world.net.cut({h.where for h in left}, {h.where for h in right})
    for host in hosts:
        world.restart(host, seeds)
    world.net.run(300)
    world.net.heal()
    assert world.net.run(60, world.agreed), f"seed {seed}"


@seeded
def test_leaving_is_no_death_and_is_not_undone(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(6)
    gone = hosts[2]
    world.act(gone, lambda core, now: core.leave(now))
    assert world.net.run(5, lambda: gone.core.told), f"seed {seed}"
    world.kill(gone)
    assert world.net.run(10, world.agreed), f"seed {seed}"
    world.net.run(120)
    for host in world.live:
        assert state(host, gone) is State.LEFT, f"seed {seed}"
        assert not host.deaths, f"seed {seed}"
    world.restart(gone, (hosts[0].where,))
    assert world.net.run(20, world.agreed), f"seed {seed}: could not come back"


@seeded
@pytest.mark.parametrize("tell", [True, False], ids=["told", "untold"])
def test_a_host_that_moves_is_the_same_member(seed, tell):
    """Even when it has not noticed: whoever hears it remembers where from."""
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(5)
    moved = hosts[1]
    world.move(moved, "172.16.0.9", tell=tell)
    world.net.run(60)
    assert world.net.run(60, world.quiet), f"seed {seed}"
    for host in hosts:
        assert len(host.core.roster.members) == 4, f"seed {seed}"
        if host is not moved:
            assert host.core.view().peers[moved.name].address == "172.16.0.9", f"seed {seed}"


@seeded
@pytest.mark.parametrize("power", [False, True], ids=["running", "booting"])
def test_all_find_each_other_after_a_new_router_gave_them_other_addresses(seed, power):
    world = GossipWorld(seed, FAIR)
    hosts = world.cluster(4)
    seeds = tuple(h.where for h in hosts)
    for host in hosts:
        world.kill(host)
    world.hosts.clear()
    for n, host in enumerate(hosts):
        where = f"172.16.0.{n + 20}"
        if power:
            world.boot(host.name, seeds, node_id=host.node_id, where=where)
        else:
            world.hosts[host.where] = host
            world.move(host, where, tell=True)
    world.net.run(30)
    assert world.net.run(30, world.quiet), f"seed {seed}"
    assert {h.core.view().peers["n0"].address for h in world.live} == {"172.16.0.20"}


@seeded
def test_the_long_dead_are_forgotten_by_all_and_stay_forgotten(seed):
    world = GossipWorld(seed, FAIR, evolve(LAN, reap_s=120.0))
    hosts = world.cluster(4)
    world.kill(hosts[3])
    world.net.run(120 + 90)
    for host in world.live:
        assert hosts[3].node_id not in host.core.roster.members, f"seed {seed}"


# --- names and clones ------------------------------------------------------------------------


@seeded
def test_of_two_with_one_name_the_elder_keeps_it_on_every_node(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(4)
    young = world.boot("twin", (hosts[0].where,), born_ms=2000)
    world.net.run(5)
    old = world.boot("twin", (hosts[1].where,), born_ms=1000)
    told = lambda: all(world.events(h, NameClash) for h in world.live)  # noqa: E731
    assert world.net.run(30, told), f"seed {seed}"
    for host in hosts:
        assert host.core.view().peers["twin"].node_id == old.node_id, f"seed {seed}"
    clash = world.events(young, NameClash)[0]
    assert isinstance(clash, NameClash)
    assert clash.mine
    assert (clash.kept, clash.refused) == (old.node_id, young.node_id)
    world.net.run(60)
    assert all(len(world.events(h, NameClash)) == 1 for h in world.live), f"seed {seed}: repeated"


@seeded
def test_a_cloned_state_directory_is_found_and_the_younger_falls_silent(seed):
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(4)
    original = hosts[2]
    world.net.run(60)
    copy = world.boot(original.name, (hosts[0].where,), node_id=original.node_id, where="10.9.9.9")
    assert world.net.run(60, lambda: copy.core.roster.silent), f"seed {seed}: not found"
    world.net.run(30)
    assert not original.core.roster.silent, f"seed {seed}: the established one fell silent"
    mine = world.events(copy, Clone)[0]
    assert isinstance(mine, Clone)
    assert mine.mine
    assert mine.yields
    others = [e for h in (hosts[0], hosts[1], hosts[3]) for e in world.events(h, Clone)]
    assert others, f"seed {seed}: no other node noticed"
    assert world.hosts[original.where] is original
    for host in (hosts[0], hosts[1], hosts[3]):
        assert host.core.view().peers[original.name].address == original.where, f"seed {seed}"


@pytest.mark.parametrize("seed", range(8))
def test_when_both_boot_at_once_the_one_at_the_old_place_stays(seed):
    """After a power cut: the two processes are of one age, and the copy may be the first."""
    world = GossipWorld(seed, ROUGH)
    hosts = world.cluster(4)
    original = hosts[2]
    world.net.run(60)
    world.kill(original)
    world.net.run(10)
    seeds = (hosts[0].where, hosts[1].where)
    copy = world.boot(original.name, seeds, node_id=original.node_id, where="10.9.9.9", moved=True)
    world.net.run(world.rng.uniform(0.0, 4.0))
    again = world.restart(original, seeds)
    assert world.net.run(60, lambda: copy.core.roster.silent), f"seed {seed}: not found"
    world.net.run(30)
    assert not again.core.roster.silent, f"seed {seed}: the original fell silent"
    mine = world.events(copy, Clone)[0]
    assert isinstance(mine, Clone)
    assert mine.yields


# --- size, traffic, replay -------------------------------------------------------------------


@pytest.mark.long
def test_a_hundred_and_fifty_members_agree_and_notice_a_death():
    world = GossipWorld(1, Weather(loss=0.01))
    hosts = world.cluster(150, settle_s=60)
    world.net.run(5)
    world.kill(hosts[77])
    start = world.net.now
    assert world.net.run(
        15,
        lambda: all(
            h.core.roster.members[hosts[77].node_id].state is State.DEAD for h in world.live
        ),
    )
    assert world.net.now - start <= 5
    assert not world.false_deaths()


@pytest.mark.parametrize("size", [3, 20])
def test_idle_traffic_is_within_the_promise(size):
    """20 kbit/s a member, both directions, headers included (a third is kept in hand)."""
    world = GossipWorld(1, FAIR)
    hosts = world.cluster(size)
    world.net.run(30)
    before = sum(h.bytes_sent for h in hosts)
    world.net.run(120)
    both_ways_kbit = 2 * 8 * (sum(h.bytes_sent for h in hosts) - before) / size / 120 / 1000
    assert both_ways_kbit <= 13


def test_a_lone_member_sends_nothing_and_needs_no_timer():
    world = GossipWorld(1)
    host = world.boot("n0")
    world.net.run(3600)
    assert host.packets_sent == 0
    assert host.core.get_timer() is None


def test_the_wan_preset_bears_long_ways():
    far = Weather(delay_s=0.1, jitter_s=0.05, loss=0.05)
    world = GossipWorld(1, far, WAN)
    hosts = world.cluster(6, settle_s=60)
    world.net.run(600)
    assert not world.false_deaths()
    world.kill(hosts[1])
    assert world.net.run(60, world.agreed)


def trace(seed: int) -> str:
    world = GossipWorld(seed, AWFUL)
    hosts = world.cluster(5, settle_s=60)
    world.kill(hosts[2])
    world.net.run(20)
    seen = [(h.name, h.packets_sent, h.bytes_sent, repr(h.core.view())) for h in hosts]
    return blake2b(repr((seen, world.net.counts)).encode()).hexdigest()


def test_one_seed_is_one_history():
    assert trace(7) == trace(7)
    assert trace(7) != trace(8)


# --- the network itself ----------------------------------------------------------------------


def test_the_network_loses_doubles_delays_and_overtakes():
    net = SimNetwork(Random(1), Weather(loss=0.2, duplicate=0.1, tail=0.1))
    got: list[int] = []
    for number in range(1000):
        net.send("a", "b", lambda number=number: got.append(number))
    net.run(10)
    assert 700 < len(set(got)) < 900
    assert len(got) > len(set(got))
    assert got != sorted(got)


def test_the_network_cuts_pauses_and_fells_hosts():
    net = SimNetwork(Random(1), FAIR)
    got: list[str] = []
    net.cut({"a"}, {"b"}, both=False)
    net.send("a", "b", lambda: got.append("cut"))
    net.send("b", "a", lambda: got.append("back"))
    net.stream("a", "b", lambda: got.append("stream"), lambda: got.append("failed"))
    net.run(2)
    assert got == ["back", "failed"]
    net.heal()
    net.pause("b", 5)
    net.send("a", "b", lambda: got.append(f"late {net.now:.0f}"))
    net.run(10)
    net.down.add("b")
    net.send("a", "b", lambda: got.append("down"))
    net.after(1, lambda: got.append("timer of a dead host"), "b")
    net.run(10)
    assert got == ["back", "failed", "late 7"]
