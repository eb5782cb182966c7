"""An answer about many objects lets other tasks run, and is still of one moment."""

import json
from collections import Counter

import pytest
import trio

from edgek.api.pod import Pod
from edgek.cluster.store import reading
from edgek.controllers.scheduler import queue
from edgek.status.behaviours import registry
from edgek.util.tasks import timeslice
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml
from tests.support.server.serverkit import serving

OWN = "/apis/edgek.dev/v1"
COUNT = 40
WORK = ((registry, "judge"), (queue, "Turn"), (reading, "decode_live"))


@pytest.fixture(scope="module")
def site():
    """Replicas and Jobs that fit nowhere."""
    bench = Bench()
    bench.apply(deployment_yaml(replicas=COUNT) + "      nodeSelector: {a: b}\n", service_yaml())
    containers = [{"name": "c", "image": "a"}]
    pod = {"restartPolicy": "Never", "nodeSelector": {"a": "b"}, "containers": containers}
    for number in range(COUNT):
        head = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": f"job{number}"}}
        bench.apply(json.dumps({**head, "spec": {"template": {"spec": pod}}}))
    bench.settle()
    return bench


class Steps(trio.abc.Instrument):
    """Counts the pieces of work in each step of a task."""

    def __init__(self, monkeypatch):
        self.step, self.work = 0, Counter()
        monkeypatch.setattr(timeslice, "TURN_S", 0)
        for owner, name in WORK:
            monkeypatch.setattr(owner, name, self._counting(getattr(owner, name)))

    def _counting(self, real):
        return lambda *args: self.work.update([self.step]) or real(*args)

    def before_task_step(self, task):
        self.step += 1


@pytest.mark.parametrize(
    ("path", "accepted"),
    [
        (f"{OWN}/status", "*/*"),
        (f"{OWN}/why/deployments/default/web", "*/*"),
        (f"{OWN}/why/services/default/web", "*/*"),
        (f"{OWN}/why/jobs/default/job9", "*/*"),
        (f"{OWN}/inspect/deployments/default/web", "*/*"),
        (f"{OWN}/describe/nodes/-/n1", "*/*"),
        (f"{OWN}/loops", "*/*"),
        (f"{OWN}/dashboard/projects", "*/*"),
        (f"{OWN}/dashboard/projects/default/dismissal", "*/*"),
        ("/metrics", "*/*"),
        ("/api/v1/pods", "application/json"),
        ("/apis/batch/v1/jobs", "text/plain"),
        ("/apis/batch/v1/jobs", "application/json;as=Table;v=v1;g=meta.k8s.io"),
    ],
)
async def test_no_step_does_work_for_each_object(site, monkeypatch, path, accepted):
    async with serving(store=site.store, now=lambda: site.now) as world:
        client, steps = await world.client(), Steps(monkeypatch)
        site.store._cache.clear()
        trio.lowlevel.add_instrument(steps)
        answer = await client.ask("GET", path, headers={"accept": accepted})
    assert answer.status == 200
    assert COUNT <= steps.work.total() <= 12 * COUNT
    assert max(steps.work.values()) <= 5


async def test_status_tells_of_the_moment_at_which_it_was_asked(site, monkeypatch):
    async with serving(store=site.store, now=lambda: site.now) as world:
        client, real = await world.client(), registry.judge
        before = (await client.ask("GET", f"{OWN}/status")).json()

        def judge_and_lose_the_pods(*args):
            for pod in world.cache.snapshot.list(Pod):
                world.cache.snapshot.pop(pod.key)
            return real(*args)

        monkeypatch.setattr(registry, "judge", judge_and_lose_the_pods)
        during = (await client.ask("GET", f"{OWN}/status")).json()
    assert before["unsettledCount"] > 3 * COUNT
    assert during["unsettled"] == before["unsettled"]
