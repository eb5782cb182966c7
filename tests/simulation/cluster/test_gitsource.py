"""A GitSource in simulated clusters: the real loop on every host, and a fake server."""

import json
from random import Random

import pytest

from edgek.api.core import ConfigMap
from edgek.api.kinds.gitsource import GitSource
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.api.stored.project_record import ProjectRecord
from edgek.cluster.store.api import Apply, Delete
from edgek.controllers.partition.home import home_of
from edgek.sources.gitsource.task import Sources
from edgek.status.behaviours.registry import settled
from tests.simulation.cluster.agent import Alarm
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.stateful_trials import isolate
from tests.simulation.cluster.volumes import Store
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds
from tests.simulation.storage.tasks import Patched, Tasks
from tests.support.objects.prunekit import pod
from tests.support.services.gitkit import FakeGit, gitsource, maps

KEY = ObjectKey("GitSource", "", "site")


class GitWorld(ClusterWorld):
    """Each commit has the ConfigMap `every`, and one of its own."""

    def __init__(self, seed):
        self.git, self.number = FakeGit(), 0
        super().__init__(seed, 3)
        self.net.weather, self.git.delay_s = self.fair, lambda: self.rng.uniform(0, 0.5)
        self.push()
        agent = self.rng.choice(self.agents)
        doc = _admit(agent, gitsource(interval="2s"), None, apply=True)
        agent.commit(Apply(KEY, doc), who="person")
        assert self._within(30, self.is_applied)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._end_agents()

    def start(self, machine):
        super().start(machine)
        agent, rng = machine.agent, Random(self.rng.random())
        alarm = Alarm(agent, lambda: agent.waking.run())
        agent.waking = Tasks(lambda: agent.now, alarm, rng, Patched(()))
        sources = Sources(agent.config, Store(agent), agent.cache, self.git, agent.wall)
        agent.waking.start(sources.run)

    def stop(self, machine, *, power):
        agent = machine.agent
        super().stop(machine, power=power)
        if agent is not None:
            agent.waking.kill()

    def push(self):
        self.number += 1
        self.commit = self.git.push(maps("every", f"only-{self.number}", value=self.number))

    def home(self):
        view = self.agents[0].snapshot
        return self.machines[home_of(view.find(KEY), view)]

    def values(self, agent):
        return {m.key.name: m.data["value"] for m in agent.snapshot.list(ConfigMap, "default")}

    def is_applied(self, agents=None):
        wanted = dict.fromkeys(("every", f"only-{self.number}"), str(self.number))
        return all(
            self.values(agent) == wanted
            and (source := agent.snapshot.get(GitSource, "", KEY.name)).status.commit == self.commit
            and settled(source, agent.snapshot, agent.wall()).state == "Settled"
            for agent in agents or self.agents
        )

    def holds_a_project(self):
        sources = [agent.snapshot.find(KEY) for agent in self.agents]
        return all(source and source.status.conditions[0].reason == "Held" for source in sources)

    def recover(self):
        self.heal_links()
        for machine in self.staying:
            if machine.agent is None:
                self.start(machine)
        self.agree()
        self.net.run(15)
        assert self._within(90, self.is_applied), [self.values(agent) for agent in self.agents]


@pytest.mark.parametrize("accident", ["dies", "is cut off", "applies a commit unseen"])
def test_another_host_goes_on_and_the_old_one_brings_nothing_back(accident):
    for seed in seeds(2):
        with GitWorld(seed) as site:
            home = site.home()
            others = [agent for agent in site.agents if agent is not home.agent]
            site.net.run(site.rng.uniform(0, 2))
            site.push()
            if accident == "applies a commit unseen":
                site.git.delay_s = lambda: 0
                site.net.run(5, until=lambda: "only-2" in site.values(home.agent))  # noqa: B023
            if accident == "is cut off":
                isolate(site, home.agent)
                site.net.run(site.rng.uniform(0, 4))
            else:
                site.stop(home, power=True)
            site.push()
            assert site._within(90, lambda: site.is_applied(others)), seed  # noqa: B023
            site.push()
            site.net.run(10)
            site.recover()
            site._check_quiet()


class ProjectInGit:
    """Adds a Compose project to each commit. Its one object says how its file was read."""

    KEY = ObjectKey("Service", "default", "app")

    def __init__(self, git):
        self.reading, self.file, self._read = "old", b"first", git.read
        git.read = self.read

    async def read(self, *arguments):
        commit, built = await self._read(*arguments)
        labels = {"edgek.dev/compose-project": "default", "reading": self.reading}
        doc = {"apiVersion": "v1", "kind": "Service", "spec": {"clusterIP": "None"}}
        text = json.dumps(doc | {"metadata": {"name": "app", "labels": labels}})
        record = ProjectRecord("default", "", {"compose.yaml": self.file}, {}, (), {}, {})
        manifests = (*built.manifests, *load(text.encode()))
        return commit, built._replace(manifests=manifests, records=(record,))

    def readings(self, agents):
        return {agent.snapshot.find(self.KEY).metadata.labels["reading"] for agent in agents}


def test_a_project_that_an_upgrade_holds_stays_held_under_the_next_home_node(monkeypatch):
    for seed in seeds(2):
        monkeypatch.setattr("edgek.sources.gitsource.applier.__version__", "earlier")
        with GitWorld(seed) as site:
            project = ProjectInGit(site.git)
            site.push()
            assert site._within(30, site.is_applied), seed
            monkeypatch.undo()
            project.reading, home = "new", site.home()
            site.stop(home, power=False)
            site.start(home)
            assert site._within(60, site.holds_a_project), seed
            site.net.run(site.rng.uniform(0, 2))
            home = site.home()
            others = [agent for agent in site.agents if agent is not home.agent]
            site.stop(home, power=True)
            site.push()
            assert site._within(90, lambda: site.is_applied(others)), seed  # noqa: B023
            site.recover()
            assert project.readings(site.agents) == {"old"}, seed
            project.file = b"second"
            site.push()
            assert site._within(30, site.is_applied), seed
            assert project.readings(site.agents) == {"new"}, seed


def test_configuration_in_use_outlasts_the_home_node_and_goes_after_its_user():
    user = ObjectKey("Pod", "default", "user")
    for seed in seeds(2):
        with GitWorld(seed) as site:
            home = site.home()
            others = [agent for agent in site.agents if agent is not home.agent]
            doc = pod("user", "only-1")
            doc["spec"]["nodeSelector"] = {"no": "node"}
            others[0].commit(Apply(user, _admit(others[0], doc, None, apply=True)), who="person")
            site.agree()
            site.push()
            site.net.run(10)
            site.stop(home, power=True)
            site.push()
            wanted = {"every": "3", "only-1": "1", "only-3": "3"}
            assert site._within(90, lambda: [*map(site.values, others)] == [wanted] * 2), seed  # noqa: B023
            site.net.run(10)
            (kept,) = others[1].snapshot.find(KEY).status.kept
            assert "only-1 is kept until Pod user" in kept
            others[1].commit(Delete(user), who="person")
            assert site._within(30, lambda: site.is_applied(others)), seed  # noqa: B023
            site.recover()
            site._check_quiet()


def test_pushes_during_crashes_and_partitions_end_at_the_newest_commit():
    for seed in seeds(3):
        with GitWorld(seed) as site:
            for _ in range(12):
                machine = site.rng.choice((site.home(), *site.staying))
                if machine.agent is None:
                    site.start(machine)
                elif len(site.agents) > 1 and site.rng.random() < 0.4:
                    site.stop(machine, power=site.rng.random() < 0.5)
                else:
                    site.heal_links()
                    isolate(site, machine.agent)
                for _ in range(3):
                    site.push()
                    site.net.run(site.rng.uniform(0, 8))
            site.recover()
            site.agents[0].commit(Delete(KEY), who="person")
            site.net.run(20)
            for agent in site.agents:
                assert len(site.values(agent)) == 2, seed
                assert agent.snapshot.list(ConfigMap, "kube-system") == (), seed
