"""Updates that meet one accident at a chosen step, or a storm. Each raises Broken."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from contextlib import suppress

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Secret
from edgek.api.pod import Pod
from edgek.api.stored import saved_config, update_record
from edgek.api.stored.restarts import restarts_of
from edgek.cluster.cache.update_marks import revision_of
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.manifests import policy
from tests.simulation.cluster.people import SYNCS_S, UPGRADES_S
from tests.simulation.cluster.stateful_trials import expect, isolate
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.updates.programs import DEADLINE_S, PROBATION_S, PROGRAMS, image_of, is_broken
from tests.simulation.updates.world import APP, FIRST, UpdateWorld

AWAY_S = (1.0, 15.0, 2.0 * DEADLINE_S)
STORM_S, ACT_S = 240.0, 10.0


def power_cut(world: UpdateWorld, machine: Machine) -> None:
    world.stop(machine, power=True)
    world.start_later(machine, world.rng.choice(AWAY_S))


def blackout(world: UpdateWorld, _: Machine) -> None:
    for machine in world.staying:
        power_cut(world, machine)


def crash(world: UpdateWorld, machine: Machine) -> None:
    world.stop(machine, power=False)
    world.start_later(machine, world.rng.choice(AWAY_S))


def partition(world: UpdateWorld, machine: Machine) -> None:
    world.people.part([machine])
    world.net.after(world.rng.choice(AWAY_S), world.heal_links)


ACCIDENTS = (power_cut, blackout, crash, partition)


def plan_accident(world: UpdateWorld, accident: Callable | None, at: int) -> list[str]:
    """Let the host that takes the step `at` have the accident just after it. Return the list that
    collects the steps: commits, operations on files, and the starts and ends of containers."""
    taken = list[str]()

    def step(line: str) -> None:
        if machine := world.machines.get(line.partition(" ")[0]):
            if accident and len(taken) == at:
                world.net.after(0.0, lambda: accident(world, machine))
            taken.append(line)

    for machine in world.staying:
        machine.sync_s = SYNCS_S[0]  # Otherwise many commits would be made in one instant.
    world.on_step = step
    return taken


def steps(world: UpdateWorld, program: str, accident: Callable | None = None, at: int = 0) -> int:
    """Update to the program, with an accident at the step `at`. Return the number of steps."""
    image = f"{program}:2"
    taken = plan_accident(world, accident, at)
    world.apply(world.rng.choice(world.agents), image)
    _await_outcome(world, image)
    world.on_step = None
    world.calm()
    expect(len(world.ledger.failed) == is_broken(image), f"rolled back: {world.ledger.failed}")
    return len(taken)


def _await_outcome(world: UpdateWorld, image: str) -> None:
    ledger, end = world.ledger, [FIRST if is_broken(image) else image] * world.shape.pods
    world.await_(
        lambda: image in {*ledger.passed, *ledger.failed.values()} and world.running() == end,
        f"the update to {image} does not end with {end[0]}",
    )


def registry_down(world: UpdateWorld) -> None:
    world.is_offline = True
    world.apply(world.rng.choice(world.agents), "sound:2")
    world.net.run(3.0 * DEADLINE_S)
    world.is_offline = False
    _await_outcome(world, "sound:2")
    world.calm()


def reboots(world: UpdateWorld) -> None:
    """A host loses its power again and again while its new pod starts."""
    world.apply(world.agents[0], "slow:2")
    world.await_(lambda: bool(_hosts_of(world, "slow:2")), "it does not start")
    machine = _hosts_of(world, "slow:2")[0]
    for _ in range(4):
        world.stop(machine, power=True)
        world.start_later(machine, 1.0)
        world.net.run(12.0)
    _await_outcome(world, "slow:2")
    world.calm()


def _hosts_of(world: UpdateWorld, image: str) -> list[Machine]:
    return [m for m in world.staying if image in (image_of(b.pod) for b in m.containers.values())]


def crashes_after_probation(world: UpdateWorld) -> None:
    world.apply(world.rng.choice(world.agents), "sound:2")
    _await_outcome(world, "sound:2")
    _crash_for_a_while(world)


def crashes_after_a_pass_behind_a_partition(world: UpdateWorld) -> None:
    """A host is cut off during the probation, and so does not hear that it has ended."""
    world.apply(world.agents[0], "sound:2")
    world.await_(lambda: world.running() == ["sound:2"] * world.shape.pods, "it does not start")
    isolate(world, world.rng.choice([a for a in world.agents if a.machine.containers]))
    world.net.run(3.0 * PROBATION_S)
    if "sound:2" not in world.ledger.passed:
        world.heal_links()
        _await_outcome(world, "sound:2")
    _crash_for_a_while(world)


def _crash_for_a_while(world: UpdateWorld) -> None:
    world.behaves_as = "crashes"
    for agent in world.agents:
        agent.wake()
    world.net.run(DEADLINE_S)
    world.behaves_as = ""
    for agent in world.agents:  # Otherwise the pods would be Unsettled for ten more minutes.
        for pod in agent.snapshot.on_node(agent.name):
            world.operators.delete(agent, pod)
    world.calm()


def clock_set_forward(world: UpdateWorld) -> None:
    """The hosts learn the time while a pod starts, on a cluster that has long been up."""
    world.net.run(DEADLINE_S)
    world.apply(world.agents[0], "slow:2")
    world.net.run(DEADLINE_S / 2)
    _set_clocks(world, 3600.0)
    workload = world.agents[0].snapshot.find(world.key)  # Any change makes the nodes look again.
    touched = with_annotations(workload, {"note": "seen"})
    world.agents[0].commit(*edit(workload, touched), who="person")
    _await_outcome(world, "slow:2")


def clock_set_forward_while_ready(world: UpdateWorld) -> None:
    world.apply(world.agents[0], "serves-and-crashes:2")
    world.await_(lambda: "serves-and-crashes:2" in world.running(), "it does not start")
    _set_clocks(world, 3600.0)
    _await_outcome(world, "serves-and-crashes:2")


def _set_clocks(world: UpdateWorld, by_s: float) -> None:
    for machine in world.staying:
        machine.clock_s = by_s
        machine.agent.clock_was_set()


def fixed_at_once(world: UpdateWorld) -> None:
    """The next version is applied in the instant of the rollback, before any data is restored."""
    world.apply(world.agents[0], "crashes:2")
    world.net.run(10.0 * DEADLINE_S, until=lambda: bool(world.ledger.failed))
    world.apply(world.rng.choice(world.agents), "sound:3")
    _await_outcome(world, "sound:3")
    world.calm()


def two_broken_versions(world: UpdateWorld) -> None:
    """The second replaces the first during its probation, and is tried again after its rollback."""
    world.apply(world.agents[0], "hangs:2")
    world.net.run(DEADLINE_S / 2)
    world.apply(world.agents[1], "serves-and-crashes:3")
    _await_outcome(world, "serves-and-crashes:3")
    _retry(world, world.agents[2])
    world.calm()
    expect(len(world.ledger.failed) == 2, f"not two rollbacks, but {world.ledger.failed}")
    expect(set(world.running()) == {FIRST}, f"{world.running()} run")


def _retry(world: UpdateWorld, agent: Agent) -> None:
    agent.pump()
    workload = agent.snapshot.find(world.key)
    if (update := update_record.update_of(workload)).state == update_record.ROLLED_BACK:
        world.note(f"a person on {agent.name} tries again")
        marked = with_annotations(workload, {update_record.RETRY: str(update.number)})
        agent.commit(*edit(workload, marked), who="person")


def undone_by_hand(world: UpdateWorld, accident: Callable) -> None:
    """A version passes with its new values. While the data's host has an accident, a person takes
    it back with its data on another host, and then puts the old values back too."""
    agent = _raise_levels(world)
    revision = revision_of(agent.snapshot.list(Pod)[0])
    world.change_values(agent, "old")
    world.apply(agent, FIRST)
    world.net.run(5.0)
    world.change_values(agent, "new")
    world.apply(agent, "sound:2")
    _await_outcome(world, "sound:2")
    world.net.run(5.0)
    machine = world.rng.choice(_hosts_of(world, "sound:2"))
    agent = world.rng.choice([each for each in world.agents if each.machine is not machine])
    accident(world, machine)
    world.undo_with_data(agent, revision, FIRST)
    world.net.run(world.rng.choice((5.0, 20.0)))
    world.change_values(agent, "old")
    world.net.run(2.0 * DEADLINE_S)
    world.calm()
    expect(world.running() == [FIRST] * world.shape.pods, f"{world.running()} run")
    expect(restarts_of(agent.snapshot.find(world.key)).count == 2, "not two restarts")


def _raise_levels(world: UpdateWorld) -> Agent:
    agent = world.agents[0]
    for member in agent.snapshot.list(Member):  # as `peers/levels.py` does
        marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
        agent.commit(*edit(member, marked), who="levels")
    return agent


def changed_secret(world: UpdateWorld) -> None:
    """A version passes, and the next one fails with another value in the same Secret. Hosts have
    accidents meanwhile, and after the rollback all of them lose their power."""
    rng, agent = world.rng, _raise_levels(world)
    world.operators.apply(agent, policy(APP, rollback=world.rules, together=True))
    world.values = {"sound:2": "old", "crashes:3": "new"}
    world.apply(agent, "sound:2")
    world.await_(lambda: "sound:2" in world.ledger.passed, "it does not pass")
    world.net.run(1.0)
    world.apply(rng.choice(world.agents), "crashes:3")
    for machine in rng.sample(world.staying, 2):
        world.net.run(rng.choice((0.5, 2.0, 6.0)))
        rng.choice((power_cut, crash, partition))(world, machine)
    good = ["sound:2"] * world.shape.pods
    world.await_(lambda: bool(world.ledger.failed) and world.running() == good, "no rollback")
    world.net.run(AWAY_S[-1] + 1)
    blackout(world, machine)
    world.calm()
    expect(world.running() == good, f"{world.running()} run")
    copies = [s for s in world.agents[0].snapshot.list(Secret) if saved_config.is_copy(s.key)]
    expect(len(copies) == 1, f"{len(copies)} copies are left")


def long_power_cut(world: UpdateWorld, machine: Machine) -> None:
    world.stop(machine, power=True)
    world.start_later(machine, AWAY_S[-1])


def storm(world: UpdateWorld) -> None:
    """People apply versions, retry and delete pods on any host, while hosts and links fail."""
    rng, numbers, end = world.rng, itertools.count(2), world.net.now + STORM_S
    world.net.weather = world.stormy
    while world.net.now < end:
        machine, roll = rng.choice(world.staying), rng.random()
        with suppress(EdgekError):
            if (agent := machine.agent) is None:
                pass
            elif roll < 0.25:
                world.apply(agent, f"{rng.choice([*PROGRAMS])}:{next(numbers)}")
            elif roll < 0.45:
                _retry(world, agent)
            elif roll < 0.52 and (pods := agent.snapshot.list(Pod)):
                world.operators.delete(agent, rng.choice(pods))
            elif roll < 0.60:
                machine.sync_s = rng.choice(SYNCS_S)
            elif roll < 0.66:
                world.net.pause(machine.place, rng.choice((0.5, 3.0, 12.0)))
            elif roll < 0.72:
                world.upgrade(machine, rng.choice(UPGRADES_S))
            elif roll < 0.76:
                world.is_offline = not world.is_offline
            else:
                rng.choice((*ACCIDENTS, partition))(world, machine)
        world.net.run(rng.expovariate(1 / ACT_S))
    world.is_offline = False
    world.calm()


TRIALS = (
    registry_down,
    reboots,
    crashes_after_probation,
    crashes_after_a_pass_behind_a_partition,
    fixed_at_once,
    two_broken_versions,
    clock_set_forward,
    clock_set_forward_while_ready,
)


def run(seed: int, shape: str, trial: Callable, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = UpdateWorld(seed, shape)
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
