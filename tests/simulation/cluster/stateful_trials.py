"""Single accidents with StatefulSets, Jobs and volumes, which a storm meets too seldom.

Each raises Broken. Most of the checking is done by `ledger.py`.
"""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import Allocate, Scale
from edgek.controllers.claims.problems import why_lost
from edgek.controllers.partition.home import home_of
from edgek.controllers.storage import losses
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent
from tests.simulation.cluster.operators import AT_MOST_ONCE
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import terminal
from tests.simulation.storage.keepers import advice, orphans

SEEN_S = 20.0  # A partition is noticed and a pod has started by then.
QUEUE = ObjectKey(StatefulSet.KIND, "default", "queue")
WIKI = (manifests.claim("wiki", "wiki"), manifests.deployment("wiki", "wiki"))


def unnoticed_partition(seed: int) -> None:
    """A set is scaled up on its home node just after a cut, and later on the majority too."""
    world, (n1, n2, n3) = fair(seed)
    world.operators.apply(n1, manifests.stateful_set("queue", 0))
    world.net.run(SEEN_S)
    isolate(world, n1)
    for agent in (n1, n2):
        agent.commit(Scale(QUEUE, 1), who="trial")
        world.net.run(SEEN_S)
    expect(_running(n2, n3) == ["queue-0"], "the majority does not start the pod")
    world.calm()


def binding_lost(seed: int) -> None:
    """The home node is cut off just as it binds a pod. The majority must leave that pod alone."""
    world, (n1, n2, _) = fair(seed)
    world.operators.apply(n1, manifests.job("batch", **AT_MOST_ONCE))
    world.net.run(SEEN_S, until=lambda: any(p.spec.node_name for p in n1.snapshot.list(Pod)))
    isolate(world, n1)
    world.net.run(SEEN_S)
    pods = n2.snapshot.list(Pod)
    expect(len(pods) == 2, "the majority does not have the pods")
    expect(all(home_of(pod, n2.snapshot) == "n1" for pod in pods), "the majority took over")
    world.calm()


def clock_set_back(seed: int) -> None:
    """A set that seems to be from the future is still not the minority's to decide about."""
    world, (n1, n2, _) = fair(seed)
    n1.machine.clock_s = 3600.0
    world.operators.apply(n1, manifests.stateful_set("queue", 0))
    world.net.run(SEEN_S)
    n1.machine.clock_s = 0.0
    isolate(world, n1)
    world.net.run(SEEN_S)
    for agent in (n1, n2):
        agent.commit(Scale(QUEUE, 1), who="trial")
    world.net.run(SEEN_S)
    world.calm()


def created_on_a_minority(seed: int) -> None:
    """A host that is cut off runs what is created on it, and stays its home node."""
    world, (n1, n2, _) = fair(seed)
    isolate(world, n1)
    world.net.run(SEEN_S)
    world.operators.apply(n1, manifests.stateful_set("sql", 1, claims=True))
    world.net.run(SEEN_S)
    expect(_running(n1) == ["sql-0"], "a minority does not start what it created")
    world.calm()
    (found,) = n2.snapshot.list(StatefulSet)
    expect(home_of(found, n2.snapshot) == "n1", "the home node has changed")


def created_everywhere(seed: int) -> None:
    """All hosts create one name at once, while the link of one of them stalls for a second."""
    world, agents = fair(seed)
    isolate(world, agents[seed % 3])
    for agent in agents:
        world.operators.apply(agent, manifests.stateful_set("sql", 1, claims=True))
    world.net.run(1.0)
    world.heal_links()
    world.net.run(SEEN_S)
    makers = [by for key, by in world.makers.items() if key.kind == PersistentVolume.KIND]
    if sum(map(len, makers)) != 1:
        raise Broken(f"volumes: the claim is not provisioned exactly once, but by {makers}")
    world.calm()


def claim_on_both_sides(seed: int) -> None:
    """Both directories stay, and every node reports them until a person has chosen."""
    world, (n1, n2, _) = fair(seed)
    isolate(world, n1)
    world.net.run(SEEN_S)
    for agent in (n1, n2):
        world.operators.apply(agent, *WIKI)
    world.net.run(SEEN_S)
    world.heal_links()
    world.net.run(2 * SEEN_S)
    expect(len(n1.snapshot.list(PersistentVolume)) == _directories(world) == 2, "one is gone")
    world.calm()
    expect(_directories(world) == 2, "the volume that a person did not choose is gone")


def static_volume_on_both_sides(seed: int) -> None:
    """Each side puts one static volume on a node of its own. The pod follows the node that wins,
    the other node's files are reported, and a person can choose those instead."""
    world, (_, n2, _) = _static_volume_twice(seed)
    used = {machine.name for machine in world.staying if machine.containers}
    world.heal_links()
    world.net.run(3 * SEEN_S)

    (volume,) = n2.snapshot.list(PersistentVolume)
    (other,) = used - {volume.node()}
    running = [machine.name for machine in world.staying if machine.containers]
    expect(running == [volume.node()], f"the pod runs on {running}, not beside its volume")
    choose = f"edgek annotate pv/disk edgek.dev/node={other} --overwrite"
    expect(choose in advice(n2), f"the files on {other} are not offered: {advice(n2)}")

    terminal.run(n2, choose)
    world.net.run(3 * SEEN_S)
    running = [machine.name for machine in world.staying if machine.containers]
    expect(running == [other], f"the pod runs on {running}, not on the chosen node")
    (claim,) = n2.snapshot.list(PersistentVolumeClaim)
    lacking = [loss.node for loss in losses.of(claim)]
    expect(lacking == [volume.node()], f"the claim is said to lack the writes of {lacking}")
    world.calm()


def static_volume_moved_after_a_reunion(seed: int) -> None:
    """The claim moves on from the node that won. The other node's files stay, and are reported."""
    world, (_, n2, _) = _static_volume_twice(seed)
    world.heal_links()
    world.net.run(3 * SEEN_S)
    _move_films(world, n2)
    _check_left_behind(world, n2)


def static_volume_moved_before_a_reunion(seed: int) -> None:
    """The node that loses the volume learns of that when the claim has another one.

    With odd seeds, that is the node from which the claim has moved.
    """
    world, (_, n2, _) = _static_volume_twice(seed, minority_wins=seed % 2 == 1)
    _move_films(world, n2)
    world.heal_links()
    world.net.run(3 * SEEN_S)
    _check_left_behind(world, n2)


def _static_volume_twice(
    seed: int, *, minority_wins: bool = False
) -> tuple[ClusterWorld, list[Agent]]:
    """The first host is cut off, and each side has written to the claim "films"."""
    world, (n1, n2, n3) = fair(seed)
    isolate(world, n1)
    world.net.run(SEEN_S)
    disk = manifests.static_volume("disk", "media")
    films = manifests.claim("films", "media", storageClassName="manual")
    for agent in (n2, n1) if minority_wins else (n1, n2):
        world.operators.apply(agent, disk, films, manifests.deployment("films", "media"))
        world.net.run(SEEN_S)
    for machine in world.staying:
        for box in machine.containers.values():
            world.data.write(machine, box)
    return world, [n1, n2, n3]


def _move_films(world: ClusterWorld, agent: Agent) -> None:
    (target,) = (machine for machine in world.staying if not machine.ran)
    terminal.run(agent, f"edgek volume move films {target.name} --no-wait")
    world.net.run(3 * SEEN_S)
    expect(bool(target.containers), "the claim has not moved")


def _check_left_behind(world: ClusterWorld, agent: Agent) -> None:
    (claim,) = agent.snapshot.list(PersistentVolumeClaim)
    said = losses.describe(claim, agent.snapshot)
    world.calm()
    expect("disk on node n1" in said, f"the files on n1 are not named: {said}")
    expect("edgek annotate" not in said, f"it advises to choose for a former volume: {said}")


def claim_outlives_a_deletion(seed: int) -> None:
    """One side deletes its claim. The other side's claim of that name must keep its data."""
    world, (n1, n2, _) = fair(seed)
    isolate(world, n1)
    world.net.run(SEEN_S)
    world.operators.apply(n1, *WIKI)
    world.operators.apply(n2, WIKI[0])
    world.net.run(SEEN_S)
    world.operators.delete(n2, *n2.snapshot.list(PersistentVolumeClaim))
    world.net.run(SEEN_S)
    world.heal_links()
    world.net.run(2 * SEEN_S)
    expect(bool(n2.snapshot.list(PersistentVolumeClaim)), "the claim is gone")
    expect(bool(n2.snapshot.list(PersistentVolume)), "its volume is gone")
    (claim,) = n2.snapshot.list(PersistentVolumeClaim)
    expect("claimRef" in why_lost(claim, n2.snapshot), "nothing says how to use the data again")
    (volume,) = n2.snapshot.list(PersistentVolume)
    n2.commit(Allocate(volume.key, {"spec.claimRef": None}), who="trial")
    world.calm()
    boxes = [box for machine in world.staying for box in machine.containers.values()]
    expect(
        [m.volume for box in boxes for m in box.mounts] == [volume.key.name],
        "it is not bound again",
    )


def store_lost(seed: int) -> None:
    """A host starts with its volumes but with an empty store, and hears from nobody at first."""
    world, (n1, _, _) = fair(seed)
    world.operators.apply(n1, *WIKI)
    world.net.run(SEEN_S)
    (machine,) = (m for m in world.staying if m.drive.names())
    isolate(world, machine.agent)
    world.stop(machine, power=True)
    world.people._replace_disk(machine, None)
    world.start(machine)
    world.net.run(SEEN_S)
    world.calm()
    expect(_directories(world) == 1, "the data is gone")


def claim_lost_with_a_store(seed: int) -> None:
    """Only a host that loses its store knew the claim. Its directory stays beside a new claim's."""
    world, (n1, n2, _) = fair(seed)
    machine = n1.machine
    isolate(world, n1)
    world.net.run(SEEN_S)
    world.operators.apply(n1, *WIKI)
    world.net.run(SEEN_S)
    world.stop(machine, power=True)
    world.people._replace_disk(machine, None)
    world.calm()
    world.stop(machine, power=True)
    world.net.run(SEEN_S)
    world.operators.apply(n2, *WIKI)
    world.net.run(SEEN_S)
    world.calm()
    expect(_directories(world) == 2, "the new claim has no directory of its own")
    expect(len(orphans(machine.agent)) == 1, "the old directory is no orphan")


def paused_home(seed: int) -> None:
    """It sleeps through schedule times, which the majority runs, and wakes up as if it had not."""
    world, (n1, _, _) = fair(seed)
    cron = manifests.cron_job("dump", ttlSecondsAfterFinished=0, **AT_MOST_ONCE)
    world.operators.apply(n1, cron)
    world.net.run(SEEN_S)
    world.net.pause(n1.place, 150.0)
    world.net.run(149.0)
    expect(bool(world.ledger.scheduled), "the majority starts no run")
    world.net.run(60.0)
    world.calm()


def power_cut_everywhere(seed: int) -> None:
    """All hosts lose their unsynced statuses in the middle of a Job."""
    world, (n1, _, _) = fair(seed)
    world.operators.apply(n1, manifests.job("batch", **AT_MOST_ONCE))
    world.net.run(300.0, until=lambda: any(m.exited for m in world.staying))
    world.net.run(world.rng.uniform(0.0, 1.0))
    for machine in world.staying:
        world.stop(machine, power=True)
    world.calm()


def update_by_uptime(seed: int) -> None:
    """Pods are replaced in the policy's order, although the home node's agent restarts."""
    for order, wanted in (("OldestFirst", [1, 0, 2]), ("NewestFirst", [2, 0, 1])):
        world, (n1, n2, _) = fair(seed)
        policy = manifests.policy("queue", update={"order": order})
        world.operators.apply(n1, policy, manifests.stateful_set("queue", 3))
        world.net.run(2 * SEEN_S)
        for ordinal in (1, 0, 2):
            world.operators.delete(n1, n1.snapshot.get(Pod, "default", f"queue-{ordinal}"))
            world.net.run(SEEN_S)
        world.operators.apply(n2, manifests.stateful_set("queue", 3, "img:2"))
        world.net.run(world.rng.uniform(0.0, 5.0))
        machine = n1.machine
        world.stop(machine, power=False)
        world.start(machine)
        world.net.run(6 * SEEN_S)
        pods = sorted(n2.snapshot.list(Pod), key=podstate.created_at)
        replaced = [int(p.key.name[-1]) for p in pods if p.spec.containers[0].image == "img:2"]
        expect(replaced == wanted, f"{order} replaces {replaced}")
        world.calm()


TRIALS = (
    unnoticed_partition,
    binding_lost,
    clock_set_back,
    created_on_a_minority,
    created_everywhere,
    claim_on_both_sides,
    static_volume_on_both_sides,
    static_volume_moved_after_a_reunion,
    static_volume_moved_before_a_reunion,
    claim_outlives_a_deletion,
    store_lost,
    claim_lost_with_a_store,
    paused_home,
    power_cut_everywhere,
    update_by_uptime,
)


def run(seed: int, trials=TRIALS) -> str:
    """Return the first violation, or "" if there is none."""
    with small_limits():
        for trial in trials:
            try:
                trial(seed)
            except Broken as error:
                return f"{trial.__name__}: {error}"
    return ""


def fair(seed: int) -> tuple[ClusterWorld, list[Agent]]:
    world = ClusterWorld(seed, 3, stateful=True)
    world.stormy = world.net.weather = world.fair
    return world, world.agents


def isolate(world: ClusterWorld, agent: Agent) -> None:
    world.net.cut({agent.place}, {m.place for m in world.staying if m is not agent.machine})


def _running(*agents: Agent) -> list[str]:
    return sorted(box.key.name for agent in agents for box in agent.machine.containers.values())


def _directories(world: ClusterWorld) -> int:
    return sum(len(machine.drive.names()) for machine in world.staying)


def expect(holds: bool, otherwise: str) -> None:
    if not holds:
        raise Broken(f"trial: {otherwise}")
