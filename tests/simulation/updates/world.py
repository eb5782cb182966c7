"""A simulated cluster with one workload under a rollback policy, whose versions may be broken.

    healthy     no version is rolled back that works, or that has passed its probation
    broken      no broken version passes, unless it makes way for a further image in a group while
                it is ready and has not crashed; from then on it works
    old data    no version starts on data that another one has changed since it had them, nor on
                what a version wrote whose rollback its node knows
    new data    a version starts on all writes, but for those that a rollback has undone, which are
                never those of a version that has passed, unless a person has undone it
    values      where values are saved, a version that has passed starts only with its own
    undone      at rest after a rollback, all pods run the good version, the spec is the person's,
                and every node says so

All checks of `cluster/world.py` apply too. So a broken version that is never rolled back breaks
"rest", and a restore that drops what clients wrote without a report breaks "silent".
"""

from __future__ import annotations

import copy
from collections import defaultdict
from collections.abc import Callable
from functools import partial

from attrs import frozen

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.relations.revisions import RESTORE_DATA
from edgek.api.stored import update_record
from edgek.api.stored.restarts import CONFIG_HASH, RELOADER
from edgek.cluster.store.api import Replace, Write
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.settled import UNSETTLED
from edgek.host.mounts.variables.env import decode_secret
from edgek.projects.updates.records import saved_config
from edgek.status.behaviours import registry as behaviours
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.ledger import Ledger
from tests.simulation.cluster.manifests import Doc
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.pods import Container
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive
from tests.simulation.storage.data import Data, Mount
from tests.simulation.updates.programs import (
    DEADLINE_S,
    PROBATION_S,
    Programs,
    Run,
    image_of,
    is_broken,
)

APP, FIRST = "forum", "sound:1"
CLAIMS = ("tables", "uploads")


@frozen
class Shape:
    kind: str
    pods: int
    has_data: bool = False
    in_folders: bool = False

    def manifest(self, image: str) -> Doc:
        if self.kind == "DaemonSet":
            return manifests.daemon_set(APP, image)
        if self.kind == "StatefulSet":
            doc = manifests.stateful_set(APP, self.pods, image, claims=self.has_data)
            names = ("data",) * self.has_data
        else:
            doc, names = manifests.deployment(APP, APP, image), CLAIMS * self.has_data
            doc["spec"]["replicas"] = self.pods
            doc["spec"]["strategy"]["type"] = "Recreate" if self.has_data else "RollingUpdate"
            volumes = [{"name": n, "persistentVolumeClaim": {"claimName": n}} for n in names]
            doc["spec"]["template"]["spec"]["volumes"] = volumes
        mounts = [{"name": name, "mountPath": f"/{name}"} for name in names]
        doc["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = mounts
        return doc


SHAPES = {
    "deployment": Shape("Deployment", 3),
    "daemonset": Shape("DaemonSet", 3),
    "statefulset": Shape("StatefulSet", 2),
    "deployment-with-data": Shape("Deployment", 1, has_data=True),
    "statefulset-with-data": Shape("StatefulSet", 2, has_data=True),
}
FOLDERS = "deployment-with-folders"  # Only the long tests take this shape.


class Decisions(Ledger):
    def __init__(self, world: UpdateWorld) -> None:
        super().__init__(world)
        self.images: dict[str, str] = {}  # by the hash of the template
        self.passed: set[str] = set()  # images
        self.failed: dict[int, str] = {}  # the images of the attempts that were rolled back
        self.doomed: set[str] = set()  # images that were applied before one of those
        self.undone_by_hand: set[str] = set()  # images
        self.latest = defaultdict[str, int](int)  # by image: its last attempt
        self._read: set[str] = set()

    def committed(self, agent: Agent, write: Write) -> None:
        super().committed(agent, write)
        doc = agent.store.get(write.key) if write.key == self.world.key else None
        for key, text in ((doc or {}).get("metadata", {}).get("annotations") or {}).items():
            if key.startswith(update_record.PREFIX) and text not in self._read:
                self._read.add(text)
                self._decided(agent, update_record.merged({key: text}))

    def _decided(self, agent: Agent, update: update_record.Update) -> None:
        if (workload := agent.snapshot.find(self.world.key)) is not None:  # for a restart's stamp
            wanted = update_record.wanted(workload)
            self.images[template_hash(wanted)] = image_of(wanted)
        image = self.images.get(update.revision)
        self.world.note(f"{agent.name} records {update.state} for {image} as {update.number}")
        self.latest[image] = max(self.latest[image], update.number)
        if update.state == update_record.PASSED:
            if is_broken(image) and not (update.group and self._may_pass_early(agent, image)):
                raise Broken(f"broken: {agent.name} lets {image} pass")
            self.passed.add(image)
        elif update.state == update_record.ROLLED_BACK:
            if image in self.undone_by_hand and update.group:
                self.passed.discard(image)
            elif not is_broken(image) or image in self.passed:
                raise Broken(f"healthy: {agent.name} rolls back {image}: {update.fault}")
            self.failed[update.number] = image
            self.doomed |= set(self.images.values())

    def _may_pass_early(self, agent: Agent, image: str) -> bool:
        wanted = image_of(update_record.wanted(agent.snapshot.find(self.world.key)))
        pods = [pod for pod in agent.snapshot.list(Pod) if image_of(pod) == image]
        statuses = [status for pod in pods for status in pod.status.container_statuses]
        works = bool(statuses) and all(s.ready and not s.restart_count for s in statuses)
        return image in self.passed or (wanted != image and works)


class VersionedData(Data):
    def __init__(self, world: UpdateWorld) -> None:
        super().__init__(world)
        self.writers: list[str] = []  # the image that made each write
        self.undone: set[int] = set()
        self.unasked: set[int] = set()  # made before any client could reach the pod

    def write(self, machine: Machine, box: Container) -> None:
        run, first = self.world.runs.get((machine.name, box.uid)), len(self.writes)
        if run is None or run.box is not box or run.down_until is None:
            super().write(machine, box)
        for number in range(first, len(self.writes)):
            self.writers.append(image_of(box.pod))
            if not (run and run.has_served):
                self.unasked.add(number)
            if is_broken(image_of(box.pod)) and number in self.unasked:
                self._open[self.writes[number].claim_uid].discard(number)  # No client made it.

    def mounted(self, agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        ledger, image = self.world.ledger, image_of(self.world.starting)
        found = drive.read(agent.machine.drive.real(mount.path))
        writers = [self.writers[number] for number in sorted(found)]
        starts = f"{agent.name} starts {image} on {mount.claim.name}"
        if image in writers and writers[-1] != image:
            raise Broken(f"old data: {starts}, which {writers[-1]} has changed since")
        heard = self.world.heard[agent.name]
        failed = {w for w in writers if w != image and (w, ledger.latest[w]) in heard}
        if failed and image not in ledger.passed:
            raise Broken(f"old data: {starts}, which still has the writes of {min(failed)}")
        made = {n for n, each in enumerate(self.writes) if each.claim_uid == mount.claim_uid}
        for number in sorted(made - found - self.undone):
            writer = self.writers[number]
            if writer not in (ledger.doomed - ledger.passed) | ledger.undone_by_hand:
                raise Broken(f"new data: {starts}, which lacks a write of {writer}")
            self.undone.add(number)
            if number in self.unasked:  # A sound version was replaced before it became ready.
                self._open[mount.claim_uid].discard(number)
        self._expected[mount.volume] -= self.undone
        super().mounted(agent, mount, volume)


class UpdateWorld(ClusterWorld):
    """Three hosts in fair weather, on which the first version has passed its probation."""

    PODS, LEDGER, DATA = Programs, Decisions, VersionedData

    def __init__(self, seed: int | str, shape: str) -> None:
        self.shape = self.shape_of(shape)
        self.key = ObjectKey(self.shape.kind, "default", APP)
        self.runs: dict[tuple[str, str], Run] = {}  # by node and pod uid
        self.pulled: set[tuple[str, str]] = set()  # nodes and their images
        self.heard = defaultdict[str, set](set)  # by node: each rollback's image and attempt
        self.is_offline = False  # The registry does not answer.
        self.behaves_as = ""  # the program that all containers run, whatever their image
        self.starting: Pod | None = None
        self.annotations: dict[str, str] = {}  # of the workload
        self.values: dict[str, str] = {}  # by image, if its pods read the Secret
        self.on_step: Callable[[str], None] | None = None  # It gets each line of the trace.
        super().__init__(seed, 3, stateful=True)
        self.net.weather = self.fair
        for machine in self.staying:
            machine.drive.work = partial(self._work, machine, machine.drive.work)
        self.set_up()

    def shape_of(self, shape: str) -> Shape:
        in_folders = Shape("Deployment", 1, has_data=True, in_folders=True)
        return in_folders if shape == FOLDERS else SHAPES[shape]

    def set_up(self) -> None:
        rules = {"probation": f"{PROBATION_S}s", "deadline": f"{DEADLINE_S}s"}
        rules |= {"data": "Restore", "keepSnapshots": 1} if self.shape.has_data else {}
        names = CLAIMS if self.shape.has_data and self.shape.kind == "Deployment" else ()
        agent = self.rng.choice(self.agents)
        self.rules = rules
        self.operators.apply(agent, manifests.policy(APP, rollback=rules))
        folder = partial(manifests.folder_claim, node=agent.name)
        claim = folder if self.shape.in_folders else manifests.claim
        self.operators.apply(agent, *(claim(name, APP) for name in names))
        self.apply(agent, FIRST)
        self.await_(lambda: FIRST in self.ledger.passed, "the first version does not pass")
        self.net.run(1.0)

    def note(self, line: str) -> None:
        super().note(line)
        if self.on_step is not None:
            self.on_step(line)

    async def _work(self, machine: Machine, work: Callable) -> None:
        """Each operation on files is a step too."""
        self.note(f"{machine.name} works on its disk")
        await work()

    def start(self, machine: Machine) -> None:
        super().start(machine)
        machine.agent.cache.observe(partial(self._hear, machine.name))

    def _hear(self, node: str, obj: Object, _: Object | None) -> None:
        update = update_record.update_of(obj) if obj.key == self.key else None
        if update is not None and update.state == update_record.ROLLED_BACK:
            self.heard[node].add((self.ledger.images[update.revision], update.number))

    def apply(self, agent: Agent, image: str) -> None:
        self.note(f"a person applies {image} on {agent.name}")
        doc = self.shape.manifest(image)
        doc["metadata"]["annotations"] = self.annotations
        if image in self.values:
            self._add_secret(agent, doc["spec"]["template"], self.values[image])
        self.operators.apply(agent, doc)
        self.ledger.images[template_hash(agent.snapshot.find(self.key).template())] = image

    def _add_secret(self, agent: Agent, template: Doc, value: str) -> None:
        """As in a Compose project, the Secret comes first, and the template has its hash."""
        meta = {"name": APP, "namespace": "default", "labels": {"app": APP, COMPOSE_PROJECT: APP}}
        doc = {"apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": {"a": value}}
        self.operators.apply(agent, doc)
        template["metadata"]["annotations"] = {CONFIG_HASH: value}
        template["spec"]["containers"][0]["envFrom"] = [{"secretRef": {"name": APP}}]

    def lacks_values(self, agent: Agent, pod: Pod) -> bool:
        """Return whether the pod waits for its Secret, as in `pods/actions.py`."""
        if image_of(pod) not in self.values:
            return False
        top, presence = top_workload(pod, agent.snapshot), agent.snapshot.presence
        is_unsure = top is not None and bool(presence.back or presence.starting)
        is_late = is_unsure and saved_config.may_lack_copies(pod, top, agent.snapshot)
        return is_late or self._secret(agent, pod) is None

    def check_values(self, agent: Agent, pod: Pod) -> None:
        image = image_of(pod)
        if image in self.values and image in self.ledger.passed:
            got = decode_secret(self._secret(agent, pod), "a").decode()
            if got != self.values[image]:
                raise Broken(f"values: {agent.name} starts {image} with the value {got}")

    def _secret(self, agent: Agent, pod: Pod) -> Object | None:
        key, top = ObjectKey("Secret", "default", APP), top_workload(pod, agent.snapshot)
        copies = saved_config.for_pod(pod, top, agent.snapshot) if top else {}
        return copies.get(key) or agent.snapshot.find(key)

    def change_values(self, agent: Agent, value: str) -> None:
        """The workload restarts for this ConfigMap from its next `apply` on."""
        self.note(f"a person sets the value {value} on {agent.name}")
        self.annotations = {f"configmap.{RELOADER}reload": APP}
        meta = {"name": APP, "namespace": "default", "labels": {"app": APP}}
        doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"a": value}}
        self.operators.apply(agent, doc)

    def undo_with_data(self, agent: Agent, revision: str, image: str) -> None:
        self.note(f"a person goes back to {image} with its data on {agent.name}")
        old = agent.store.get(self.key)
        doc = copy.deepcopy(old)
        doc["metadata"]["annotations"][RESTORE_DATA] = revision
        undone, doc["spec"]["template"]["spec"]["containers"][0]["image"] = (
            image_of(agent.snapshot.find(self.key).template()), image
        )  # fmt: skip
        agent.commit(Replace(self.key, _admit(agent, doc, old), base=old), who="person")
        agent.pump()
        self.ledger.undone_by_hand.add(undone)

    def await_(self, holds: Callable[[], bool], otherwise: str) -> None:
        if not self._within(10.0 * DEADLINE_S, holds):
            raise Broken(f"trial: {otherwise}")

    def running(self) -> list[str]:
        """Return the images of the containers that are ready."""
        boxes = (box for machine in self.staying for box in machine.containers.values())
        return [image_of(box.pod) for box in boxes if box.ready]

    def _repair(self) -> str:
        """Once a rollback is complete, a person puts the good version back into the file."""
        if why := super()._repair():
            return why
        agent = self.rng.choice(self.agents)
        workload = agent.snapshot.find(self.key)
        update, wanted = update_record.update_of(workload), image_of(update_record.wanted(workload))
        if update.is_open or self.ledger.images[update.revision] != wanted:
            return f"{wanted} is not judged: {update}"
        if update.state == update_record.PASSED:
            return ""
        if workload.metadata.annotations.get(update_record.RETRY) == str(update.number):
            return "the retry has not begun"
        good = image_of(update.good)
        if self.running() != [good] * self.shape.pods:
            return f"undone: {self.running()} run after the rollback of {wanted} to {good}"
        for each in self.agents:
            verdict = behaviours.settled(each.snapshot.find(self.key), each.snapshot, each.wall())
            if verdict.state != UNSETTLED or "rolled back" not in verdict.reason:
                return f"undone: {each.name} does not report the rollback: {verdict}"
        self.apply(agent, good)
        return "the good version has just been applied"
