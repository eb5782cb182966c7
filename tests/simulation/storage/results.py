"""A sweep with results, with one accident at a chosen step of a copy, and a move or a failover of
the claim meanwhile. Each trial raises Broken. The checks are in `result_copies.py`."""

from __future__ import annotations

import io
import json
from collections.abc import Callable
from functools import partial

import trio

from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.results import is_copying
from edgek.cluster.cache import claims
from edgek.storage.layout.on_disk import INCOMING
from tests.simulation.cluster import pods
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.result_copies import CLAIM, STEP, ResultCopies, sweep, tree
from tests.simulation.storage.tasks import Patched

COMPLETIONS = 3
AWAY_S = (2.0, 40.0, 400.0)  # After the longest, another pod has taken the index.
PATIENCE_S = 1200.0
Step = int | str  # its number, or how its line of the trace ends


class ResultsWorld(ClusterWorld):
    """Its sweep has ended on all three hosts, and is about to copy its results."""

    def __init__(self, seed: int | str) -> None:
        self.copies = ResultCopies(self)
        self.on_step: Callable[[str], None] | None = None
        super().__init__(seed, 3, stateful=True)
        self.net.weather, self.operators = self.fair, None
        self.copies.is_held = True
        self.do(self.staying[0], "edgek apply -f -", sweep(COMPLETIONS))
        self.await_(lambda: sum(map(is_copying, self.pods())) == COMPLETIONS, "no pod copies")

    def start(self, machine: Machine) -> None:
        super().start(machine)
        self.copies.attach(machine.agent)

    def stop(self, machine: Machine, *, power: bool) -> None:
        super().stop(machine, power=power)
        if power:
            self.copies.cut_power(machine)

    def note(self, line: str) -> None:
        super().note(line)
        if self.on_step is not None:
            self.on_step(line)

    def do(self, machine: Machine, command: str, manifest: object = None) -> None:
        stdin = io.TextIOWrapper(io.BytesIO(json.dumps(manifest).encode()))
        result = terminal.run(machine.agent, command, stdin)
        expect(not result.failure, f"`{command}` fails: {result.failure}")

    def await_(self, holds: Callable[[], object], otherwise: str) -> None:
        expect(bool(self._within(PATIENCE_S, lambda: self.agents and holds())), otherwise)

    def pods(self) -> list[Pod]:
        return list(self.agents[0].snapshot.list(Pod))

    def holder(self) -> Machine:
        snapshot = self.agents[0].snapshot
        claim = snapshot.get(PersistentVolumeClaim, "default", CLAIM)
        return self.machines[claims.volume_of(claim, snapshot).node()]

    def other(self) -> Machine:
        return self.rng.choice([m for m in self.staying if m is not self.holder()])

    def release(self, at: Step, act: Callable[[Machine], object] | None) -> list[str]:
        """Let the pods copy. `act` gets the host that takes the step `at`, just after it. Return
        the list that collects the steps."""
        taken, due = list[str](), [act] * bool(act)

        def step(line: str) -> None:
            host, mark, *_ = *line.split(), ""
            if mark == STEP:
                if due and (line.endswith(at) if isinstance(at, str) else len(taken) == at):
                    self.net.after(0.0, partial(due.pop(), self.machines[host]))
                taken.append(line)

        self.on_step, self.copies.is_held = step, False
        return taken

    def finish(self) -> None:
        def is_complete() -> bool:
            return self.agents[0].snapshot.get(Job, "default", "fit").status.completion_time

        self.await_(is_complete, "the Job does not complete")
        self.await_(lambda: len(self.agents) == len(self.staying), "a host stays away")
        self.calm()
        self.net.run(2 * SEEN_S)  # A host looks at its volumes once a minute.
        self.copies.check("default", CLAIM, COMPLETIONS)


# --- accidents -----------------------------------------------------------------------------------


def power_cut(world: ResultsWorld, machine: Machine) -> None:
    world.stop(machine, power=True)
    world.start_later(machine, world.rng.choice(AWAY_S))


def night(world: ResultsWorld, machine: Machine) -> None:
    world.stop(machine, power=True)
    world.start_later(machine, AWAY_S[-1])


def blackout(world: ResultsWorld, _: Machine) -> None:
    for machine in world.staying:
        power_cut(world, machine)


def crash(world: ResultsWorld, machine: Machine) -> None:
    world.stop(machine, power=False)
    world.start_later(machine, world.rng.choice(AWAY_S))


def partition(world: ResultsWorld, machine: Machine) -> None:
    world.people.part([machine])
    world.net.after(world.rng.choice(AWAY_S), world.heal_links)


def full_disk(world: ResultsWorld, _: Machine) -> None:
    disk = world.holder().drive
    disk.free = 1 << 20
    world.net.after(world.rng.choice(AWAY_S), lambda: setattr(disk, "free", drive.FREE_BYTES))


# --- trials --------------------------------------------------------------------------------------


def in_place(world: ResultsWorld, accident: Callable | None, at: Step) -> int:
    """Return the number of steps."""
    taken = world.release(at, accident and partial(accident, world))
    world.finish()
    return len(taken)


def with_a_move(world: ResultsWorld, accident: Callable | None, at: Step) -> int:
    """The move is asked for at the step. The accident follows at once, or within the move."""
    source, target, struck = world.holder(), world.other(), list[Machine]()
    taken = world.release(at, struck.append)
    world.net.run(PATIENCE_S, until=lambda: bool(struck))
    expect(bool(struck), f"there is no step {at}")
    world.copies.step_s = 1.0  # Otherwise most copies would end before the move has begun.
    if accident is not None:
        delay_s = world.rng.choice((0.0, world.rng.uniform(0.0, 3.0)))
        world.net.after(delay_s, partial(accident, world, struck[0]))
    move = f"edgek volume move {CLAIM} {target.name}"
    terminal.run(source.agent, move)
    world.finish()
    if world.holder() is source:  # The accident has ended the command, or the move.
        world.do(source, move)
        world.finish()
    expect(world.holder() is target, "the claim has not moved")
    return len(taken)


def with_a_failover(world: ResultsWorld, *_: object) -> int:
    """The claim's host is cut off with one of the pods, and the others go on from a replica."""
    lost, heir = world.holder(), world.other()
    expect(any(pod.spec.node_name == lost.name for pod in world.pods()), "it has no pod")
    world.do(lost, f"edgek volume snapshot {CLAIM} empty")  # It makes the volume's directory.
    spec = {"claimName": CLAIM, "nodeName": heir.name}
    replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "spec": spec}
    world.do(lost, "edgek apply -f -", replica | {"metadata": {"name": CLAIM}})
    world.net.run(SEEN_S)
    world.people.part([lost])
    world.net.run(SEEN_S)
    world.release(0, None)
    world.net.run(SEEN_S)
    world.do(heir, f"edgek volume recover {CLAIM} --from replica --force")
    world.heal_links()
    world.await_(lambda: world.holder() is heir, "the claim is not failed over")
    world.net.run(SEEN_S)
    terminal.run(heir.agent, f"edgek dismiss pvc/{CLAIM}")  # It may report a possible loss.
    world.finish()
    return 0


def frozen_meanwhile(world: ResultsWorld, _: object, at: Step) -> int:
    """The claim is frozen at the step, as for a snapshot."""
    volumes = world.holder().agent.volumes
    top, seen = world.copies.directory(volumes.agent, "default", CLAIM), []
    key = ObjectKey(PersistentVolumeClaim.KIND, "default", CLAIM)

    async def freeze() -> None:
        async with volumes.storage._context.gates.closed([key]):
            seen.append(tree(top))
            await trio.sleep(10.0)
            seen.append(tree(top))

    world.release(at, lambda _: volumes.tasks.start(freeze))
    world.finish()
    expect(seen[0] == seen[1], "frozen: the claim has changed during a freeze")
    return 0


def deleted_meanwhile(world: ResultsWorld, _: object, at: Step) -> int:
    """The pods are deleted by force while the claim's host is off with an unfinished copy."""
    holder, other = world.holder(), world.other()
    top = world.copies.directory(holder.agent, "default", CLAIM)
    world.release(at, lambda _: night(world, holder))
    world.await_(lambda: holder.agent is None, f"there is no step {at}")
    expect((top / INCOMING).exists(), "there is no unfinished copy")
    world.do(other, "edgek delete job/fit --wait=false")
    world.do(other, "edgek delete pods --all --force --wait=false")
    world.calm()
    world.net.run(2 * SEEN_S)
    world.copies.check("default", CLAIM, None)
    return 0


def run(seed: int | str, trial: Callable, accident: Callable | None = None, at: Step = 0) -> str:
    """Return the violation with the end of the trace, or ""."""
    world = None
    with small_limits(), Patched(((pods, "JOB_S", (3.0,)),)):
        try:
            world = ResultsWorld(f"results {seed} {at}")
            trial(world, accident, at)
        except Broken as broken:
            return "\n".join((str(broken), *(world.log if world else ())))
    return ""
