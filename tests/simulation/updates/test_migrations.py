"""The project of `updates/group.py`, with a migration Job on the host that has no data.

Its checks count the Job as a member that runs its digest's version, and one is added:

    migrated    a new version starts only after its own migration, and none of another since
"""

import pytest

from edgek.api.podspec.options import DEPENDS_ON
from edgek.api.stored import digests
from edgek.api.stored.update_record import as_run
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.writes import with_annotations
from edgek.projects.updates.attempts import migrations
from tests.simulation.cluster import manifests, pods
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import drawn_steps
from tests.simulation.updates import group, trials
from tests.simulation.updates.world import APP, FIRST

pytestmark = pytest.mark.long

JOB = "migrate"


class Members(group.Members):
    def _start(self, pod, mounts):
        world, snapshot = self.agent.world, self.agent.snapshot
        name, job = pod.metadata.labels["app"], top_workload(pod, snapshot)
        if name == JOB and job and (source := migrations.digest_source(job, FIRST, snapshot)):
            stamp = as_run(source).template().metadata.annotations.get(digests.STAMP)
            pod = with_annotations(pod, {digests.STAMP: stamp})
        if name == APP and (version := group.version_of(pod)) not in (1, world.migrated):
            raise Broken(f"migrated: {version} starts after the migration {world.migrated}")
        super()._start(pod, mounts)

    def _finish_later(self, box):
        self.agent.world.migrated = group.version_of(box.pod)
        super()._finish_later(box)


class MigrationWorld(group.GroupWorld):
    PODS, migrated = Members, 0

    def _manifests(self, image):
        app, worker = super()._manifests(image)
        app["spec"]["template"]["metadata"]["annotations"][DEPENDS_ON] += f",{APP}:{JOB}=completed"
        job = manifests.job(JOB)
        job["spec"] |= {"completions": 1, "parallelism": 1}
        job["spec"]["template"]["spec"] |= {
            "containers": [{"name": JOB, "image": image}],
            "nodeSelector": {"kubernetes.io/hostname": self.hosts[group.WORKER]},
        }
        return [job, app, worker]


@pytest.mark.parametrize("program", ["sound", "crashes"])
@pytest.mark.parametrize("accident", [trials.power_cut, trials.partition])
def test_a_migration_survives_an_accident_at_any_step(program, accident, monkeypatch):
    monkeypatch.setattr(group, "GroupWorld", MigrationWorld)
    monkeypatch.setattr(pods, "FAILING", 0.0)
    monkeypatch.setattr(pods, "JOB_S", (3.0,))
    counts = []
    assert group.run(0, group.TAGS, lambda world: counts.append(trials.steps(world, program))) == ""
    for step in drawn_steps(counts[0], 3):
        assert group.run(0, group.TAGS, trials.steps, program, accident, step) == "", step
