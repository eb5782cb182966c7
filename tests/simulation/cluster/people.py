"""People and fate in a simulated cluster: what they do, and what was promised to them.

`act` does one thing of the seed's choosing: somebody changes an object on any host, or something
happens to a host, the network or a clock. What was acknowledged is remembered, and `check` holds
every store to it.
"""

from __future__ import annotations

import copy
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import attrs
import yaml
from attrs import frozen

from edgek.api.apps import Deployment
from edgek.api.core import ConfigMap, Service
from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.merge import covers
from edgek.cluster.replication.registers import WriteStamp, seen
from edgek.cluster.store.api import Apply, Delete, Scale
from edgek.cluster.store.layout import node_id
from edgek.errors import EdgekError
from tests.simulation.controllers.host import Broken
from tests.support.benches.controllerkit import deployment_yaml, service_yaml, spread_yaml

if TYPE_CHECKING:
    from tests.fakes.store import MemoryTxn
    from tests.simulation.cluster.agent import Agent, Machine
    from tests.simulation.cluster.world import ClusterWorld

NAMES = ("web", "api", "db")
SPREAD = "api"  # Its pods must be spread over the hosts.
MAPS = tuple(f"map{n}" for n in range(5))
REPLICAS_MAX = 5
STATEFUL_SHARE = 0.7  # of the changes in a stateful world are made by `operators.py`
DISK_SHARE = 0.25  # of the accidents in a stateful world are those of `storage/keepers.py`
JUMPS_S = (0.0, 3600.0, -3600.0, -1_800_000_000.0)  # the last: 1970
SYNCS_S = (0.02, 0.3, 3.0)  # a card, a worn one, one that is about to die
UPGRADES_S = (1.0, 10.0, 90.0)  # the last: for longer than it is believed
GROWN_MAX = 3  # newcomers in one life
NEWER = "fromNewerEdgek"  # a field of a Deployment's spec that nobody here knows
BESIDE_NEWER = {"revisionHistoryLimit": 9}  # what all know, and is written only beside it
FENCED = "once"  # the Deployment that must not run twice
SEATS = 2
FENCE = f"""\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {{name: {FENCED}}}
spec: {{targets: {{selector: {{matchLabels: {{app: {FENCED}}}}}}}, onPartition: witness}}
"""


@frozen
class Promise:
    """An acknowledged write: this register of this object has that mark or a later one."""

    key: ObjectKey
    uid: str
    register: str
    stamp: WriteStamp
    writer: str  # node id
    life: int  # which one of its machine's agents


class People:
    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.rng = world.rng
        self.promises: list[Promise] = []
        self.dead: dict[str, tuple[str, int]] = {}  # uid -> who buried it, under which seq
        self.count = 0
        self.grown = 0
        self.parted_s = 0.0  # since when the network is whole; infinite: it is not

    def act(self) -> None:
        agents = [a for a in self.world.agents if not a.machine.removed]
        if self.rng.random() < 0.6 and agents:
            with suppress(EdgekError):
                if self.world.operators is not None and self.rng.random() < STATEFUL_SHARE:
                    self.world.operators.act(self.rng.choice(agents))
                else:
                    self._change(self.rng.choice(agents))
        else:
            operators = self.world.operators
            if operators is not None and self.rng.random() < DISK_SHARE:
                operators.keepers.strike()
            else:
                self.strike()

    # --- objects ---------------------------------------------------------------------------------

    def _change(self, agent: Agent) -> None:
        self.count += 1
        roll = self.rng.random()
        name = self.rng.choice(NAMES)
        if roll < 0.35:
            self._note_on(agent, ObjectKey("ConfigMap", "default", self.rng.choice(MAPS)))
        elif roll < 0.45:
            self._delete(agent, ObjectKey("ConfigMap", "default", self.rng.choice(MAPS)))
        elif roll < 0.50 and self.world.leases.seats:
            self.fence(agent)
        elif roll < 0.70:
            self._deploy(agent, name)
        elif roll < 0.90:
            key = ObjectKey("Deployment", "default", name)
            agent.commit(Scale(key, self.rng.randint(0, REPLICAS_MAX)), who="person")
            self._promise(agent, key, "scale")
        else:
            for kind in ("Service", "Deployment"):
                self._delete(agent, ObjectKey(kind, "default", name))

    def _note_on(self, agent: Agent, key: ObjectKey) -> None:
        note = f"w{self.count % 7}"
        doc = {
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"n": str(self.count)},
            "metadata": {"name": key.name, "namespace": "default",
                         "annotations": {note: str(self.count)}},
        }  # fmt: skip
        agent.commit(Apply(key, admit(doc, create=True)), who="person")
        self._promise(agent, key, f"annotations/{note}")

    def _deploy(self, agent: Agent, name: str) -> None:
        image = f"img:{self.rng.randint(1, 3)}"
        count = self.rng.randint(1, REPLICAS_MAX)
        service = self.rng.choice(("", "  type: NodePort\n"))
        text = deployment_yaml(name, replicas=count, image=image)
        self._apply(agent, text + spread_yaml(name) if name == SPREAD else text)
        self._apply(agent, service_yaml(name, extra=service))

    def fence(self, agent: Agent, image: str = "") -> None:
        """Applies the Deployment that must not run twice and its policy, as one file would."""
        self.world.leases.watch(FENCED, SEATS)
        image, extra = image or f"img:{self.rng.randint(1, 3)}", "  strategy: {type: Recreate}\n"
        self._apply(agent, FENCE)
        self._apply(agent, deployment_yaml(FENCED, replicas=SEATS, image=image, extra=extra))

    def _apply(self, agent: Agent, text: str) -> None:
        doc: dict[str, Any] = yaml.load(text, yaml.CSafeLoader)
        doc["metadata"]["namespace"] = "default"
        key = ObjectKey(doc["kind"], "default", doc["metadata"]["name"])
        doc = admit(doc, create=True, stated_replicas=True)
        if key.kind == Deployment.KIND and agent.machine.version > 1:
            doc["spec"] |= {NEWER: agent.machine.version, **BESIDE_NEWER}
        agent.commit(Apply(key, doc), who="person")
        self._promise(agent, key, "spec")

    def _delete(self, agent: Agent, key: ObjectKey) -> None:
        uid = agent.store.replica.uid(key)
        (written,) = agent.commit(Delete(key), who="person")
        if written.deleted:
            at = agent.store.replica
            self.dead[uid] = (at.origin, at.position(at.origin).seq)

    def _promise(self, agent: Agent, key: ObjectKey, register: str) -> None:
        record = agent.store.replica.record(key)
        if record is not None and register in record.registers:
            stamp = record.registers[register].stamp
            life = agent.machine.epoch
            self.promises.append(Promise(key, record.uid, register, stamp, agent.node_id, life))

    def reissued(self, agent: Agent) -> None:
        """That host goes on under a new epoch: what it has written since it runs on an older copy
        of its disk has another mark now, and the old one means another write."""
        store, machine = agent.store.replica, agent.machine

        def now_is(promise: Promise) -> Promise:
            stamp = promise.stamp
            if promise.writer != agent.node_id or promise.life < machine.restored_life:
                return promise
            if stamp.seq <= store.position(stamp.origin).seq:
                return promise
            record = store.record(promise.key)
            if record is None or record.uid != promise.uid:
                return promise
            return attrs.evolve(promise, stamp=record.registers[promise.register].stamp)

        self.promises = [now_is(p) for p in self.promises]

    # --- fate ------------------------------------------------------------------------------------

    def strike(self) -> None:
        if self.world.is_calm:
            return
        staying = self.world.staying
        machine = self.rng.choice(staying)
        roll = self.rng.random()
        if roll < 0.19:
            self.part()
        elif roll < 0.36:
            self.world.note("heal")
            self.world.heal_links()
            self.parted_s = min(self.parted_s, self.world.net.now)
        elif roll < 0.52:
            self._fell(machine)
        elif roll < 0.58:
            self.world.upgrade(machine, self.rng.choice(UPGRADES_S))
        elif roll < 0.66:
            machine.sync_s = self.rng.choice(SYNCS_S)
            self.world.note(f"disk {machine.name} {machine.sync_s}")
        elif roll < 0.76:
            seconds = self.rng.choice((0.5, 3.0, 12.0))
            self.world.note(f"pause {machine.name} {seconds}")
            self.world.net.pause(machine.place, seconds)
        elif roll < 0.86:
            machine.clock_s = self.rng.choice(JUMPS_S)
            if machine.disk is not None and not machine.restored:
                machine.copy = copy.deepcopy(machine.disk)  # as somebody takes a snapshot
            self.world.note(f"clock {machine.name} {machine.clock_s}")
        elif roll < 0.93:
            if self.grown < GROWN_MAX and self.world.agents:
                self.grown += 1
                with suppress(EdgekError):
                    self.world.admit()
        else:
            self._retire(machine)

    def _is_whole(self) -> bool:
        """Nobody is away, and has not been for a while."""
        names = {m.name for m in self.world.staying}
        quiet = self.world.net.now > self.parted_s + 30.0
        return quiet and all(a.view.live >= names - {a.name} for a in self.world.agents)

    def part(self, side: list[Machine] | None = None) -> None:
        staying = self.world.staying
        if len(staying) < 2:
            return
        side = side or self.rng.sample(staying, self.rng.randint(1, len(staying) - 1))
        near = [m.place for m in side]
        far = [m.place for m in staying if m not in side]
        both = self.rng.random() < 0.7
        self.world.note(f"cut {','.join(near)} {'<' if both else '-'}> {','.join(far)}")
        self.world.net.cut(near, far, both=both)
        self.parted_s = float("inf")

    def _fell(self, machine: Machine) -> None:
        """Its agent or its power goes, and comes back; rarely without what was on its disk."""
        if machine.agent is None:
            return
        power = self.rng.random() < 0.6
        wiped = power and len(self.world.staying) > 2 and self.rng.random() < 0.2
        self.world.stop(machine, power=power)
        if wiped:
            self._replace_disk(machine, None)
        elif power and machine.copy is not None and self.parted_s < self.world.net.now:
            self._replace_disk(machine, machine.copy)
        self.world.start_later(machine, self.rng.uniform(0.5, 40.0))

    def _replace_disk(self, machine: Machine, disk: MemoryTxn | None) -> None:
        """Its store is lost or an older one (its key is not lost), and with it what nobody else
        has: nobody claims otherwise."""
        self.world.note(f"{'wipe' if disk is None else 'restore'} {machine.name}")
        mine = node_id(machine.key)
        others = [m for m in self.world.staying if m is not machine]
        stores = [m.agent.store.replica for m in others if m.agent is not None]

        def kept(origin: str, seq: int) -> bool:
            return any(s.position(origin).seq >= seq for s in stores)

        self.promises = [
            p for p in self.promises
            if p.writer != mine or kept(p.stamp.origin, p.stamp.seq)
        ]  # fmt: skip
        self.dead = {
            uid: at for uid, at in self.dead.items() if not at[0].startswith(mine) or kept(*at)
        }
        machine.disk, machine.copy = disk, None
        machine.restored = disk is not None
        machine.restored_life = machine.epoch + 1
        machine.buried.clear()
        machine.epochs.clear()
        self.world.availability.loses_store(machine)
        self.world.ledger.store_lost[machine.name] = self.world.net.now

    def _retire(self, machine: Machine) -> None:
        """Carried away for good; somebody whom all reach says so, in quiet times: a removal that
        others do not hear of leaves the removed one's last admissions in doubt."""
        agents = [a for a in self.world.agents if a.machine is not machine]
        if len(agents) > 1 and self._is_whole():
            by = self.rng.choice(agents)
            if all(by.store.get(ObjectKey(kind, "", machine.name)) for kind in ("Member", "Node")):
                self.world.remove(machine, by)  # else the person is told that there is no such node

    # --- promises --------------------------------------------------------------------------------

    def check(self) -> None:
        """At rest: what was acknowledged is everywhere."""
        for agent in self.world.agents:
            for promise in self.promises:
                self._check_promise(agent, promise)
            living = {
                d["metadata"]["uid"]
                for kind in (ConfigMap.KIND, Deployment.KIND, Service.KIND)
                for d in agent.store.list(kind).docs
            }
            for uid in self.dead:
                if uid in living:
                    raise Broken(f"undead: {uid} on {agent.name}")
            for doc in agent.store.list(Deployment.KIND).docs:
                if BESIDE_NEWER.items() <= doc["spec"].items() and NEWER not in doc["spec"]:
                    raise Broken(f"newer: {doc['metadata']['name']} on {agent.name} lost {NEWER}")

    def _check_promise(self, agent: Agent, promise: Promise) -> None:
        record = agent.store.replica.record(promise.key)
        if record is None or record.uid != promise.uid:
            if promise.uid not in self.world.buried:
                raise Broken(f"lost: {promise} on {agent.name}")
        elif not covers(seen(record.registers[promise.register]), promise.stamp):
            raise Broken(f"lost: {promise} on {agent.name}")
