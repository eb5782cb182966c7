"""Single accidents in a small cluster in fair weather, for what a storm meets too seldom to be
relied on. Each raises Broken; `run` takes all those of three hosts."""

from __future__ import annotations

import copy

import yaml
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.decoding.decode import admit
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.membership import State
from edgek.cluster.replication.stall import STALL_S
from edgek.cluster.store import history
from edgek.cluster.store.api import Apply, Delete
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.leases import LEASE_S
from tests.simulation.cluster.people import NAMES, SEATS
from tests.simulation.cluster.rest import at_rest
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.support.benches.controllerkit import deployment_yaml

SIZE = 3
SPARSE = 12
SPREAD_S = 5.0  # a write is everywhere by then, in fair weather
SEEN_S = 30.0
NOTES = 20
LATE_UID = "11111111-2222-5333-8444-555555555555"
MOVED_S = 90.0  # a lease, twice where a new version is rolled out in the middle, and what follows
CLOSELY_S = 0.005  # two that both act hear of each other within milliseconds


def restored_disk(seed: int) -> None:
    """A host starts on a copy of its disk from before writes that the others have, and goes on
    writing before it hears of them."""
    world = _fair(seed)
    machine = world.machines["n2"]
    _note(world, "n2", "before")
    world.net.run(SPREAD_S)
    old = copy.deepcopy(machine.disk)
    assert machine.agent is not None
    world.people._note_on(machine.agent, ObjectKey("ConfigMap", "default", "before"))
    for n in range(3):
        _note(world, "n2", f"forgotten{n}")
    world.net.run(SPREAD_S)
    world.stop(machine, power=True)
    world.people._replace_disk(machine, old)
    world.start(machine)
    for n in range(3):
        _note(world, "n2", f"after{n}")
    world.calm()
    names = {"before", *(f"{word}{n}" for word in ("forgotten", "after") for n in range(3))}
    for agent in world.agents:
        here = {d["metadata"]["name"] for d in agent.store.list("ConfigMap").docs}
        if not names <= here:
            raise Broken(f"lost: {sorted(names - here)} on {agent.name} after a restored disk")


def newcomer_sees_statuses(seed: int) -> None:
    """Pods are ready, which only memory knows. A newcomer has to be told."""
    world = _fair(seed)
    agent = world.machines["n1"].agent
    assert agent is not None
    world.people._deploy(agent, "web")
    world.calm()
    world.admit()
    new = world.agents[-1]

    def sees() -> bool:
        asked = sum(d.spec.replicas or 0 for d in new.snapshot.list(Deployment))
        ready = [p for p in new.snapshot.list(Pod) if podstate.is_ready(p)]
        return asked > 0 and len(ready) == asked

    if not world._within(SEEN_S, sees):
        raise Broken(f"rest: {new.name} does not see within {SEEN_S} s that the pods are ready")


def newcomer_gets_a_snapshot(seed: int) -> None:
    """More was written than logs reach back."""
    world = _fair(seed)
    for n in range(history.REPLICATION_LOG_KEPT + 50):
        _note(world, "n1", f"note{n % NOTES}", n)
    world.net.run(SPREAD_S)
    world.admit()
    new = world.agents[-1]

    def has_all() -> bool:
        return len(new.store.list("ConfigMap").docs) == NOTES

    if not world._within(SEEN_S, has_all):
        raise Broken(f"lost: {new.name} has not got all that was there before it within {SEEN_S} s")


def removed_member(seed: int) -> None:
    """One heir takes what it had, and nobody else, not even for a moment: also if both who are
    left know of the removal, and lose each other before either hears what the other does."""
    world = _fair(seed)
    by, other = world.machines["n1"].agent, world.machines["n2"].agent
    assert by is not None
    assert other is not None
    world.remove(world.machines["n3"], by)
    world.net.pause(by.place, 1.0)  # what it has said is on its way
    world.net.run(0.5)
    world.net.cut({by.place}, {other.place})
    _watch_closely(world)
    world.calm()


def wiped_founder(seed: int) -> None:
    """It comes back without a disk to the cluster that it once made, and does not make another."""
    world = _fair(seed)
    machine = world.machines["n1"]
    world.stop(machine, power=True)
    world.people._replace_disk(machine, None)
    world.start(machine)
    _watch_closely(world)


def wiped_giver(seed: int) -> None:
    """It has given half of its addresses away, and loses its disk. What it was given comes back
    before what it gave."""
    world = _fair(seed, 2)
    machine = world.machines["n2"]
    world.admit(machine.agent)
    world.net.run(SPREAD_S)
    world.stop(machine, power=True)
    world.people._replace_disk(machine, None)
    machine.sync_s = 0.3
    world.start(machine)
    _watch_closely(world)
    world.calm()


def both_sides_admit(seed: int) -> None:
    """Each side of a partition lets a newcomer in, which takes a block for its pods."""
    world = _fair(seed, 2)
    one, other = world.agents
    world.steady = False
    world.net.cut({one.place, "10.0.0.3"}, {other.place, "10.0.0.4"})
    world.admit(one)
    world.admit(other)
    world.net.run(SEEN_S)
    world.check()
    world.calm()


def name_that_was(seed: int) -> None:
    """A host that lost its disk is cut off, and makes a Deployment of a name that was deleted."""
    world = _fair(seed)
    agent, machine = world.machines["n1"].agent, world.machines["n3"]
    assert agent is not None
    _apply(agent, deployment_yaml("web", replicas=1))
    world.calm()
    key = ObjectKey("Deployment", "default", "web")
    agent.commit(Delete(key), who="trial")
    world.calm()
    world.steady = False
    world.stop(machine, power=True)
    world.people._replace_disk(machine, None)
    world.net.cut({machine.place}, {m.place for m in world.machines.values() if m is not machine})
    world.start(machine)
    world.net.run(SPREAD_S)
    assert machine.agent is not None
    _apply(machine.agent, deployment_yaml("web", replicas=2))
    world.net.run(SPREAD_S)
    world.calm()
    for each in world.agents:
        found = each.store.get(key)
        if found is None or found["spec"]["replicas"] != 2:
            raise Broken(f"lost: {each.name} has no {key} that was made by who knew of no other")


def child_before_its_owner(seed: int) -> None:
    """What somebody made may be heard of before what it was made for: it is no garbage."""
    world = _fair(seed)
    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "late", "uid": LATE_UID}
    _note(world, "n1", "child", ownerReferences=[owner])
    world.net.run(SPREAD_S)
    for agent in world.agents:
        if agent.store.get(ObjectKey("ConfigMap", "default", "child")) is None:
            raise Broken(f"absence: {agent.name} lost a child for want of its owner")


def dead_host(seed: int) -> None:
    """What ran on it runs elsewhere, while it is away."""
    world = _fair(seed)
    agent = world.machines["n1"].agent
    assert agent is not None
    world.people._deploy(agent, "web")
    world.calm()
    asked = sum(len(m.containers) for m in world.machines.values())
    victim = max(("n2", "n3"), key=lambda name: len(world.machines[name].containers))
    world.stop(world.machines[victim], power=True)

    def is_whole() -> bool:
        return sum(b.ready for m in world.machines.values() for b in m.containers.values()) == asked

    if not world._within(SEEN_S, is_whole):
        raise Broken(f"failover: {asked} pods do not run {SEEN_S} s after {victim} died")


def power_cut(seed: int) -> None:
    """What a host has acknowledged while nobody else could hear of it outlives its power."""
    world = _fair(seed)
    machine = world.machines["n2"]
    world.net.cut([machine.place], [m.place for m in world.staying if m is not machine])
    _note(world, "n2", "alone")
    world.stop(machine, power=True)
    world.net.run(SPREAD_S)
    world.start(machine)
    world.calm()


def both_sides_write(seed: int) -> None:
    """Of two that write to one object without hearing of each other one wins, everywhere the same,
    and the other is kept and shown."""
    world = _fair(seed)
    _note(world, "n1", "map")
    world.net.run(SPREAD_S)
    world.net.cut([world.machines["n2"].place], [world.machines[n].place for n in ("n1", "n3")])
    _note(world, "n1", "map", 1)
    _note(world, "n2", "map", 2)
    world.calm()
    key = ObjectKey("ConfigMap", "default", "map")
    for agent in world.agents:
        doc, lost = agent.store.get(key), agent.store.replica.conflicts(key)
        told = [c.lost.value["data"]["n"] for c in lost]
        if doc is None or sorted([doc["data"]["n"], *told]) != ["map 1", "map 2"]:
            raise Broken(f"conflict: {agent.name} shows {doc}, and as lost {told}")


def late_packets(seed: int) -> None:
    """What was said of a host when it was dead comes once more, when it has long been back."""
    world = _fair(seed)
    world.fair = world.net.weather = evolve(world.fair, echo=1.0)
    machine = world.machines["n3"]
    world.stop(machine, power=True)
    if not world._within(SEEN_S, lambda: all("n3" not in a.view.live for a in world.agents)):
        raise Broken(f"agreed: n3 is not known to be dead after {SEEN_S} s")
    world.start(machine)
    world.agree()
    world.net.run(SPREAD_S)
    world.steady = True

    def is_doubted() -> bool:
        """An old verdict that is believed makes a suspicion, and a death only if that lasts."""
        known = (m for agent in world.agents for m in agent.core.roster.members.values())
        return any(member.state is not State.ALIVE for member in known)

    for _ in range(round(world.fair.echo_s / CLOSELY_S)):
        world.net.run(CLOSELY_S)
        if is_doubted():
            raise Broken("agreed: a host is suspected for what was said before its return")


def one_works_on_it(seed: int) -> None:
    """What follows from a person's writes is done by one host: nobody makes what another makes."""
    world = _fair(seed)
    agent = world.machines["n1"].agent
    assert agent is not None
    world.makers.clear()
    for name in NAMES:
        world.people._deploy(agent, name)
    world.calm()
    twice = {key: sorted(by) for key, by in world.makers.items() if len(by) > 1}
    if twice or not world.makers:
        raise Broken(f"ownership: made by more than one: {twice}")


def fenced_set(seed: int) -> None:
    """A host is cut off with what must not run twice; meanwhile a new version is rolled out, or
    not. Nothing runs twice, all of it runs where most hosts are, and everybody meets again."""
    world = _fair(seed)
    agent = world.machines["n1"].agent
    assert agent is not None
    world.people.fence(agent, "img:1")
    world.calm()
    lost = next(m for m in world.machines.values() if _fenced(m))
    others = [m for m in world.machines.values() if m is not lost]
    world.steady = False
    world.net.cut({lost.place}, {m.place for m in others})
    if seed % 2:
        world.net.run(world.rng.uniform(0, 2 * LEASE_S))
        there = others[0].agent
        assert there is not None
        world.people.fence(there, "img:2")
    if not world._within(MOVED_S, lambda: sum(map(_fenced, others)) == SEATS):
        raise Broken(f"failover: {SEATS} fenced pods do not run {MOVED_S} s after a cut")
    world.calm()


def _fenced(machine: Machine) -> int:
    return sum(box.ready and bool(box.identity) for box in machine.containers.values())


def _apply(agent: Agent, text: str) -> None:
    doc = yaml.safe_load(text)
    doc["metadata"]["namespace"] = "default"
    key = ObjectKey(doc["kind"], "default", doc["metadata"]["name"])
    agent.commit(Apply(key, admit(doc, create=True, stated_replicas=True)), who="trial")


def walled_host(seed: int) -> None:
    """A firewall lets gossip through and streams not: that host's share of the work is done by the
    others, and its own by itself."""
    world = _fair(seed)
    world.steady = False
    machine, agent = world.machines["n3"], world.machines["n1"].agent
    assert machine.agent is not None
    assert agent is not None
    machine.walled = True
    for peer in list(machine.agent.links.open):
        machine.agent.links.close(peer)
    names = [f"walled{n}" for n in range(6)]
    for name in names:
        _apply(agent, deployment_yaml(name, replicas=1))
    others = [world.machines["n1"], world.machines["n2"]]

    def is_whole() -> bool:
        ready = [b.key.name for m in others for b in m.containers.values() if b.ready]
        return all(any(r.startswith(f"{name}-") for r in ready) for name in names)

    if not world._within(STALL_S + SEEN_S, is_whole):
        raise Broken("adrift: what a host owns that nobody replicates with is never done")
    machine.walled = False
    for each in world.agents:
        each.links.keep()
    world.calm()


def one_cable(seed: int) -> None:
    """Two hosts lose each other while pods start. What they had said into their dead stream comes
    by way of the third, and all comes to rest while the cable is still cut."""
    world = _fair(seed)
    agent = world.machines["n1"].agent
    assert agent is not None
    for name in NAMES:
        world.people._deploy(agent, name)
    world.net.run(world.rng.uniform(0, 1))
    world.net.cut({agent.place}, {world.machines["n2"].place})
    if not world._within(MOVED_S, lambda: not at_rest(world)):
        raise Broken(f"rest: with one cable cut: {at_rest(world)}")


def behind_a_gateway(seed: int) -> None:
    """Of so many that not all have streams with all, a few reach the rest through one host only."""
    world = _fair(seed, SPARSE)
    _, *hosts = world.rng.sample(world.agents, SPARSE)
    beyond = world.rng.randint(1, 3)
    world.net.cut({a.place for a in hosts[:beyond]}, {a.place for a in hosts[beyond:]})
    world.net.run(SEEN_S)
    world.people._deploy(hosts[0], NAMES[0])
    world.people._deploy(hosts[-1], NAMES[1])
    if not world._within(2 * MOVED_S, lambda: not at_rest(world)):
        raise Broken(f"rest: with {beyond} behind a gateway: {at_rest(world)}")


TRIALS = (
    restored_disk,
    newcomer_sees_statuses,
    newcomer_gets_a_snapshot,
    removed_member,
    wiped_founder,
    wiped_giver,
    both_sides_admit,
    name_that_was,
    child_before_its_owner,
    dead_host,
    power_cut,
    both_sides_write,
    late_packets,
    one_works_on_it,
    fenced_set,
    walled_host,
    one_cable,
)


def run(seed: int, trials=TRIALS) -> str:
    """What one of them violated; "": nothing."""
    with small_limits():
        for trial in trials:
            try:
                trial(seed)
            except Exception as error:  # the cores must not raise
                return f"{trial.__name__}: {type(error).__name__}: {error}"
    return ""


def _fair(seed: int, size: int = SIZE) -> ClusterWorld:
    world = ClusterWorld(seed, size)
    world.stormy = world.net.weather = world.fair
    return world


def _watch_closely(world: ClusterWorld) -> None:
    for _ in range(int(SPREAD_S / CLOSELY_S)):
        world.net.run(CLOSELY_S)
        world.check()


def _note(world: ClusterWorld, name: str, what: str, count: int = 0, **meta: object) -> None:
    agent = world.machines[name].agent
    assert agent is not None
    key = ObjectKey("ConfigMap", "default", what)
    doc = {
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"n": f"{what} {count}"},
        "metadata": {"name": what, "namespace": "default", **meta},
    }  # fmt: skip
    agent.commit(Apply(key, admit(doc, create=True)), who="trial")
    world.people._promise(agent, key, "spec")
