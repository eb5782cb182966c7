"""The project of `points.py` on a server, whose two other hosts are part-time hosts.

    one leader  only the server records an attempt, whatever people do on the other side

The checks of `points.py` apply too.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.cluster import Member
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import BEFORE_UPDATE
from edgek.api.stored import update_record
from edgek.api.stored.failovers import SWITCHED_OFF
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.updates import history
from edgek.projects.updates.attempts import group_waits, groups, partial_points
from edgek.projects.updates.leaders.group_leader import STARTING_S
from edgek.projects.updates.points import point_requests
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.part_time import label
from tests.simulation.cluster.stateful_trials import expect
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import terminal
from tests.simulation.updates import points, trials
from tests.simulation.updates.group import DB
from tests.simulation.updates.points import ONE_HOST, PROJECT, SECOND, PointWorld
from tests.simulation.updates.world import APP, FIRST

SERVER, BENCHES = "n3", ("n1", "n2")  # The server is the last by name.
PAGE = "page"  # a further service, without data


class LabWorld(PointWorld):
    def __init__(self, seed: int) -> None:
        super().__init__(seed, ONE_HOST)

    def choose_hosts(self) -> list[str]:
        label(self.agents[0], BENCHES)
        self.net.run(5.0)
        return [SERVER] * 3

    @property
    def server(self) -> Machine:
        return self.machines[SERVER]

    def night(self) -> None:
        """The benches are off until `calm`, also after an accident."""
        for name in BENCHES:
            self.stop(self.machines[name], power=True)
        self.net.run(40.0)

    def ask(self, target: str = "", *, discards: bool = False) -> str:
        self.await_(lambda: self.server.agent is not None, "the server stays off")
        agent, id = self.server.agent, str(next(self._ids))
        agent.pump()
        own, now = history.of(PROJECT, agent.snapshot), agent.wall()
        if target:
            agent.commit(*point_requests.ask_restore(own, id, now, target), who="person")
        else:
            agent.commit(*point_requests.ask_snapshot(own, id, now), who="person")
        agent.pump()
        return id

    def apply_page(self, agent: Agent, image: str, host: str = SERVER) -> None:
        self.hosts[PAGE] = host
        doc = manifests.deployment(PAGE, PAGE, image)
        doc["spec"]["template"]["spec"]["volumes"] = []
        self.operators.apply(agent, self._placed(doc))

    def expect_one_leader(self) -> None:
        for agent in self.agents:
            records = map(update_record.group_of, groups.workloads(PROJECT, agent.snapshot))
            if others := {group.leader for group in records if group} - {"", SERVER}:
                raise Broken(f"one leader: {sorted(others)} lead beside {SERVER}")


def update(world: LabWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Update at night. Return the number of steps."""
    world.night()
    steps = trials.plan_accident(world, accident, at)
    world.apply(world.server.agent, SECOND)
    trials._await_outcome(world, SECOND)
    world.on_step = None
    expect(len(world.points(BEFORE_UPDATE)) == 1, "the update has not exactly one point")
    world.calm()
    expect(world.running() == [SECOND] * 2, f"{world.running()} run in the morning")
    return len(steps)


def rollback(world: LabWorld, accident: Callable | None = None, at: int = 0) -> int:
    world.night()
    return points.failed_update(world, accident, at)


def restore(world: LabWorld, accident: Callable | None = None, at: int = 0) -> int:
    world.night()
    return points.there_and_back(world, accident, at)


def snapshot(world: LabWorld, accident: Callable | None = None, at: int = 0) -> int:
    world.night()
    return points.snapshot_by_hand(world, accident, at)


def morning(world: LabWorld, _: Machine) -> None:
    """As an accident, the benches return with what they knew in the evening."""
    for name in BENCHES:
        world.start_later(world.machines[name], 0.0)


def nothing(world: LabWorld, bench: Agent) -> None:
    pass


def failover(world: LabWorld, bench: Agent) -> None:
    """A person says that the server is off, so the benches take its pins away."""
    member = bench.snapshot.get(Member, "", SERVER)
    off = with_annotations(member, {SWITCHED_OFF: member.spec.node_id})
    bench.commit(*edit(member, off), who="person")
    world.await_(lambda: SERVER in bench.snapshot.presence.off, "the server does not count as off")


def new_replica(world: LabWorld, bench: Agent) -> None:
    meta = {"name": APP, "namespace": PROJECT, "labels": {"app": APP}}
    doc = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": meta}
    world.operators.apply(bench, doc | {"spec": {"claimName": APP}})


def move(world: LabWorld, bench: Agent) -> None:
    result = terminal.run(bench, f"edgek volume move data-{DB}-0 {bench.name}")
    expect(SERVER in result.failure, f"the move ends with {result}")


def new_claim(world: LabWorld, bench: Agent) -> None:
    """The project gets data on a bench, which would otherwise lead because of its name."""
    world.hosts["notes"] = bench.name
    notes = world._placed(manifests.deployment("notes", "notes", "sound:0"))
    world.operators.apply(bench, manifests.claim("notes", "notes"), notes)


def leave_out(world: LabWorld, bench: Agent) -> None:
    """A person lets the benches' edit go on without a copy of the server's data."""
    claims = (claim.key.name for claim in bench.snapshot.list(PersistentVolumeClaim, PROJECT))
    result = terminal.run(bench, str(partial_points.leave_out_command(PROJECT, claims)))
    expect(not result.failure, f"leaving the data out ends with {result}")


def both_sides(world: LabWorld, meanwhile: Callable) -> None:
    """The server is cut off and updates. The benches get an edit that needs none of its data."""
    bench = world.machines[BENCHES[0]].agent
    world.apply_page(world.server.agent, "sound:0")
    world.net.run(2 * STARTING_S)
    world.people.part([world.server])
    world.net.run(40.0)
    meanwhile(world, bench)
    world.net.run(20.0)
    world.apply_page(bench, "slow:0")
    world.apply(world.server.agent, SECOND)
    trials._await_outcome(world, SECOND)
    world.net.run(2 * STARTING_S)
    world.expect_one_leader()
    written = world.data.present()
    world.heal_links()
    world.net.run(4 * STARTING_S)
    world.await_running(SECOND)
    expect(written <= world.data.present(), "writes are gone after the sides have met")


def removed_server(world: LabWorld) -> None:
    """An edit waits for the dead server even after a failover. After its removal, it waits only
    for the word that its data is left out."""
    bench = world.machines[BENCHES[0]].agent
    world.apply_page(world.server.agent, "sound:0", bench.name)
    world.net.run(2 * STARTING_S)
    world.stop(world.server, power=True)
    world.net.run(40.0)
    failover(world, bench)
    world.apply_page(bench, "sound:1", bench.name)
    world.net.run(2 * STARTING_S)
    attempt = groups.current(PROJECT, "images", bench.snapshot)
    remedy = next(group_waits.waits(attempt, bench.snapshot)).remedy
    expect(f"node remove {SERVER}" in remedy and "failover" not in remedy, f"it says {remedy}")
    world.remove(world.server, bench)
    world.net.run(2 * STARTING_S)
    attempt = groups.current(PROJECT, "images", bench.snapshot)
    for wait in list(group_waits.waits(attempt, bench.snapshot)):
        result = terminal.run(bench, str(wait.steps[-1].command))
        expect(not result.failure, f"the step for {wait} ends with {result}")
    world.net.run(3 * STARTING_S)
    images = {pod.spec.containers[0].image for pod in bench.snapshot.on_node(bench.name)}
    expect("sound:1" in images, f"{images} run after the removal")


def with_replica(world: LabWorld) -> None:
    new_replica(world, world.server.agent)
    world.net.run(20.0)
    world.night()
    _waits_for_the_morning(world)


def _waits_for_the_morning(world: LabWorld) -> None:
    agent = world.server.agent
    world.apply(agent, SECOND)
    world.net.run(2 * STARTING_S)
    expect(world.running() == [FIRST] * 2, f"{world.running()} run")
    expect(any(group_waits.majority_waits(PROJECT, agent.snapshot)), "it names no wait")
    world.start(world.machines[BENCHES[1]])
    trials._await_outcome(world, SECOND)


def run(seed: int, trial: Callable, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = LabWorld(seed)
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
