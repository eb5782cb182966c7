"""A release's own simulation leaves a lab on a Friday night, and this version goes on from it."""

from base64 import b64decode

import pytest

from edgek.api.kinds.job import Job
from edgek.api.kinds.pod_state import is_active
from edgek.api.pod import Pod
from tests.fakes.store import MemoryTxn
from tests.simulation.cluster.lab import (
    BENCHES,
    assert_settled,
    runs_in,
    status_of,
    switch_off,
    switch_on,
    world,  # noqa: F401
)
from tests.support import release

# ruff: noqa: F811
pytestmark = pytest.mark.skipif(not release.is_available(), reason="it needs git's history")
JOBS = ["pear", "apple", "quince", "fig"]  # in the order of the queue


def friday_night(benches, jobs):
    """A CronJob runs, and Jobs wait for a bench that has room for one. Return the hosts' disks."""
    from base64 import b64encode

    from edgek.cluster.store.layout import DATABASES
    from tests.simulation.cluster import manifests, part_time
    from tests.simulation.cluster.operators import AT_MOST_ONCE
    from tests.simulation.cluster.world import ClusterWorld, small_limits

    def rows(disk, name):
        return [[b64encode(x).decode() for x in row] for row in disk.range(name, b"", b"\xff" * 99)]

    with small_limits():
        lab = ClusterWorld(0, 5, stateful=True)
        lab.stormy = lab.net.weather = lab.fair
        first = lab.agents[0]
        part_time.record_levels(first)
        part_time.label(first, benches)
        cron = manifests.cron_job("dump", **AT_MOST_ONCE)
        cron["spec"]["successfulJobsHistoryLimit"] = 0
        lab.operators.apply(first, cron)
        lab.net.run(30)
        for name in benches:
            lab.stop(lab.machines[name], power=True)
        lab.net.run(30)
        for name in jobs:
            job = manifests.job(name, completionMode="Indexed", **AT_MOST_ONCE)
            job["spec"] |= {"completions": 1, "parallelism": 1}
            pod = job["spec"]["template"]["spec"]
            pod["nodeSelector"] = {"kubernetes.io/hostname": benches[0]}
            pod["containers"][0]["resources"] = {"requests": {"cpu": "3"}}
            lab.operators.apply(first, job)
        lab.net.run(5)
        while len(first.store.list("Job").docs) > len(jobs):  # The next ledger knows no run.
            lab.net.run(1)
        lab.net.run(2)
        for machine in lab.staying:
            lab.stop(machine, power=True)
        disks = {m.name: {name: rows(m.disk, name) for name in DATABASES} for m in lab.staying}
        return {"now": lab.net.now, "epochs": {m.name: m.epoch for m in lab.staying}, **disks}


def take_over(world, stored):
    switch_off(world, world.machines)
    for name, machine in world.machines.items():
        machine.disk, machine.epoch = MemoryTxn(), stored["epochs"][name]
        for database, rows in stored[name].items():
            machine.disk.put_many(database, [tuple(map(b64decode, row)) for row in rows])
    world.net.run(stored["now"] - world.net.now + 5)


@pytest.mark.parametrize("commit", release.since(release.LEVEL_6))
def test_its_pins_hold_and_its_jobs_start_in_order(world, commit, tmp_path, monkeypatch):
    monkeypatch.setattr("tests.simulation.cluster.pods.FAILING", 0.0)
    take_over(world, release.call(commit, tmp_path, friday_night, BENCHES, JOBS))
    switch_on(world, ["n1", "n2"])
    world.net.run(60)
    first = world.agents[0]
    assert runs_in(world, 2) == 2, "the CronJob needs no majority"
    assert_settled(world)
    part_time = status_of(first)["partTime"]
    assert (part_time["off"], part_time["pinned"]) == (list(BENCHES), ["n1", "n2"])

    def pods():
        return [pod for pod in first.snapshot.list(Pod) if pod.metadata.labels["app"] in JOBS]

    def have_all_succeeded():
        running = [pod for pod in pods() if pod.spec.node_name and is_active(pod)]
        assert len(running) <= 1
        started.extend({pod.metadata.labels["app"] for pod in running}.difference(started))
        return all(first.snapshot.get(Job, "default", name).status.succeeded for name in JOBS)

    started, waiting = [], {pod.metadata.uid for pod in pods()}
    switch_on(world)
    assert world._within(600, have_all_succeeded)
    assert started == JOBS
    assert {pod.metadata.uid for pod in pods()} == waiting
    assert_settled(world)
