"""The manifests folder in simulated clusters: the real plan and commits, on a folder in memory.

All hosts are made from one system image, so their folders have one inode number and birth time.
"""

from random import Random
from unittest import mock

import pytest
import trio

from edgek.api.core import ConfigMap
from edgek.api.manifest import load
from edgek.errors import EdgekError
from edgek.sources.filedrop import core, records
from edgek.sources.filedrop.commits import Committer
from tests.simulation.cluster.agent import Alarm
from tests.simulation.cluster.volumes import Store
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds
from tests.simulation.storage.tasks import Patched, Tasks
from tests.support.services.gitkit import maps

INODE, BIRTHS = "inode 13", (1,)


class FolderWorld(ClusterWorld):
    def __init__(self, seed):
        self.folders = {}  # by a machine's key: the names of each file's ConfigMaps
        self.is_released = False  # Hosts note no origin, and so never write a record for that.
        super().__init__(seed, 3)
        self.net.weather = self.fair

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._end_agents()

    def start(self, machine):
        super().start(machine)
        agent, rng = machine.agent, Random(self.rng.random())
        alarm = Alarm(agent, lambda: agent.waking.run())
        agent.waking = Tasks(lambda: agent.now, alarm, rng, Patched(()))
        agent.waking.start(self._follow, agent, self.folders.setdefault(machine.key, {}))

    def stop(self, machine, *, power):
        agent = machine.agent
        super().stop(machine, power=power)
        if agent is not None:
            agent.waking.kill()

    async def _follow(self, agent, folder):
        committer = Committer(agent.config, Store(agent), agent.cache)
        while True:
            await trio.sleep(1)
            await agent.cache.wait_current()
            try:
                await self._round(agent, committer, folder)
            except EdgekError as error:
                self.note(f"{agent.name} tries again: {error}")

    async def _round(self, agent, committer, folder):
        index, elsewhere = committer.index()
        if self.is_released and index.keys() >= folder.keys():
            return
        loaded = {name: tuple(load(maps(*names).encode())) for name, names in folder.items()}
        seen = dict.fromkeys(index) | {
            name: core.ManifestFile("+".join(folder[name]), tuple(m.key for m in manifests))
            for name, manifests in loaded.items()
        }
        origin = core.FileOrigin(agent.store.node_id, BIRTHS)
        facts = {"elsewhere": elsewhere, "origin": lambda _: origin, "exists": agent.store.get}
        for action in core.plan(seen, index, INODE, **facts):
            name = action.file
            if isinstance(action, core.Apply):
                what = name, seen[name].hash, INODE, loaded[name], action.deletes, action.held
                await committer.apply(*what, origin=origin)
            elif isinstance(action, core.Delete):
                await committer.remove(index[name], action, origin)

    def comes_to(self, *names):
        """Whether all hosts have just these ConfigMaps, and still do a while later."""

        def has_them():
            found = (
                {m.key.name for m in a.snapshot.list(ConfigMap, "default")} for a in self.agents
            )
            return all(each == {*names} for each in found)

        self._within(90, has_them)
        self.net.run(20)
        return has_them()


def without_origin(node, applied, folder="", document=records.document):
    doc = document(node, applied)  # The release recorded no folder either.
    del doc["data"]["origin"]
    return doc


def deploy(site, *, released):
    host = site.rng.choice(site.staying)
    site.is_released = released
    with mock.patch.object(records, "document", without_origin if released else records.document):
        site.folders[host.key] |= {"a.yaml": ("a",), "b.yaml": ("b1", "b2"), "c.yaml": ("c",)}
        assert site.comes_to("a", "b1", "b2", "c")
    site.stop(host, power=True)
    site.is_released = False
    return host


def cut_power_soon(site, host):
    site.start(host)
    site.net.run(site.rng.uniform(0, 5))
    site.stop(host, power=True)
    site.start(host)


@pytest.mark.parametrize("released", [False, True])
def test_a_host_that_is_installed_anew_deletes_only_what_it_has_seen(released):
    for seed in seeds(2):
        with FolderWorld(seed) as site:
            old = deploy(site, released=released)
            site.remove(old, by := site.rng.choice(site.agents))
            site.agree()
            new = site.replace(old, by)
            folder = site.folders[new.key] = {"b.yaml": ("b1",), "c.yaml": ("c",)}
            cut_power_soon(site, new)
            assert site.comes_to("a", "b1", "b2", "c"), seed
            folder.clear()
            assert site.comes_to("a", "b2"), seed


@pytest.mark.parametrize("released", [False, True])
def test_a_boot_or_an_upgrade_replaces_nothing(released):
    for seed in seeds(2):
        with FolderWorld(seed) as site:
            host = deploy(site, released=released)
            del site.folders[host.key]["a.yaml"]
            site.folders[host.key]["b.yaml"] = ("b1",)
            cut_power_soon(site, host)
            assert site.comes_to("b1", "c"), seed
