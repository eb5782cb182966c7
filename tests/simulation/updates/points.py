"""The project of `group.py` with a history, so that it takes restore points and goes back to them.

    one instant  whenever a pod runs, all claims together are as they once were
    old data     no version runs on what a later one wrote
    new data     no version runs on data from which its writes were rewound

The checks of every cluster apply too, so rewound writes must be reported, and kept in a point.
"""

from __future__ import annotations

import copy
import itertools
import json
import os
import shlex
import shutil
from collections.abc import Callable
from pathlib import Path

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import BEFORE_RESTORE, BEFORE_UPDATE, RestorePoint
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_SERVICE
from edgek.api.stored.point_requests import DONE, REFUSED, PointRequest
from edgek.controllers.runtime.writes import edit
from edgek.controllers.storage import losses
from edgek.projects.updates import history
from edgek.projects.updates.attempts import groups, project_attempts, rewind_limits
from edgek.projects.updates.leaders.group_leader import STARTING_S
from edgek.projects.updates.points import point_requests
from edgek.projects.updates.records import versions
from edgek.util.classes import evolve
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.manifests import Doc
from tests.simulation.cluster.pods import Container
from tests.simulation.cluster.stateful_trials import expect
from tests.simulation.cluster.world import small_limits
from tests.simulation.commands.shell import Keyboard
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.data import Data, Mount
from tests.simulation.storage.keepers import COMMAND
from tests.simulation.storage.workers import STRAY
from tests.simulation.updates import trials
from tests.simulation.updates.group import DB, GroupWorld, ProjectData, version_of
from tests.simulation.updates.world import APP, FIRST

PROJECT = "default"
SECOND = "sound:2"
# These shapes are as FILES, but a Compose project without a rollback rule.
COMPOSE, ONE_HOST = "compose", "one-host"
DB_LEADS = "db-leads"  # as COMPOSE, with the database on the host that leads the updates
NO_HISTORY = "no-history"  # as ONE_HOST, before the project's first apply at level 5


class PointData(ProjectData):
    def __init__(self, world: PointWorld) -> None:
        super().__init__(world)
        self._directories: dict[str, str] = {}  # by claim uid
        self._held: dict[str, set[int]] = {}  # what was last read there
        self._states = {frozenset[int]()}  # all that the claims have ever held together
        self.is_mixed = False  # A person has restored a point that lacks a claim.
        self.is_discarded = False  # A person has asked for a restore that keeps no later write.

    def _outside(self, around: str, tree: str) -> set[int]:
        return set(range(len(self.writes))) if self.is_discarded else super()._outside(around, tree)

    def present(self) -> frozenset[int]:
        """Return the writes that the claims hold now. A move changes none of them."""
        for uid, directory in self._directories.items():
            if os.path.isdir(directory):
                self._held[uid] = drive.read(directory)
        return frozenset().union(*self._held.values())

    def removed_by_hand(self, folder: str) -> None:
        """A person removes a folder, whose pods run on."""
        self.present()
        self.destroying(folder)
        shutil.rmtree(folder)
        self._held |= {uid: set() for uid, path in self._directories.items() if path == folder}
        self._states.add(self.present())

    def mounted(self, agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        self._directories[mount.claim_uid] = agent.machine.drive.real(mount.path)
        if self.world.was_rewound():
            self._expected[mount.volume] &= self.present()
        Data.mounted(self, agent, mount, volume)

    def write(self, machine: Machine, box: Container) -> None:
        if box.mounts:
            self.check()
        super().write(machine, box)
        if box.mounts:
            self._states.add(self.present())

    def check(self) -> None:
        present = self.present()
        if present not in self._states and not self.is_mixed:
            raise Broken(f"one instant: a pod runs on the writes {sorted(present)}")
        newest = max((self.formats[number] for number in present), default=0)
        for version in {version_of(box.pod) for _, box in self._boxes()} - {0}:
            if version < newest:
                raise Broken(f"old data: {version} runs on what {newest} wrote")
            if version > newest and version in self.formats:
                raise Broken(f"new data: {version} runs although its writes were rewound")


class PointWorld(GroupWorld):
    DATA = PointData

    def __init__(self, seed: int, shape: str) -> None:
        self.is_on_one_host = shape in (ONE_HOST, NO_HISTORY)
        self.begins_history = shape != NO_HISTORY
        self.is_compose = shape in (COMPOSE, ONE_HOST, DB_LEADS, NO_HISTORY)
        self.database_leads = shape == DB_LEADS
        self.is_down = False
        self.image = FIRST  # the one in the person's file
        self._ids = itertools.count()
        super().__init__(seed, shape)

    def choose_hosts(self) -> list[str]:
        names = super().choose_hosts()
        if self.database_leads:
            return sorted(names)
        return names[:1] * 3 if self.is_on_one_host else names

    def adapted(self, policy: Doc) -> Doc:
        if self.is_compose:
            policy["metadata"]["name"] = groups.COMPOSE_POLICY
            del policy["spec"]["rollback"]
        return policy

    def _placed(self, doc: Doc) -> Doc:
        if self.is_compose:
            labels = {COMPOSE_PROJECT: PROJECT, COMPOSE_SERVICE: doc["metadata"]["name"]}
            doc["metadata"]["labels"] = doc["metadata"].get("labels", {}) | labels
        return super()._placed(doc)

    def apply(self, agent: Agent, image: str) -> None:
        self.image = image
        super().apply(agent, image)

    def set_up(self) -> None:
        super().set_up()
        agent = trials._raise_levels(self)
        agent.pump()
        if self.begins_history:
            agent.commit(*versions.create_history(PROJECT, agent.snapshot), who="person")
        self.net.run(5.0)

    def _repair(self) -> str:
        """A person reads about the rewound writes, and accepts their loss."""
        agent = self.agents[0]
        rewound = list(filter(losses.of, agent.snapshot.list(PersistentVolumeClaim)))
        if not rewound:
            return super()._repair()
        for claim in rewound:
            self.data.shown(claim)
        return f"just dismissed: {terminal.run(agent, f'edgek project dismiss {PROJECT}')}"

    def points(self, reason: str) -> list[str]:
        """Return the names of the points with this reason that any agent knows, oldest first."""
        points = (point for agent in self.agents for point in agent.snapshot.list(RestorePoint))
        return sorted({point.key.name for point in points if point.spec.reason == reason})

    def was_rewound(self) -> bool:
        attempts = (project_attempts.last(PROJECT, agent.snapshot) for agent in self.agents)
        return any(attempt and attempt.group.gaps for attempt in attempts)

    def ask(self, target: str = "", *, discards: bool = False) -> str:
        """Ask on any host for a restore of `target`, or else a snapshot. Return its id."""
        self.await_(lambda: len(self.agents) == len(self.staying), "a host stays off")
        agent = self.rng.choice(self.agents)
        agent.pump()
        own = history.of(PROJECT, agent.snapshot)
        id = str(next(self._ids))
        self.note(f"a person on {agent.name} asks for {target or 'a snapshot'}")
        if target:
            writes = point_requests.ask_restore(own, id, agent.wall(), target, discards=discards)
            agent.commit(*writes, who="person")
        else:
            agent.commit(*point_requests.ask_snapshot(own, id, agent.wall()), who="person")
        agent.pump()
        return id

    def outcome(self, id: str) -> PointRequest:
        """Wait until the request has ended, and return it."""

        def ended() -> list[PointRequest]:
            states = (point_requests.state_of(PROJECT, id, a.snapshot) for a in self.agents)
            return [state.request for state in states if state and state.request.outcome]

        self.await_(lambda: bool(ended()), f"the request {id} does not end")
        return ended()[0]

    def insist(self, target: str = "") -> str:
        """Ask as `ask` does, and once more if an accident has the request refused, which must
        change nothing. Return the point that was taken."""
        before = self.data.present()
        request = self.outcome(self.ask(target))
        if request.outcome == REFUSED:
            expect("unreachable" in request.problem, f"it is refused: {request}")
            self.net.run(trials.AWAY_S[-1] + 30.0)
            expect(before <= self.data.present(), "a refused request has rewound writes")
            request = self.outcome(self.ask(target))
        expect(request.outcome == DONE, f"it is refused again: {request}")
        return request.point

    def await_running(self, image: str) -> None:
        self.await_(
            lambda: not self.is_down and self.running() == [image] * 2, f"{image} does not run"
        )

    def update(self) -> str:
        """Start the second version, which a person will undo. Return the point before it."""
        self.apply(self.agents[0], SECOND)
        self.ledger.undone_by_hand.add(SECOND)
        self.await_running(SECOND)
        return self.points(BEFORE_UPDATE)[-1]


def down_and_up(world: PointWorld, machine: Machine) -> None:
    """A person deletes all but the claims, as `edgek delete -f` does, and applies again."""
    agent = machine.agent
    agent.pump()
    world.note("a person takes the project down")
    world.is_down = True
    for obj in (*groups.workloads(PROJECT, agent.snapshot), *agent.snapshot.list(WorkloadPolicy)):
        world.operators.delete(agent, obj)

    def up() -> None:
        world.operators.apply(agent, *world.unchanging)
        world.apply(agent, world.image)
        world.is_down = False

    world.net.after(world.rng.choice(trials.AWAY_S), up)


def stop_and_start(world: PointWorld, machine: Machine) -> None:
    """A person stops the project, and starts it again later."""

    def scale(replicas: int) -> None:
        agent = machine.agent
        agent.pump()
        world.note(f"a person scales the project to {replicas}")
        for workload in groups.workloads(PROJECT, agent.snapshot):
            scaled = evolve(workload, spec=evolve(workload.spec, replicas=replicas))
            agent.commit(*edit(workload, scaled), who="person")
        agent.pump()
        world.is_down = not replicas

    scale(0)
    world.net.after(world.rng.choice(trials.AWAY_S), lambda: scale(1))


def there_and_back(world: PointWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Restore the point before a passed update, and undo that. Return the number of steps."""
    before_update = world.update()
    trials._await_outcome(world, SECOND)
    written = world.data.present()
    steps = trials.plan_accident(world, accident, at)
    saved = world.insist(before_update)
    world.await_running(FIRST)
    world.on_step = None
    world.insist(saved)
    world.await_running(SECOND)
    expect(written <= world.data.present(), "the undo of the restore lacks writes")
    world.calm()
    return len(steps)


def removed_folder(world: PointWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Restore a point after the application's folder was removed, and undo that. The database
    then has all its writes again, and the folder keeps its own. Return the number of steps."""
    point = world.insist()
    world.net.run(60.0)
    folder = world.machines[world.hosts[APP]].drive.real(f"{drive.FOLDERS}/{APP}")
    world.data.removed_by_hand(folder)
    in_database = world.data.present()
    steps = trials.plan_accident(world, accident, at)
    saved = world.insist(point)
    world.await_running(FIRST)
    world.on_step = None
    world.net.run(trials.AWAY_S[-1] + 30.0)
    in_folder = drive.read(folder)
    expect(min(in_folder) < max(in_database), "the folder lacks what the point has")
    expect(not in_database <= world.data.present(), "the database was not rewound")
    spec = world.agents[0].snapshot.get(RestorePoint, PROJECT, saved).spec
    expect(spec.lacks == (APP,), f"the point of the present lacks {spec.lacks}")

    world.data.is_mixed = True
    world.insist(saved)
    world.await_running(FIRST)
    expect(in_database <= world.data.present(), "the undo of the restore lacks writes")
    expect(in_folder <= drive.read(folder), "the undo has rewound the folder")
    world.calm()
    return len(steps)


def slow_stop(world: PointWorld, unsaved: str) -> None:
    """The application is slow to stop for a restore that does not save its folder, because that
    is "removed" or "discarded". The database must not be rewound meanwhile."""
    point = world.insist()
    world.net.run(60.0)
    machine = world.machines[world.hosts[APP]]
    world.data.is_discarded = unsaved == "discarded"
    if unsaved == "removed":
        world.data.removed_by_hand(machine.drive.real(f"{drive.FOLDERS}/{APP}"))
    before = world.data.present()
    world.slow_to_stop = APP
    request = world.outcome(world.ask(point, discards=world.data.is_discarded))
    expect(request.outcome == DONE, f"it ends as {request}")
    world.await_running(FIRST)
    expect(not before <= world.data.present(), "nothing was rewound")


def snapshot_by_hand(world: PointWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Take a point and go back to it twice. Return the number of the snapshot's steps."""
    earlier = world.data.present()
    steps = trials.plan_accident(world, accident, at)
    point = world.insist()
    world.on_step = None
    first_later = len(world.data.writes)
    for _ in range(2):
        world.net.run(60.0)
        later = set(range(first_later, len(world.data.writes)))
        world.insist(point)
        world.await_running(FIRST)
        expect(earlier <= world.data.present(), "the point lacks earlier writes")
        expect(later.isdisjoint(world.data.present()), "later writes are left")
    world.calm()
    return len(steps)


def failed_update(world: PointWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Let an update roll back by itself. Return the number of steps."""
    broken = "serves-and-crashes:2"
    steps = trials.plan_accident(world, accident, at)
    world.apply(world.rng.choice(world.agents), broken)
    _await_rollback(world, FIRST, may_need_person=accident is not None)
    return len(steps)


def damaged_point(world: PointWorld) -> None:
    """A rollback to a damaged point waits and names the file, until a person lets it go on."""
    world.apply(world.agents[0], "serves-and-crashes:2")
    world.await_(lambda: bool(world.points(BEFORE_UPDATE)), "no point is taken")
    point = world.points(BEFORE_UPDATE)[-1]
    copies = sorted(path for path, _ in drive.contents(world.directory) if point in path)
    Path(world.rng.choice(copies), STRAY).touch()
    world.net.run(300.0)
    expect(not world.was_rewound(), "it went back to a damaged point")
    command = f"edgek project restore {PROJECT} {point}"
    said = terminal.run(world.agents[0], "edgek status").output
    expect(f"'{STRAY}'" in said and f"`{command}` in a terminal" in said, f"status says {said}")
    refused = terminal.run(world.agents[0], f"{command} --yes")
    expect(f"'{STRAY}'" in refused.failure, f"--yes gives {refused}")
    agreed = terminal.run(world.rng.choice(world.agents), command, Keyboard(lambda: "y"))
    expect(not agreed.failure, f"a person gets {agreed}")
    world.await_running(FIRST)
    giving_up = f"edgek project delete-point {PROJECT} {point}"
    said = terminal.run(world.agents[0], "edgek status").output
    expect(giving_up in said, f"status says {said}")
    deleted = terminal.run(world.agents[0], f"{giving_up} --yes")
    expect(not deleted.failure, f"a person gets {deleted}")
    _await_rollback(world, FIRST, may_need_person=False)


def _await_rollback(world: PointWorld, good: str, *, may_need_person: bool) -> None:
    """Wait until the good version is back, and put it into the file again.

    After an accident during the probation, edgek leaves the restore to a person."""

    def is_left_to_a_person() -> bool:
        histories = (history.of(PROJECT, agent.snapshot) for agent in world.agents)
        return any(rewind_limits.NO_REWIND in own.metadata.annotations for own in histories)

    world.await_(lambda: world.was_rewound() or is_left_to_a_person(), "it is not rolled back")
    if not world.was_rewound():
        expect(may_need_person, "it is not rolled back by itself")
        world.insist(world.points(BEFORE_UPDATE)[-1])
    world.await_running(good)
    world.on_step = None
    world.net.run(trials.AWAY_S[-1] + 30.0)
    expect(len(world.points(BEFORE_RESTORE)) == 1, "the rewound data is not in exactly one point")
    world.apply(world.agents[0], good)
    world.calm()


def second_upgrade(world: PointWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Ask for a crashing version while a sound one is on probation. Return the number of steps.

    The accident comes once the sound one has passed, since it could rightly prevent that."""
    world.apply(world.agents[0], SECOND)
    world.await_running(SECOND)
    world.net.run(world.rng.uniform(2.0, 15.0))
    expect(SECOND not in world.ledger.passed, "the probation has ended too early for this trial")
    written = world.data.present()
    world.apply(world.rng.choice(world.agents), "serves-and-crashes:3")
    world.await_(lambda: SECOND in world.ledger.passed, "the first upgrade does not pass")
    steps = trials.plan_accident(world, accident, at)
    _await_rollback(world, SECOND, may_need_person=accident is not None)
    expect(written <= world.data.present(), "the writes under the first upgrade are rewound")
    return len(steps)


def restore_on_probation(world: PointWorld) -> None:
    """A person takes a point during the probation, goes back before it, and then to that point."""
    before_update = world.update()
    on_probation = world.insist()
    expect(SECOND not in world.ledger.passed, "the probation has ended too early for this trial")
    world.insist(before_update)
    world.await_running(FIRST)
    world.insist(on_probation)
    world.await_running(SECOND)
    world.calm()


def database_runs_on(world: PointWorld) -> None:
    """Neither an update of the other members nor a snapshot stops the database."""
    containers = world.machines[world.hosts[DB]].containers
    (database,) = (box for box in containers.values() if version_of(box.pod) == 0)
    world.update()
    world.insist()
    expect(containers.get(database.uid) is database, "the database was restarted")


def present_does_not_fit(world: PointWorld) -> None:
    """One host cannot save its claim, so no host rewinds anything."""
    before_update = world.update()
    trials._await_outcome(world, SECOND)
    written = world.data.present()
    world.machines[world.hosts[DB]].drive.free = 0
    request = world.outcome(world.ask(before_update))
    expect(request.outcome == REFUSED, f"it ends as {request}")
    world.await_running(SECOND)
    expect(written <= world.data.present(), "a refused restore has rewound writes")
    expect(not world.points(BEFORE_RESTORE), "a part of a point is listed")


def slow_host(world: PointWorld) -> None:
    """One host saves and rewinds its claim much later than the other."""
    world.machines[max(world.hosts[DB], world.hosts[APP])].sync_s = 3.0
    point = world.insist()
    world.net.run(60.0)
    world.insist(point)
    world.await_running(FIRST)


def moved_claim(world: PointWorld) -> None:
    """A point is refused after its claim has moved, until the person follows the remedy."""
    agent = world.agents[0]
    database = copy.deepcopy(world.unchanging[1])
    del database["spec"]["template"]["spec"]["nodeSelector"]
    world.operators.apply(agent, database)
    world.net.run(60.0)
    point = world.insist()
    world.net.run(10.0)
    moved = terminal.run(agent, f"edgek volume move data-{DB}-0 {world.hosts[APP]}")
    expect(not moved.failure, moved.failure)
    world.net.run(60.0)
    request = world.outcome(world.ask(point))
    expect(request.outcome == REFUSED, f"it ends as {request}")
    back = terminal.run(agent, COMMAND.search(request.remedy)[1])
    expect(not back.failure, back.failure)
    world.net.run(10.0)
    world.insist(point)
    world.await_running(FIRST)


def skipped_host(world: PointWorld, returns_after_s: float) -> None:
    """An edit waits for the database's host, which would lead it, until a person leaves its data
    out. That host then returns."""
    lone = world.machines[world.hosts[DB]]
    home = world.machines[world.hosts[APP]].agent
    world.people.part([lone])
    world.net.run(30.0)
    world.apply(home, SECOND)
    world.net.run(3 * STARTING_S)
    expect(2 not in world.data.began, "the new version has started without its database's copy")
    _take_step(home, "--once")
    world.net.run(returns_after_s)
    has_gone_ahead = bool(world.points(BEFORE_UPDATE))
    expect(has_gone_ahead or returns_after_s < STARTING_S, "the edit waits for the host")
    world.heal_links()
    trials._await_outcome(world, SECOND)
    points = home.snapshot.list(RestorePoint)
    expect(len(points) == 1, f"the update has {len(points)} points")
    has_database = any(claim.node == lone.name for claim in points[0].spec.claims)
    expect(has_database != bool(points[0].spec.lacks), "the point is wrong about what it lacks")
    world.calm()


def _take_step(agent: Agent, word: str, *more: str) -> None:
    """A person runs the step with this word that `status` names."""
    causes = json.loads(terminal.run(agent, "edgek status -o json").output)["causes"]
    advice = (cause.get("message") or cause["advice"] for cause in causes)
    commands = [step["command"] for each in advice for step in each["steps"]]
    chosen = [command for command in commands if command and word in command]
    expect(bool(chosen), f"status has no step with {word}, but {commands}")
    result = terminal.run(agent, shlex.join([*chosen[0], *more]))
    expect(not result.failure, f"{chosen[0]} fails: {result}")


def no_room(world: PointWorld) -> None:
    """An edit waits while the database's disk has no room for its point, and then goes on."""
    disk = world.machines[world.hosts[DB]].drive
    free, disk.free = disk.free, 1
    world.apply(world.rng.choice(world.agents), SECOND)
    world.net.run(3 * STARTING_S)
    expect(2 not in world.data.began, "the new version has started without its database's copy")
    world.await_running(FIRST)
    disk.free = free
    trials._await_outcome(world, SECOND)
    lacks = [point.spec.lacks for point in world.agents[0].snapshot.list(RestorePoint)]
    expect(lacks == [()], f"the points lack {lacks}")


def old_tag(world: PointWorld, accident: Callable | None = None) -> None:
    """The old version is put back during the probation, and some host has an accident. Neither the
    data nor the version changes until a person restores the point."""
    world.update()
    world.net.run(world.rng.uniform(2.0, 10.0))
    expect(SECOND not in world.ledger.passed, "the probation has ended too early for this trial")
    written = world.data.present()
    world.apply(world.rng.choice(world.agents), FIRST)
    world.net.run(5.0)
    if accident:
        accident(world, world.rng.choice(world.staying))
    world.net.run(trials.AWAY_S[-1] + 3 * STARTING_S)
    expect(written <= world.data.present(), "writes were rewound that nobody chose to rewind")
    world.await_running(SECOND)
    _take_step(world.rng.choice(world.agents), "restore", "--yes")
    world.await_running(FIRST)
    world.calm()


def two_histories(world: PointWorld, lone_is_first: bool) -> None:
    """Each side of a partition creates the history, and the one with the data undoes an update."""
    home = world.machines[world.hosts[DB]].agent
    lone = world.rng.choice([agent for agent in world.agents if agent is not home])
    world.people.part([lone.machine])
    for agent in (lone, home) if lone_is_first else (home, lone):
        world.net.run(30.0)
        agent.commit(*versions.create_history(PROJECT, agent.snapshot), who="person")
        agent.pump()
    world.apply(home, SECOND)
    world.ledger.undone_by_hand.add(SECOND)
    trials._await_outcome(world, SECOND)
    (point,) = world.points(BEFORE_UPDATE)
    own = history.of(PROJECT, home.snapshot)
    home.commit(*point_requests.ask_restore(own, "back", home.wall(), point), who="person")
    home.pump()
    saved = world.outcome("back").point
    world.heal_links()
    world.net.run(120.0)
    world.await_running(FIRST)
    for agent in world.agents:
        names = [image.image for image in history.undone(history.of(PROJECT, agent.snapshot))]
        expect(SECOND in names, f"{agent.name} has {names} as undone")
    world.insist(saved)
    world.await_running(SECOND)
    world.calm()


def run(seed: int, shape: str, trial: Callable, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = PointWorld(seed, shape)
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
