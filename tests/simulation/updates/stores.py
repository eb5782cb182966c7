"""The project of `failovers.py`, with a backup. It is restored from a replica or from that backup,
and brought back when its host is lost. All checks of that file apply."""

from __future__ import annotations

import json
from collections.abc import Callable

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.client.failure import Failure
from edgek.cluster.cache import claims
from edgek.procedures.restore import bring_back
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.keepers import COMMAND
from tests.simulation.storage.site import WithBackups
from tests.simulation.storage.tasks import Patched
from tests.simulation.storage.trials import PASS_S
from tests.simulation.updates import trials
from tests.simulation.updates.failovers import PROJECT, SECOND, FailoverWorld, host_returns
from tests.simulation.updates.world import FIRST

RESTORE = f"edgek project restore {PROJECT}"
ATTEMPTS_MAX = 12


class StoresWorld(FailoverWorld, WithBackups):
    def set_up(self) -> None:
        super().set_up()
        self.saved = self.content()  # The backup has at least these writes.
        self.schedule_backups()
        self.back_up(self.home.agent)
        self.net.run(PASS_S)
        self.backup = self.newest("backup", self.spare)

    def newest(self, store: str, on: Machine) -> str:
        history = terminal.run(on.agent, f"edgek project history {PROJECT} -o json")
        items = json.loads(history.output)["otherItems"]
        names = [item["name"] for item in items if item["store"] == store]
        expect(bool(names), f"there is no {store}")
        return names[-1]

    def content(self) -> set[int]:
        """Return the writes that the project's claims have."""
        snapshot = self.agents[0].snapshot
        found = set[int]()
        for claim in snapshot.list(PersistentVolumeClaim):
            volume = claims.volume_of(claim, snapshot)
            found |= drive.read(self.machines[volume.node()].drive.real(volume.path()))
        return found

    def write_more(self) -> set[int]:
        first = len(self.data.writes)
        self.write()
        return set(range(first, len(self.data.writes)))

    def insist(self, on: Machine, command: str) -> terminal.Result:
        """Run a command, and again if an accident interrupts it."""
        for _ in range(ATTEMPTS_MAX):
            if on.agent:
                result = terminal.run(on.agent, f"{command} --yes --timeout 60s")
                if not result.failure:
                    return result
            self.net.run(SEEN_S)
        raise Broken(f"trial: `{command}` does not end: {result}")

    def expect_backup(self, later: set[int]) -> None:
        found = self.content()
        expect(self.saved <= found, "the project lacks writes that the backup has")
        expect(not later & found, "the project has writes from after the backup")

    def expect_new_backup(self) -> None:
        """The restore has started a run, which has pushed out no earlier backup."""

        def has_one() -> bool:
            newest = self.repository.points()[-1]
            return newest.complete and "extra" in newest.saved.tags

        self.net.run(600, until=has_one)
        expect(has_one(), "the newest backup is from before the restore")
        restored = self.repository.points()[-1].saved.all("restored")
        expect(restored == [PROJECT], f"the newest backup follows a restore of {restored}")
        names = {f"backup-{point.saved.id}" for point in self.repository.points()}
        expect(self.backup in names, "the backup from before the restore is gone")

    def after_accident(self) -> None:
        self.on_step = None
        self.net.run(trials.AWAY_S[-1] + SEEN_S)


def from_a_backup(world: StoresWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Another host asks for it, after an update. Return the number of steps."""
    world.apply(world.home.agent, SECOND)
    trials._await_outcome(world, SECOND)
    later = world.write_more()
    steps = trials.plan_accident(world, accident, at)
    world.insist(world.spare, f"{RESTORE} {world.backup}")
    world.after_accident()
    world.await_running(FIRST, world.home)
    world.expect_backup(later)
    world.calm()
    world.expect_new_backup()
    return len(steps)


def from_a_replica(world: StoresWorld, accident: Callable | None = None, at: int = 0) -> int:
    replica = world.newest("replica", world.home)
    later = world.write_more()
    steps = trials.plan_accident(world, accident, at)
    world.insist(world.home, f"{RESTORE} {replica}")
    world.after_accident()
    world.await_running(FIRST, world.home)
    expect(world.saved <= world.content(), "the project lacks writes that the replica has")
    expect(bool(accident) or not later & world.content(), "nothing was rewound")
    world.calm()
    world.expect_new_backup()
    return len(steps)


def backup_of_an_undone_version(world: StoresWorld) -> None:
    """The host dies right after an undo, so the newest backup has the version that was undone."""
    world.apply(world.home.agent, SECOND)
    trials._await_outcome(world, SECOND)
    later = world.write_more()
    world.back_up(world.home.agent)
    world.net.run(PASS_S)
    suspend = """--type merge -p '{"spec": {"suspend": true}}'"""
    for schedule in world.home.agent.snapshot.list(BackupSchedule):
        terminal.run(world.home.agent, f"edgek patch backupschedule/{schedule.key.name} {suspend}")
    undone = world.newest("backup", world.spare)
    world.insist(world.spare, f"{RESTORE} --before-update")
    world.kill(world.home)
    history = terminal.run(world.spare.agent, f"edgek project history {PROJECT} -o json")
    standings = {
        item["name"]: item["standing"] for item in json.loads(history.output)["otherItems"]
    }
    expect(standings[undone] == "TakenBack", f"the spare has these standings: {standings}")
    expect(standings[world.backup] == "Good", f"the spare has these standings: {standings}")
    world.insist(world.spare, f"{RESTORE} {world.backup} --force")
    world.await_running(FIRST, world.spare)
    world.expect_backup(later)


def lost_host(world: StoresWorld, accident: Callable | None = None, at: int = 0) -> int:
    """The project comes back on the spare with the backup's version. Then its host returns."""
    world.apply(world.home.agent, SECOND)
    trials._await_outcome(world, SECOND)
    later = world.write_more()
    world.kill(world.home)
    refused = terminal.run(world.spare.agent, f"{RESTORE} {world.backup} --yes")
    expect("may still run" in refused.failure, f"without the person's word: {refused}")
    steps = trials.plan_accident(world, accident, at)
    restored = world.insist(world.spare, f"{RESTORE} {world.backup} --force")
    world.after_accident()
    if accident is host_returns and "The present is saved" in restored.output:
        _expect_restored_at_home(world, later)
        return len(steps)
    world.await_running(FIRST, world.spare)
    world.expect_backup(later)
    snapshot = world.spare.agent.snapshot
    for claim in snapshot.list(PersistentVolumeClaim):
        expect(claims.volume_of(claim, snapshot).is_folder(), f"{claim.key.name} has no folder")
    world.end()
    world.expect_backup(later)
    return len(steps)


def _expect_restored_at_home(world: StoresWorld, later: set[int]) -> None:
    """The host returned before the switch, so the repeated command was an ordinary restore."""
    world.await_running(FIRST, world.home)
    world.expect_backup(later)
    (rewound,) = world.problems(world.spare)
    _dismiss, undo = (found[1] for found in COMMAND.finditer(rewound.remedy))
    world.insist(world.spare, undo)
    world.await_running(SECOND, world.home)
    expect(bool(later) and later <= world.content(), "the undo lacks the host's last writes")
    world.calm()


def backup_before_a_failover(world: StoresWorld) -> None:
    """The backup is newer than the replica, and the person follows the failover's plan."""
    agent = world.home.agent
    for replica in agent.snapshot.list(VolumeReplica):
        change = """--type merge -p '{"spec": {"interval": "1h"}}'"""
        done = terminal.run(agent, f"edgek patch volumereplica/{replica.key.name} {change}")
        expect(not done.failure, done.failure)
    world.net.run(PASS_S)
    newest = world.write_more()
    world.back_up(agent)
    world.net.run(PASS_S)
    world.kill(world.home)
    failover = f"edgek node failover {world.home.name} --dry-run"
    plan = terminal.run(world.spare.agent, failover).output
    expect(f"first run: {RESTORE} POINT" in plan, f"the plan hides the backup: {plan}")
    world.insist(world.spare, f"{RESTORE} {world.newest('backup', world.spare)} --force")
    world.fail_over(world.home, world.spare)
    world.await_running(FIRST, world.spare)
    expect(bool(newest) and newest <= world.content(), "it lacks writes that the backup has")
    world.calm()


def interrupted(world: StoresWorld) -> None:
    """The command is lost after the switch. The next one keeps what was written since."""
    world.kill(world.home)
    command = f"{RESTORE} {world.backup} --force"
    with Patched([(bring_back, "_make_home", _interrupt)]):
        expect(bool(terminal.run(world.spare.agent, f"{command} --yes").failure), "it has ended")
    world.await_running(FIRST, world.spare)
    newest = world.write_more()
    expect("has no home yet" in world.insist(world.spare, command).output, "it starts anew")
    expect(newest <= world.content(), "it was rewound once more")
    again = terminal.run(world.spare.agent, f"{command} --dry-run").output
    expect("is rewound" in again, f"with its home, the plan is: {again}")
    world.end()


def _interrupt(*_: object) -> None:
    raise Failure("interrupted")


def point_left_behind(world: StoresWorld) -> None:
    """A local point stays on the former host, and the refusal's remedy leads to it."""
    expect(not terminal.run(world.home.agent, f"edgek project snapshot {PROJECT}").failure, "none")
    world.net.run(SEEN_S)
    command = f"{RESTORE} {world.point()}"
    later = world.write_more()
    world.insist(world.home, f"edgek project move {PROJECT} {world.spare.name}")
    world.kill(world.home)
    refused = terminal.run(world.spare.agent, f"{command} --yes").failure
    expect("which is unreachable" in refused and "failover" not in refused, refused)
    world.start(world.home)
    world.net.run(SEEN_S)
    refused = terminal.run(world.spare.agent, f"{command} --yes").failure
    world.insist(world.spare, COMMAND.search(refused)[1])
    world.insist(world.spare, command)
    world.expect_backup(later)
    world.calm()


def run(seed: int, site: str, trial: Callable, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = StoresWorld(seed, site)
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
