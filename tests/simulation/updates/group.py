"""A simulated project of three members that update as one, each on a host of its own.

The application has a claim and may be broken. The worker has none, and gets a sound image with the
application's number. The database never changes, but whatever it writes is in the format of the
application that runs at that moment, as after a migration.

    old data    a good version never runs while any member runs on what a later, unproven one wrote
    new data    a version never runs while any member runs on data from which its writes were undone
    one moment  a restored claim is as it was at a moment when no member ran

The checks `healthy`, `broken` and `undone` of `world.py` apply too, and those of every cluster.
"""

from __future__ import annotations

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON
from edgek.api.relations.revisions import RESTORE_DATA
from edgek.api.stored import digests, update_record
from edgek.cluster.store.api import Replace
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit
from edgek.controllers.workloads import next_images
from edgek.pods.options import gate
from edgek.status.behaviours import registry as behaviours
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.manifests import Doc
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.pods import FETCH_S, STOP_S, Container
from tests.simulation.cluster.stateful_trials import expect
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive
from tests.simulation.storage.data import Data, Mount
from tests.simulation.updates import trials
from tests.simulation.updates.programs import (
    DEADLINE_S,
    PROBATION_S,
    PROGRAMS,
    Program,
    Programs,
    digest_of,
    image_of,
)
from tests.simulation.updates.world import APP, FIRST, Shape, UpdateWorld

DB, WORKER = "db", "worker"
# With TAGS, no policy has a rule and the tags move. With FILES, the templates change under a rule,
# and the application's claim is a folder that the worker writes to as well.
TAGS, FILES = "tags", "files"
SLOW_STOP_S = (20.0, 30.0)


def version_of(pod: Pod) -> int:
    """Return 0 for the database."""
    return 0 if pod.metadata.labels["app"] == DB else int(image_of(pod).partition(":")[2])


class Members(Programs):
    """They honour `depends_on`, and stop for their group also if they have no volume."""

    def follow(self) -> None:
        for uid, box in self.held.items():
            if uid not in self._busy and self.agent.volumes.obstacle(box.pod).stop:
                is_slow = box.pod.metadata.labels["app"] == self.agent.world.slow_to_stop
                span = SLOW_STOP_S if is_slow else STOP_S
                self._later(uid, span, lambda pod: self._drop(pod.metadata.uid))
        super().follow()
        for pod in self.agent.snapshot.on_node(self.agent.name):
            if pod.metadata.uid not in self._busy and next_images.unanswered(pod) is not None:
                self._later(pod.metadata.uid, FETCH_S, self._fetch)

    def _program_of(self, pod: Pod) -> Program:
        """The application exits while it has no database."""
        boxes = (box for m in self.agent.world.staying for box in m.containers.values())
        is_alone = all(box.pod.metadata.labels["app"] != DB for box in boxes)
        needs = self.agent.world.needs_database and pod.metadata.labels["app"] == APP
        return PROGRAMS["crashes"] if needs and is_alone else super()._program_of(pod)

    def _is_blocked(self, pod: Pod) -> bool:
        is_first = self._run_of(pod) is None
        return super()._is_blocked(pod) or bool(is_first and gate.unmet(pod, self.agent.snapshot))

    def _start(self, pod: Pod, mounts: tuple[Mount, ...]) -> None:
        self.agent.world.data.starting()
        super()._start(pod, mounts)
        if pod.metadata.uid in self.held:
            self.agent.world.data.started(pod)


class ProjectData(Data):
    def __init__(self, world: GroupWorld) -> None:
        super().__init__(world)
        self.formats: list[int] = []  # the version that shaped each write, or 0
        self.began: dict[int, int] = {}  # by version: the number of writes before its first start
        self.stops: set[int] = set()  # the numbers of writes at the moments when nothing ran
        self.undone: set[int] = set()
        self.is_retried = False  # A version may then run although its first writes were undone.

    def _boxes(self) -> list[tuple[Machine, Container]]:
        return [(m, box) for m in self.world.staying for box in m.containers.values()]

    def starting(self) -> None:
        if not self._boxes():
            self.stops.add(len(self.writes))

    def started(self, pod: Pod) -> None:
        self.began.setdefault(version_of(pod), len(self.writes))
        self.check()
        for machine, box in self._boxes():
            self.write(machine, box)

    def write(self, machine: Machine, box: Container) -> None:
        self.began.setdefault(version_of(box.pod), len(self.writes))
        super().write(machine, box)
        apps = (b.pod for _, b in self._boxes() if b.pod.metadata.labels["app"] == APP)
        version = version_of(box.pod) or max(map(version_of, apps), default=0)
        self.formats += [version] * (len(self.writes) - len(self.formats))

    def _lacking(self, machine: Machine, mount: Mount) -> tuple[set[int], set[int]]:
        found = drive.read(machine.drive.real(mount.path))
        made = {n for n, each in enumerate(self.writes) if each.claim_uid == mount.claim_uid}
        return found, made - found

    def _proven(self) -> set[int]:
        return {0, *(int(image.partition(":")[2]) for image in self.world.ledger.passed if image)}

    def check(self) -> None:
        running, proven = {version_of(box.pod) for _, box in self._boxes()} - {0}, self._proven()
        for machine, mount in ((m, mount) for m, box in self._boxes() for mount in box.mounts):
            found, lacking = self._lacking(machine, mount)
            for version in running:
                later = {self.formats[n] for n in found} - proven
                newest = max(proven, key=lambda each: self.began.get(each, -1))
                later = {v for v in later if self.began[v] > self.began.get(newest, -1)}
                if version in proven and later:
                    raise Broken(f"old data: {version} runs, and {mount.claim} has {later}")
                if not self.is_retried and any(self.formats[n] == version for n in lacking):
                    raise Broken(f"new data: {version} runs, and {mount.claim} lacks its writes")

    def mounted(self, agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        found, lacking = self._lacking(agent.machine, mount)
        if lacking - self.undone:
            first = min(lacking - self.undone)
            kept = max((number for number in found if number < first), default=-1)
            if not any(kept < stop <= first for stop in self.stops):
                raise Broken(f"one moment: {mount.claim} lacks {self._told(lacking)}")
        self.undone |= lacking
        self._expected[mount.volume] -= lacking
        super().mounted(agent, mount, volume)


class GroupWorld(UpdateWorld):
    PODS, DATA = Members, ProjectData
    needs_database = False
    slow_to_stop = ""  # the member that takes most of its grace period

    def shape_of(self, shape: str) -> Shape:
        self.moves_tags = shape == TAGS
        return Shape("Deployment", 2, has_data=True)

    def choose_hosts(self) -> list[str]:
        """Return the hosts of the database, the application and the worker."""
        return self.rng.sample(sorted(self.machines), 3)

    def set_up(self) -> None:
        self.hosts = dict(zip((DB, APP, WORKER), self.choose_hosts(), strict=True))
        rule = {"probation": f"{PROBATION_S}s", "deadline": f"{DEADLINE_S}s"}
        policy = manifests.policy(APP, together=True)
        policy["spec"]["targets"]["selector"] = {}
        claim = manifests.claim(APP, APP)
        if not self.moves_tags:
            policy["spec"]["rollback"] = rule | {"data": "Restore", "keepSnapshots": 1}
            claim = manifests.folder_claim(APP, APP, self.hosts[APP])
            self.hosts[WORKER] = self.hosts[APP]
        db = self._placed(manifests.stateful_set(DB, 1, FIRST, claims=True))
        self.unchanging = self.adapted(policy), db
        self.operators.apply(self.agents[0], self.unchanging[0], claim, db, *self._manifests(FIRST))
        self.await_(lambda: self.running() == [FIRST] * 2, "the first version does not start")
        self.net.run(PROBATION_S + 5.0)
        self.ledger.passed.add(FIRST)

    def adapted(self, policy: Doc) -> Doc:
        """Return the group's policy, which a subclass may change."""
        return policy

    def _placed(self, doc: Doc) -> Doc:
        name, spec = doc["metadata"]["name"], doc["spec"]["template"]["spec"]
        spec["nodeSelector"] = {"kubernetes.io/hostname": self.hosts[name]}
        spec["containers"][0]["name"] = name
        if name == DB or spec["volumes"]:
            spec["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
        return doc

    def _manifests(self, image: str) -> list[Doc]:
        app, worker = (
            manifests.deployment(APP, APP, image),
            manifests.deployment(WORKER, WORKER, _sound(image)),
        )
        app["spec"]["template"]["metadata"]["annotations"] = {DEPENDS_ON: f"{APP}:{DB}=healthy"}
        shared = app["spec"]["template"]["spec"]["volumes"]
        worker["spec"]["template"]["spec"]["volumes"] = [] if self.moves_tags else shared
        worker["spec"]["strategy"]["type"] = "RollingUpdate"
        return [self._placed(app), self._placed(worker)]

    def apply(self, agent: Agent, image: str) -> None:
        self.note(f"a person updates to {image} on {agent.name}")
        agent.pump()
        if self.moves_tags:
            writes = []
            for name, version in ((APP, image), (WORKER, _sound(image))):
                old = agent.snapshot.find(ObjectKey("Deployment", "default", name))
                writes += edit(old, digests.taken(old, {FIRST: digest_of(version)}, agent.name))
            agent.commit(*writes, who="person")
            agent.pump()
        else:
            self.operators.apply(agent, *self._manifests(image))
        self.ledger.images[template_hash(update_record.wanted(agent.snapshot.find(self.key)))] = (
            image
        )

    def note(self, line: str) -> None:
        super().note(line)
        if " tries again" in line:
            self.data.is_retried = True

    def running(self) -> list[str]:
        """Return the application's image for each ready member but the database that fits it."""
        pods = [box.pod for m in self.staying for box in m.containers.values() if box.ready]
        apps = [pod for pod in pods if pod.metadata.labels["app"] == APP]
        return [image_of(app) for app in apps for p in pods if version_of(p) == version_of(app)]


def _sound(image: str) -> str:
    return f"sound:{image.partition(':')[2]}"


def database_away(world: GroupWorld) -> None:
    """Its host is off before the update, and again during the probation."""
    machine = world.machines[world.hosts[DB]]
    world.stop(machine, power=True)
    world.net.run(15.0)
    world.apply(agent := world.agents[0], "sound:2")
    world.net.run(DEADLINE_S)
    verdict = behaviours.settled(agent.snapshot.find(world.key), agent.snapshot, agent.wall())
    expect(f"node {machine.name} is unreachable" in verdict.reason, f"it says {verdict}")
    expect(world.running() == [FIRST] * 2, f"{world.running()} run")
    world.start(machine)
    world.await_(lambda: world.running() == ["sound:2"] * 2, "it does not start")
    world.needs_database = True
    trials.long_power_cut(world, machine)
    trials._await_outcome(world, "sound:2")


def slow_snapshot(world: GroupWorld) -> None:
    """One host takes its snapshot much later than the other."""
    world.apply(world.agents[0], "crashes:2")
    world.machines[world.hosts[DB]].sync_s = 3.0
    trials._await_outcome(world, "crashes:2")


def disk_full(world: GroupWorld) -> None:
    """The database's snapshot fails after the application has stopped for its own."""
    world.machines[world.hosts[DB]].drive.free = 1
    world.apply(world.agents[0], "crashes:2")
    trials._await_outcome(world, "crashes:2")
    expect(2 not in world.data.began, "the new version has started without a snapshot")


def undone_by_hand(world: GroupWorld, accident) -> None:
    """A person takes a passed update back, and some host has an accident during the rollback."""
    world.apply(world.agents[0], "sound:2")
    trials._await_outcome(world, "sound:2")
    world.net.run(30.0)
    agent = world.rng.choice(world.agents)
    number = update_record.update_of(agent.snapshot.find(world.key)).number
    old = agent.store.get(world.key)
    asked = {**old["metadata"]["annotations"], RESTORE_DATA: str(number)}
    doc = {**old, "metadata": {**old["metadata"], "annotations": asked}}
    world.ledger.undone_by_hand.add("sound:2")
    agent.commit(Replace(world.key, _admit(agent, doc, old), base=old), who="person")
    agent.pump()
    world.await_(lambda: "sound:2" not in world.ledger.passed, "the undo does not begin")
    world.net.run(world.rng.uniform(0.0, 2.0))
    accident(world, world.rng.choice(world.staying))
    world.await_(lambda: world.running() == [FIRST] * 2, "the first version does not return")
    world.calm()
    expect(world.running() == [FIRST] * 2, f"{world.running()} run")


def run(seed: int, shape: str, trial, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = GroupWorld(seed, shape)
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
