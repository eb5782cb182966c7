"""A BackupSchedule in simulated clusters: the real loop on every host, and a fake repository."""

from functools import partial
from random import Random

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.controllers.partition.home import home_of
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.status.behaviours.registry import settled
from edgek.storage.backup import schedules
from edgek.storage.offsite import layout
from tests.simulation.cluster.agent import Alarm
from tests.simulation.cluster.operators import _admit
from tests.simulation.cluster.part_time import label
from tests.simulation.cluster.stateful_trials import isolate
from tests.simulation.cluster.volumes import Store
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds
from tests.simulation.storage.tasks import Patched, Tasks
from tests.support.storage.offsitekit import (
    ONLY_ONE,
    FakeHosts,
    Repository,
    backup_schedule,
    bound,
    web,
)

KEY = ObjectKey("BackupSchedule", "", "nightly")


class BackupWorld(ClusterWorld):
    """A project has two volumes on each host. One point is kept, so a wrong removal leaves none."""

    def __init__(self, seed):
        self.repository = repository = Repository({})
        super().__init__(seed, 3)
        self.net.weather, repository.delay_s = self.fair, lambda: self.rng.uniform(0, 4)
        repository.volumes = {f"{name}-{n}": name for name in self.machines for n in (1, 2)}
        repository.docs = [{}, *bound(*repository.volumes)]
        self.versions = []  # each image, with the first snapshot that can have its data
        self.update()
        repository.after_forget = self.check_repository
        agent = self.rng.choice(self.agents)
        for member in agent.snapshot.list(Member):  # as `peers/levels.py` does
            marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
            agent.commit(*edit(member, marked), who="person")
        doc = _admit(agent, backup_schedule(schedule="@every 1m", keep=ONLY_ONE), None, apply=True)
        agent.commit(Apply(KEY, doc), who="person")
        assert self._within(90, lambda: "forget" in repository.calls)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._end_agents()

    def start(self, machine):
        super().start(machine)
        agent, rng = machine.agent, Random(self.rng.random())
        alarm = Alarm(agent, lambda: agent.waking.run())
        agent.waking = Tasks(lambda: agent.now, alarm, rng, Patched(()))
        hosts = FakeHosts(self.repository, agent.wall, partial(self.reaches, agent))
        me = agent.config.node_name
        agent.waking.start(schedules.run, me, Store(agent), agent.cache, hosts, agent.wall)

    def stop(self, machine, *, power):
        agent = machine.agent
        super().stop(machine, power=power)
        if agent is not None:
            agent.waking.kill()

    def reaches(self, agent, node):
        return self.machines[node].agent is not None and node not in agent.snapshot.presence.away

    def home(self):
        view = self.agents[0].snapshot
        return self.machines[home_of(view.find(KEY), view)]

    def verdicts(self):
        return [settled(a.snapshot.find(KEY), a.snapshot, a.wall()) for a in self.agents]

    def check_repository(self):
        points = self.repository.points()
        assert any(point.complete and len(point.parts) == 6 for point in points)
        files = {self.repository.files[part.id] for point in points for part in point.parts}
        assert files == {"consistent"}
        for point in layout.project_points(self.repository.saved, "default"):
            assert point.is_one_instant
            first, _, deployment, *_ = self.repository.files[point.point.id]
            (version,) = layout.projects_of(first)["default"].workloads
            assert deployment == web(version.images[0].image)
            for part in point.parts.values():
                ran = [image for image, since in self.versions if since <= int(part.id, 16)]
                assert ran[-1] == version.images[0].image

    def update(self):
        image = f"web:{len(self.versions)}"
        self.versions.append((image, len(self.repository.files)))
        self.repository.docs[0] = web(image)

    def recover(self):
        self.heal_links()
        for machine in self.staying:
            if machine.agent is None:
                self.start(machine)
        self.agree()
        calls = self.repository.calls
        calls.clear()
        assert self._within(240, lambda: "forget" in calls)
        assert self._within(90, lambda: {v.state for v in self.verdicts()} == {"Settled"})
        self.check_repository()


def test_another_host_leads_the_runs_and_says_whose_volume_is_missing():
    for seed in seeds(2):
        with BackupWorld(seed) as site:
            site.net.run(site.rng.uniform(0, 60))
            home = site.home()
            words = f"on node {home.agent.config.node_name}: it is unreachable"
            site.stop(home, power=True)
            assert site._within(240, lambda: all(words in v.reason for v in site.verdicts())), seed  # noqa: B023
            assert site._within(120, lambda: not site.repository.points()[-1].complete)
            site.check_repository()
            site.recover()


def test_crashes_and_partitions_and_updates_leave_a_complete_point_and_mix_no_instants():
    for seed in seeds(3):
        with BackupWorld(seed) as site:
            for _ in range(12):
                machine = site.rng.choice((site.home(), *site.staying))
                site.heal_links()
                if machine.agent is None:
                    site.start(machine)
                elif len(site.agents) > 2 and site.rng.random() < 0.3:
                    site.stop(machine, power=site.rng.random() < 0.5)
                elif site.rng.random() < 0.6:
                    isolate(site, machine.agent)
                site.net.run(site.rng.uniform(0, 20))
                if site.rng.random() < 0.4:
                    site.update()
                site.net.run(site.rng.uniform(0, 20))
                site.check_repository()
            site.recover()


def test_backups_go_on_without_the_part_time_hosts_even_after_a_boot():
    with BackupWorld(0) as world:
        server = next(machine for machine in world.staying if machine is not world.home())
        benches = [machine for machine in world.staying if machine is not server]
        world.repository.volumes = dict.fromkeys(world.repository.volumes, server.name)
        label(server.agent, [machine.name for machine in benches])
        world.net.run(20)
        for machine in world.staying:
            world.stop(machine, power=True)
        world.start(server)
        world.repository.calls.clear()
        assert world._within(300, lambda: "forget" in world.repository.calls)
        assert [verdict.state for verdict in world.verdicts()] == ["Settled"]


def test_part_time_hosts_that_are_never_on_together_are_each_saved_and_fail_no_run():
    with BackupWorld(0) as world:
        server, repository = world.home(), world.repository
        benches = [machine for machine in world.staying if machine is not server]
        label(server.agent, [machine.name for machine in benches])
        world.net.run(20)

        def stays_calm():
            return not world._within(180, lambda: server.agent.snapshot.find(KEY).status.problems)

        def saved_at(machine):
            parts = (part for point in repository.points() for part in point.parts)
            return max(part.time for part in parts if part.host == machine.name)

        times = {}
        for bench in benches:
            world.stop(bench, power=True)
        for bench in benches:
            assert stays_calm()
            assert [verdict.state for verdict in world.verdicts()] == ["Settled"]
            assert saved_at(server) > server.agent.wall() - 120 > saved_at(bench)
            times[bench.name] = server.agent.wall()
            world.start(bench)
            assert stays_calm()
            world.stop(bench, power=True)
        assert stays_calm()
        assert all(saved_at(bench) > times[bench.name] for bench in benches)
        world.recover()
