"""A seed draws uploads, Jobs, pods, deletions, nights, short room and time for four hosts."""

from copy import deepcopy
from random import Random
from typing import NamedTuple

import pytest
import trio
import trio.testing

from edgek.errors import PeerUnavailable
from edgek.network.pacing import Pacer
from edgek.storage.inputs import rules
from edgek.storage.inputs.interface import InputsAway, InputsLost
from edgek.storage.inputs.retention import NEWEST_S, UNCLAIMED_S
from edgek.util.tasks.nursery import tasks
from tests.simulation.seeds import seeds
from tests.simulation.storage.inputs import BENCHES, CONTENT, FULL_TIME, Laptop, Site
from tests.support.objects import jobkit
from tests.support.storage.input_hosts import with_inputs

STEPS = 120
NAMESPACES = ("ana", "bob")
DIGESTS = [f"sha256:{digit * 64}" for digit in "1234"]  # Both namespaces use the same ones.


class Tree(NamedTuple):
    namespace: str
    uid: str
    digest: str

    @property
    def content(self):
        return " ".join(self)


class Trial:
    def __init__(self, site, rng):
        self.site, self.rng = site, rng
        self.uids = {}
        self.jobs = {}  # the tree of each, by its name
        self.uploaded_at = {}
        for namespace in NAMESPACES:
            self.make_namespace(namespace)

    def new_name(self):
        return f"n{self.rng.getrandbits(48):x}"

    def any_tree(self):
        namespace = self.rng.choice(NAMESPACES)
        return Tree(namespace, self.uids[namespace], self.rng.choice(DIGESTS))

    def make_namespace(self, namespace):
        uid = self.uids[namespace] = self.new_name()
        self.site.change(lambda view: view.namespace(namespace, uid))

    def put_job(self, name, tree, **status):
        doc = with_inputs(jobkit.job_doc(name), tree.digest) | {"status": status}
        doc["metadata"]["namespace"] = tree.namespace
        self.jobs[name] = tree
        self.site.change(lambda view: view.put(deepcopy(doc)))

    def remove_job(self, name):
        namespace = self.jobs.pop(name).namespace
        self.site.change(lambda view: view.remove("Job", namespace, name))

    async def upload(self):
        if not (informed := self.site.informed()):
            return
        tree, asked = self.any_tree(), self.rng.choice(informed)
        fit = [name for name in FULL_TIME if name not in self.site.away]
        if not fit:
            with pytest.raises(PeerUnavailable):
                rules.keeper(tree.namespace, asked.view.snapshot, asked.name)
            return
        assert rules.keeper(tree.namespace, asked.view.snapshot, asked.name) == fit[0]
        keeper = self.site.hosts[fit[0]]
        keeper.catch_up()
        await keeper.upload(tree.namespace, tree.digest, 1, Laptop(tree.content.encode()), Pacer())
        self.uploaded_at[tree] = self.site.now
        if self.rng.random() < 0.3:  # The keeper goes before it hears of the Job.
            self.site.switch(keeper.name, on=False)
            self.put_job(self.new_name(), tree)
            await self.wait()

    async def create_job(self):
        """It names a recent upload, or the tree of another Job, as a retry does."""
        recent = (it for it, at in self.uploaded_at.items() if self.site.now < at + UNCLAIMED_S)
        trees = [it for it in (*recent, *self.jobs.values()) if it.uid in self.uids.values()]
        if trees:
            self.put_job(self.new_name(), self.rng.choice(trees))

    async def end_job(self):
        if not self.jobs:
            return
        name = self.rng.choice([*self.jobs])
        if self.rng.random() < 0.5:
            self.remove_job(name)
        else:
            self.put_job(name, self.jobs[name], conditions=[{"type": "Failed", "status": "True"}])

    async def replace_namespace(self):
        namespace = self.rng.choice(NAMESPACES)
        for name in [name for name, tree in self.jobs.items() if tree.namespace == namespace]:
            self.remove_job(name)
        self.make_namespace(namespace)

    async def start_pods(self):
        """Three pods of one host ask for a tree, which their namespace may never have had."""
        if not (informed := self.site.informed()):
            return
        host = self.rng.choice(informed)
        tree = self.rng.choice([self.any_tree(), *self.jobs.values()])
        holders = {it.name for it in self.site.running() if tree.content in it.contents()}
        without_holder = set(self.site.away) or "lost"
        expected = tree.content if holders else without_holder
        before, got = host.transfers, []

        async def start_pod():
            try:
                files = await host.ensure(tree.namespace, tree.digest, lambda *_: None)
                got.append((files / CONTENT).read_text())
            except InputsAway as away:
                got.append(set(away.nodes))
            except InputsLost:
                got.append("lost")

        async with trio.open_nursery() as pods:
            for _ in range(3):
                pods.start_soon(start_pod)
        await trio.testing.wait_all_tasks_blocked()
        assert got == [expected] * 3
        assert host.transfers - before == int(bool(holders) and host.name not in holders)

    async def night_or_morning(self):
        on = self.rng.random() < 0.6
        for name in BENCHES:
            self.site.switch(name, on=on)

    async def outage_or_repair(self):
        self.site.switch(self.rng.choice([*FULL_TIME]), on=self.rng.random() < 0.8)

    async def catch_up(self):
        for host in self.site.running():
            host.catch_up()

    async def change_room(self):
        for host in self.site.hosts.values():
            host.is_short = self.rng.random() < 0.4

    async def wait(self):
        self.site.now += self.rng.choice((60, UNCLAIMED_S, 12 * 3600, NEWEST_S))

    async def collect(self):
        for host in self.site.running():
            await host.store.collect()

    async def step(self):
        weights = {
            self.upload: 6,
            self.create_job: 3,
            self.end_job: 5,
            self.replace_namespace: 1,
            self.start_pods: 6,
            self.night_or_morning: 2,
            self.outage_or_repair: 6,
            self.catch_up: 2,
            self.change_room: 2,
            self.wait: 4,
        }
        (action,) = self.rng.choices([*weights], [*weights.values()])
        self.site.now += 1
        await action()
        await self.collect()
        kept = set().union(*(self.site.hosts[name].contents() for name in FULL_TIME))
        assert self.named() <= kept, f"a Job has lost its tree after {action.__name__}"

    def named(self):
        return {tree.content for tree in self.jobs.values()}

    async def settle(self):
        """Return the trees that are left on any host when all hosts are back for a week."""
        for name in self.site.hosts:
            self.site.switch(name, on=True)
        await self.catch_up()
        self.site.now += NEWEST_S + 1
        await self.collect()
        return set().union(*(host.contents() for host in self.site.hosts.values()))


@pytest.mark.parametrize("seed", seeds(40))
async def test_named_trees_stay_in_their_namespace_and_all_others_go(seed, tmp_path, monkeypatch):
    async with tasks() as nursery:
        trial = Trial(Site(tmp_path, nursery, monkeypatch), Random(seed))
        for _ in range(STEPS):
            await trial.step()

        assert await trial.settle() == trial.named()
        for name in [*trial.jobs]:
            trial.remove_job(name)
        await trial.settle()
        assert not [*tmp_path.glob("*/*")]
