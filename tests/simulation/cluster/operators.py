"""Simulated people who run StatefulSets, claims, DaemonSets, Jobs and CronJobs.

Their writes pass the real admission chain, which records the home node. After a storm they finish
the removals that they began, and follow the advice of edgek's messages (`storage/keepers.py`).
"""

from __future__ import annotations

import copy
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.persistentvolume import PLACING, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.kinds.workloadpolicy import UPDATE_ORDERS
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME
from edgek.cluster.cache import claims, part_time
from edgek.cluster.store.api import Apply, Replace, Scale
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.admission.steps import home
from edgek.controllers.partition.home import home_of
from edgek.controllers.runtime.writes import delete
from edgek.errors import EdgekError
from tests.simulation.cluster import manifests
from tests.simulation.cluster.manifests import Doc
from tests.simulation.storage.keepers import Keepers, advice

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent
    from tests.simulation.cluster.world import ClusterWorld

SETS = ("queue", "sql", "cache")  # without claims, with claims, and with disposable claims
APPS = (*SETS, "wiki", "media", "probe", "batch", "sweep", "dump")
REPLICATED = ("notes", "shop")  # The second is fenced, and promoted without a person.
RIVALS = ("films", "songs")  # Both want the one static volume of the application "media".
CLAIMED = ("wiki", *REPLICATED, *RIVALS)  # Deployments that mount the claim of their own name
KEEPING_SHARE = 0.45  # of what people do is left to `storage/keepers.py`
READ_S = 10.0  # for which people look at a message before they act on it
DISPOSABLE = {"whenDeleted": "Delete", "whenScaled": "Delete"}
AT_MOST_ONCE = {"podReplacementPolicy": "Failed"}  # Every Indexed Job has this.
APPS_IN_USE = 4  # in one life: few enough that changes meet each other


class Operators:
    def __init__(self, world: ClusterWorld) -> None:
        self.world, self.rng, self.ledger = world, world.rng, world.ledger
        self.apps = [self.rng.choice(REPLICATED), *self.rng.sample(APPS, APPS_IN_USE - 1)]
        self.keepers = Keepers(world)
        self.ledger.disposable.add("cache")

    # --- during a storm --------------------------------------------------------------------------

    def begin(self) -> None:
        """Every life has data to lose."""
        self._apply_all([self.rng.choice(self.world.agents)], self.apps[0], from_file=False)

    def act(self, agent: Agent) -> None:
        if self.rng.random() < KEEPING_SHARE:
            self.keepers.act(agent)
            return
        app, roll = self.rng.choice(self.apps), self.rng.random()
        agent.pump()
        mine = [obj for obj in agent.snapshot.all() if obj.metadata.labels.get("app") == app]
        pods = [obj for obj in mine if isinstance(obj, Pod)]
        tops = [o for o in mine if not o.metadata.owner_references and not isinstance(o, Pod)]
        if roll < 0.25 or not mine:
            self._apply_all([agent], app, from_file=False)
        elif roll < 0.42:
            self._race(agent, app, self.rng.choice(mine))
        elif roll < 0.60:  # One file on several hosts, or one command on each of them.
            if self.rng.random() < 0.3:
                self.world.people.part()
            agents = self.rng.sample(self.world.agents, min(3, len(self.world.agents)))
            self._apply_all(agents, app, from_file=self.rng.random() < 0.5)
        elif roll < 0.72 and app in SETS:
            key = ObjectKey("StatefulSet", "default", app)
            agent.commit(Scale(key, self.rng.randint(0, 3)), who="person")
        elif roll < 0.84 and pods:
            self.delete(agent, self.rng.choice(pods))
        elif roll < 0.97 and tops:
            self.delete(agent, self.rng.choice(tops))
        elif tops:
            self._hand_over(agent, self.rng.choice(tops))

    def _race(self, agent: Agent, app: str, obj: Object) -> None:
        """Cut off a home node and change the application there at once, and here a little later."""
        world, docs = self.world, self._manifests(app)
        machine = world.machines.get(home_of(obj, agent.snapshot))
        if machine is None or machine.agent is None:
            return
        world.people.part([machine])
        for each, delay_s in ((machine, 0.0), (agent.machine, self.rng.uniform(0.0, 10.0))):
            world.net.run(delay_s)
            if each.agent is not None:
                self.apply(each.agent, *docs)

    def _apply_all(self, agents: list[Agent], app: str, *, from_file: bool) -> None:
        docs = self._manifests(app)
        for agent in agents:
            with suppress(EdgekError):
                self.apply(agent, *docs, from_file=from_file)

    def _manifests(self, app: str) -> list[Doc]:
        image, replicas = f"img:{self.rng.randint(1, 2)}", self.rng.randint(1, 3)
        rival, policy = self.rng.choice(RIVALS), self.rng.choice(("Allow", "Forbid", "Replace"))
        ttl = self.rng.choice(({}, {"ttlSecondsAfterFinished": 0}))
        stateful_set = partial(manifests.stateful_set, app, replicas, image)
        return {
            "queue": lambda: [stateful_set(podManagementPolicy="Parallel"), self._order(app)],
            "sql": lambda: [stateful_set(claims=True), self._order(app)],
            "cache": lambda: [
                stateful_set(claims=True, persistentVolumeClaimRetentionPolicy=DISPOSABLE)
            ],
            "wiki": lambda: [manifests.claim(app, app), manifests.deployment(app, app, image)],
            "notes": lambda: manifests.replicated(app, image),
            "shop": lambda: manifests.replicated(app, image, automatic=True),
            "media": lambda: [
                manifests.static_volume("disk", app),
                manifests.claim(rival, app, storageClassName="manual"),
                manifests.deployment(rival, app, image),
            ],
            "probe": lambda: [manifests.daemon_set(app, image)],
            "batch": lambda: [manifests.job(app, completionMode="Indexed", **AT_MOST_ONCE)],
            "sweep": lambda: [manifests.job(app, ttlSecondsAfterFinished=5)],
            "dump": lambda: [manifests.cron_job(app, policy, **ttl, **AT_MOST_ONCE)],
        }[app]()

    def _order(self, app: str) -> Doc:
        return manifests.policy(app, update={"order": self.rng.choice(UPDATE_ORDERS)})

    def apply(self, agent: Agent, *docs: Doc, from_file: bool = False) -> None:
        agent.pump()
        if agent.snapshot.get(Member, "", agent.name) is None:
            return  # Admission refuses these kinds until the host knows the members' levels.
        for doc in docs:
            meta = doc["metadata"]
            key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
            old = agent.store.get(key)
            if old is not None and old["metadata"].get("deletionTimestamp"):
                continue
            admitted = _admit(agent, doc, old, from_file=from_file, apply=True)
            agent.commit(Apply(key, admitted), who="person")
            agent.pump()
            self.world.people._promise(agent, key, "spec")
            if old is None:
                self.ledger.created(agent, key, meta["labels"]["app"])

    def delete(self, agent: Agent, obj: Object) -> None:
        self.ledger.deleted(agent, obj)
        agent.commit(delete(obj), who="person")

    def _hand_over(self, agent: Agent, obj: Object) -> None:
        """Follow the advice of `edgek why` for a home node that is switched off."""
        machine = self.world.machines.get(home_of(obj, agent.snapshot))
        if machine is None or machine.place not in self.world.net.down:
            return
        old = agent.store.get(obj.key)
        doc = copy.deepcopy(old)
        doc["metadata"]["annotations"][HOME] = agent.name
        self.ledger.forced[obj.metadata.labels["app"]].append(agent.now)
        agent.commit(Replace(obj.key, _admit(agent, doc, old), base=old), who="person")

    # --- after it --------------------------------------------------------------------------------

    def repair(self) -> str:
        """Call this when all stores are equal. Return what has yet to happen, if anything."""
        for agent in self.world.agents:
            agent.pump()
            self.ledger.check_reported(agent)
        if self.world.net.now < self.keepers.noticed_at:
            return "an accident may not have been noticed yet"
        agent = self.world.agents[0]
        unwanted = [*self._unwanted(agent)]
        for obj in unwanted:
            if obj.metadata.deletion_timestamp is None:
                with suppress(EdgekError):
                    self.delete(agent, obj)
        if unwanted:
            return f"{unwanted[0].key} was deleted, but stays"
        if advised := advice(agent := self.rng.choice(self.world.agents)):
            self.world.net.run(READ_S)
            self.keepers.follow(agent, everything=True)
        return f"{agent.name} goes on advising {advised}" if advised else ""

    def _unwanted(self, agent: Agent):
        """Yield what is left of applications that people began to remove or could not create."""
        snapshot = agent.snapshot
        yield from snapshot.list(CronJob)  # It would never be quiet.
        static = [
            volume for volume in snapshot.list(PersistentVolume) if not volume.is_provisioned()
        ]
        staying = {"", *(machine.name for machine in self.world.staying)}
        # A folder that has just got its claim back still shows Released for a moment.
        free = (volume for volume in static if claims.claim_of(volume, snapshot) is None)
        whole = (volume for volume in free if PLACING not in volume.metadata.annotations)
        yield from (v for v in static if v.node() not in staying)
        yield from (v for v in whole if v.node() in staying and v.status.phase == "Released")
        available = any(volume.spec.claim_ref is None for volume in static)
        disputed = self.ledger.disputed(agent)
        for claim in snapshot.list(PersistentVolumeClaim):
            own, users = claims.volumes_of(claim, snapshot), claims.users_of(claim, snapshot)
            is_static = claim.spec.storage_class_name == "manual"
            has_none = not own and (claim.spec.volume_name or not available)
            if (
                any(obj.metadata.deletion_timestamp is not None for obj in (claim, *own))
                or (is_static and (has_none or claim in disputed))
                or not (claim.spec.volume_name or users)  # It would wait for a pod for ever.
            ):
                yield claim
                yield from users
        named = [(each, each.key.name) for each in snapshot.list(VolumeReplica)]
        named += [(d, d.key.name) for d in snapshot.list(Deployment) if d.key.name in CLAIMED]
        for obj, name in named:
            if not snapshot.get(PersistentVolumeClaim, "default", name):
                yield obj


def _admit(agent: Agent, doc: Doc, old: Doc | None, *, from_file: bool = False, **how: bool) -> Doc:
    snapshot = agent.snapshot
    choose = partial(
        home.choose,
        agent.name,
        snapshot.list(Member),
        snapshot.presence,
        oldest_node=from_file,
        part_time=part_time.hosts(snapshot),
    )
    return chain.run(
        AdmissionRequest(copy.deepcopy(doc), old, snapshot, home=choose, **how), chain.STEPS
    ).doc
