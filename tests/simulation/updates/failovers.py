"""A simulated Compose project with two folders and their replicas, whose host dies.

    one instant  a pod starts only on claims that have the same writes
    old data     no version starts on what a later one wrote

The checks of every cluster apply too, so lost writes must be reported, and kept on the old host.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FOLDER_NODE, PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.api.stored import failovers
from edgek.cluster.cache import claims
from edgek.controllers.partition.home import home_of
from edgek.controllers.settled import UNSETTLED, Cause
from edgek.procedures.failover import homes
from edgek.projects.updates.attempts import groups, project_attempts
from edgek.projects.updates.records import versions
from edgek.status.behaviours import registry as behaviours
from edgek.status.explain.causes import summary_of
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.manifests import Doc
from tests.simulation.cluster.pods import Container, Pods
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.cluster.world import small_limits
from tests.simulation.commands.shell import Keyboard
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.data import Data, Mount
from tests.simulation.storage.keepers import COMMAND, advice
from tests.simulation.storage.trials import PASS_S
from tests.simulation.storage.workers import STRAY
from tests.simulation.updates import trials
from tests.simulation.updates.programs import image_of
from tests.simulation.updates.world import APP, CLAIMS, FIRST, FOLDERS, UpdateWorld

PROJECT = "default"
SECOND = "sound:2"
TWO, THREE, FENCED = "two-hosts", "three-hosts", "fenced"  # The last has autoPromote.


class WholeData(Data):
    def __init__(self, world: FailoverWorld) -> None:
        super().__init__(world)
        self.writers: list[str] = []  # the image that made each write

    def write(self, machine: Machine, box: Container) -> None:
        counts = {len(drive.read(machine.drive.real(mount.path))) for mount in box.mounts}
        if len(counts) > 1:
            raise Broken(f"one instant: {machine.name} runs on claims with {counts} writes")
        super().write(machine, box)
        self.writers += [image_of(box.pod)] * (len(self.writes) - len(self.writers))

    def mounted(self, agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        image = image_of(self.world.starting) if self.world.starting else FIRST
        found = drive.read(agent.machine.drive.real(mount.path))
        if later := {self.writers[n] for n in found if self.writers[n] > image}:
            raise Broken(f"old data: {agent.name} starts {image} on what {later} wrote")
        if pv.REWOUND in volume.metadata.annotations:  # A person has chosen a restore point.
            self._expected[mount.volume] &= found
        super().mounted(agent, mount, volume)


class FailoverWorld(UpdateWorld):
    DATA = WholeData

    def __init__(self, seed: int, site: str) -> None:
        self.site = site
        if site == FENCED:
            self.PODS = Pods  # Only these report their leases.
        super().__init__(seed, FOLDERS)

    def set_up(self) -> None:
        if self.site == TWO:
            self.remove(self.staying[-1], self.agents[0])
            self.net.run(SEEN_S)
        self.home = self.rng.choice(self.staying)
        agent = self.home.agent
        policy = manifests.policy(APP, together=True)
        policy["metadata"]["name"] = groups.COMPOSE_POLICY
        self.spare = self.rng.choice([m for m in self.staying if m is not self.home])
        rule = {"nodeName": self.spare.name}
        if self.site == FENCED:
            self.operators.apply(agent, manifests.fence(APP))
            rule["autoPromote"] = {"maxAge": "10m"}
        self.operators.apply(agent, policy)
        for name in CLAIMS:
            claim = _of_project(manifests.folder_claim(name, APP, self.home.name))
            self.operators.apply(agent, claim, manifests.replica(name, APP, **rule))
        self.apply(agent, FIRST)
        self.await_running(FIRST)
        trials._raise_levels(self)
        agent.pump()
        agent.commit(*versions.create_history(PROJECT, agent.snapshot), who="person")
        self.ledger.passed.add(FIRST)
        self.ledger.undone_by_hand.add(SECOND)
        self.write()
        self.net.run(PASS_S)
        self.write()

    def apply(self, agent: Agent, image: str) -> None:
        self.note(f"a person applies {image} on {agent.name}")
        self.operators.apply(agent, _of_project(self.shape.manifest(image)))

    def point(self) -> str:
        (point,) = self.spare.agent.snapshot.list(RestorePoint)
        return point.key.name

    def write(self) -> None:
        for machine in self.staying:
            for box in list(machine.containers.values()):
                self.data.write(machine, box)

    def await_running(self, image: str, on: Machine | None = None) -> None:
        def runs() -> bool:
            return self.running() == [image] and (on is None or bool(on.containers))

        self.await_(runs, f"{image} does not run")

    def kill(self, machine: Machine) -> None:
        self.stop(machine, power=True)
        self.net.run(SEEN_S)

    def fail_over(self, dead: Machine, on: Machine) -> None:
        """Run the command, and again if an accident interrupts it."""
        for _ in range(12):
            if on.agent:
                result = terminal.run(
                    on.agent, f"edgek node failover {dead.name} --yes --timeout 30s"
                )
                if not result.failure or "has failed over, but" in result.failure:
                    return
            self.net.run(SEEN_S)
        raise Broken(f"trial: the failover does not end: {result}")

    def problems(self, machine: Machine) -> list[Cause]:
        agent = machine.agent
        agent.pump()
        snapshot = agent.snapshot
        every = behaviours.candidates(snapshot)
        verdicts = [(obj.key, behaviours.settled(obj, snapshot, agent.wall())) for obj in every]
        return [c for c in summary_of(verdicts, snapshot).causes if c.state == UNSETTLED]

    def end(self, image: str = FIRST) -> None:
        """The dead host returns. It must leave the data where it is, and get its replicas."""
        self.calm()
        self.net.run(PASS_S)
        expect(self.running() == [image] and bool(self.spare.containers), "it does not run on")
        snapshot = self.spare.agent.snapshot
        for replica in snapshot.list(VolumeReplica):
            copy = replica.status.copy
            expect(copy is not None and copy.node != self.spare.name, f"no new copy: {copy}")
        for member in snapshot.list(Member):
            is_left = failovers.is_off(member) or any(failovers.orders_of(member))
            expect(not is_left, f"{member.key.name} keeps a record of the failover")

    def _repair(self) -> str:
        agent = self.agents[0]
        for claim in agent.snapshot.list(PersistentVolumeClaim):
            self.data.shown(claim)
        return super(UpdateWorld, self)._repair()


def _of_project(doc: Doc) -> Doc:
    doc["metadata"]["labels"] |= {COMPOSE_PROJECT: PROJECT, COMPOSE_SERVICE: APP}
    return doc


def dead_host(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """The project goes on from its replicas. Return the number of steps."""
    world.kill(world.home)
    steps = trials.plan_accident(world, accident, at)
    world.fail_over(world.home, world.spare)
    world.await_running(FIRST, world.spare)
    world.on_step = None
    world.net.run(trials.AWAY_S[-1] + SEEN_S)
    world.end()
    return len(steps)


def into_its_folders(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """As `dead_host`, with a prepared home. No pod starts before the data is in the folders."""
    mounted = world.data.mounted

    def checked(agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        expect(volume.is_folder(), f"{agent.name} starts a pod on an ordinary volume")
        mounted(agent, mount, volume)

    world.data.mounted = checked
    with mock.patch.object(homes, "prepare", return_value={PROJECT: (None, [])}):
        count = dead_host(world, accident, at)
    for claim in world.spare.agent.snapshot.list(PersistentVolumeClaim):
        node = claim.metadata.annotations[FOLDER_NODE]
        expect(node == world.spare.name, f"the home of {claim.key.name} is {node}")
    return count


def there_and_back(world: FailoverWorld) -> None:
    """The plan of a second failover knows that the first host's stale folders are the project's."""
    world.kill(world.home)
    with mock.patch.object(homes, "prepare", return_value={PROJECT: (None, [])}):
        world.fail_over(world.home, world.spare)
    world.start(world.home)
    world.net.run(2 * PASS_S)
    world.kill(world.spare)
    command = f"edgek node failover {world.spare.name} --dry-run -o json"
    (item,) = json.loads(terminal.run(world.home.agent, command).output)["projects"]
    expect([claim["returns"] for claim in item["claims"]] == [True, True], f"it plans {item}")
    world.stop(world.home, power=True)
    world.start(world.home)
    world.net.run(SEEN_S)
    world.fail_over(world.spare, world.home)
    said = " ".join(cause.reason for cause in world.problems(world.home))
    expect(" or earlier" in said, f"a boot passes for the time of the death: {said}")
    expect(f"{world.spare.name} went silent" not in said, f"the loss has a false time: {said}")
    moved = terminal.run(world.home.agent, f"edgek project move {PROJECT} {world.home.name} --yes")
    expect("Only it has the writes" in moved.output, f"the move hides a loss: {moved}")
    expect(not moved.failure and "goes to the trash" in moved.output, f"the move gives {moved}")


def all_move_back(world: FailoverWorld) -> None:
    """One command brings the project back. It does not undo a later move by a person."""
    home, spare = world.home, world.spare
    command = f"edgek project move --back {home.name}"

    def is_advised() -> bool:
        snapshot = home.agent.snapshot
        verdict = behaviours.settled(snapshot.get(Node, "", home.name), snapshot, home.agent.wall())
        return any(command in warning.remedy for warning in verdict.warnings)

    world.kill(home)
    with mock.patch.object(homes, "prepare", return_value={PROJECT: (None, [])}):
        world.fail_over(home, spare)
    early = terminal.run(spare.agent, f"{command} --yes")
    expect("has not returned" in early.failure, f"an absent host gives {early}")
    world.apply(spare.agent, FIRST)
    world.write()
    world.start(home)
    world.net.run(world.rng.uniform(SEEN_S, 2 * PASS_S))
    expect(is_advised(), "status does not name the command")
    moved = terminal.run(world.rng.choice(world.agents), f"{command} --yes")
    expect(not moved.failure and "the lost writes of" in moved.output, f"the move gives {moved}")
    world.await_running(FIRST, home)
    world.net.run(SEEN_S)
    expect(not is_advised(), "the advice outlasts the move")
    away = terminal.run(home.agent, f"edgek project move {PROJECT} {spare.name} --yes")
    expect(not away.failure and not is_advised(), f"a move passes for a failover: {away}")


def host_returns(world: FailoverWorld, _: Machine) -> None:
    """The dead host boots, and hears nobody for a while."""
    if world.home.agent is None:
        world.start(world.home)
        trials.partition(world, world.home)


def one_cause(world: FailoverWorld) -> None:
    """Status names the command. Afterwards the loss is one cause, and its remedy ends it."""
    refused = terminal.run(world.spare.agent, f"edgek node failover {world.home.name} --yes")
    expect("edgek project move" in refused.failure, f"a reachable host gives {refused}")
    world.kill(world.home)
    (absence,) = world.problems(world.spare)
    command = COMMAND.search(absence.remedy)[1]
    expect("--yes" in terminal.run(world.spare.agent, command).failure, "it does not ask")
    expect(not terminal.run(world.spare.agent, f"{command} --dry-run").failure, "no plan")
    world.net.run(SEEN_S)
    expect(not world.running(), "it fails over without the person's word")
    world.fail_over(world.home, world.spare)
    world.net.run(SEEN_S)
    causes = world.problems(world.spare)
    expect(len(causes) == 2, f"the causes are {causes}")
    (loss,) = (cause for cause in causes if cause.key.kind == PersistentVolumeClaim.KIND)
    for claim in world.spare.agent.snapshot.list(PersistentVolumeClaim):
        world.data.shown(claim)
    terminal.run(world.spare.agent, COMMAND.search(loss.remedy)[1])
    expect(len(world.problems(world.spare)) == 1, "the dismissal does not end the loss")
    world.end()


def alone_after_a_boot(world: FailoverWorld) -> None:
    """The survivor has booted alone. It then leads everything, also after another boot."""
    report = manifests.cron_job("report")
    report["spec"]["suspend"] = True
    world.operators.apply(world.home.agent, report)
    world.net.run(2.0)
    for machine in world.staying:
        world.stop(machine, power=True)
    world.start(world.spare)
    world.net.run(SEEN_S)
    world.fail_over(world.home, world.spare)
    world.stop(world.spare, power=True)
    world.start(world.spare)
    world.await_(lambda: any(box.mounts for box in world.spare.containers.values()), "it waits")
    agent = world.spare.agent
    (cron,) = agent.snapshot.list(CronJob)
    expect(home_of(cron, agent.snapshot) == agent.name, "the CronJob waits for the dead host")
    world.operators.delete(agent, cron)
    world.net.run(SEEN_S)
    taken = terminal.run(agent, f"edgek project snapshot {PROJECT}")
    expect(not taken.failure, taken.failure)
    restored = terminal.run(agent, f"edgek project restore {PROJECT} {world.point()} --yes")
    expect(not restored.failure, restored.failure)
    world.apply(agent, SECOND)
    trials._await_outcome(world, SECOND)
    world.end(SECOND)


def dead_spare(world: FailoverWorld) -> None:
    """The project's host boots alone, and waits until the person follows its advice."""
    for machine in world.staying:
        world.stop(machine, power=True)
    world.start(world.home)
    world.net.run(SEEN_S)
    expect(not world.running(), "it starts although the spare may have promoted its replicas")
    command = f"edgek node failover {world.spare.name}"
    expect(command in advice(world.home.agent), f"it advises {advice(world.home.agent)}")
    world.fail_over(world.spare, world.home)
    world.await_running(FIRST, world.home)
    world.stop(world.home, power=True)
    world.start(world.home)
    world.await_running(FIRST, world.home)
    world.calm()
    for machine in world.staying:
        world.stop(machine, power=True)
    world.start(world.home)
    world.net.run(SEEN_S)
    expect(not world.running(), "the person's word outlasts the return of the spare")


def during_an_update(world: FailoverWorld) -> None:
    """The host dies while a new version is on probation, and the earlier one comes back."""
    world.apply(world.home.agent, SECOND)
    world.await_running(SECOND)
    world.write()
    world.kill(world.home)
    expect(bool(project_attempts.open_updates(PROJECT, world.spare.agent.snapshot)), "it passed")
    world.fail_over(world.home, world.spare)
    expect(world.running() == [FIRST], f"{world.running()} runs")
    expect(not project_attempts.open_updates(PROJECT, world.spare.agent.snapshot), "it is open")
    world.end()


def only_cut_off(world: FailoverWorld) -> None:
    """The person is wrong: the host runs on, writes, and lets its update pass. That is void."""
    world.apply(world.home.agent, SECOND)
    world.await_running(SECOND)
    world.people.part([world.home])
    world.net.run(SEEN_S)
    world.fail_over(world.home, world.spare)
    world.await_(lambda: SECOND in world.ledger.passed, "the update does not pass there")
    world.write()
    world.end()


def by_itself(world: FailoverWorld) -> None:
    """With autoPromote, no host ever has only one of the claims."""
    snapshot = world.spare.agent.snapshot

    def nodes() -> set[str]:
        every = snapshot.list(PersistentVolumeClaim)
        return {claims.volume_of(claim, snapshot).node() for claim in every}

    for machine in world.staying:
        machine.sync_s = 0.3
    world.stop(world.home, power=True)
    world.net.run(2 * PASS_S, until=lambda: nodes() != {world.home.name})
    expect(nodes() == {world.spare.name}, f"the claims are on {nodes()}")
    world.await_running(FIRST, world.spare)
    world.end()


def damaged_replica(world: FailoverWorld) -> None:
    """autoPromote waits while one replica is damaged, also after a restart, until a person says."""
    home, spare = world.home, world.spare
    world.stop(home, power=True)
    copies = (path for path, _ in drive.contents(spare.drive.home) if "/replica-" in path)
    damaged = world.rng.choice(sorted({Path(path).parents[1] for path in copies}))
    for data in damaged.glob("*/data"):
        (data / STRAY).touch()
    command = f"edgek node failover {home.name}"
    for _ in range(2):
        world.net.run(PASS_S)
        expect(not any(m.containers for m in world.staying), "a damaged replica is served")
        told = [cause for cause in world.problems(spare) if f"'{STRAY}'" in cause.reason]
        expect(len(told) == 1 and command in told[0].remedy, f"it says {world.problems(spare)}")
        world.stop(spare, power=True)
        world.start(spare)
        world.net.run(SEEN_S)
    refused = terminal.run(spare.agent, f"{command} --yes")
    expect(f"'{STRAY}'" in refused.failure and not spare.containers, f"--yes gives {refused}")
    terminal.run(spare.agent, command, Keyboard(lambda: "y"))
    world.await_running(FIRST, spare)
    world.end()


def run(seed: int, site: str, trial: Callable, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = FailoverWorld(seed, site)
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
