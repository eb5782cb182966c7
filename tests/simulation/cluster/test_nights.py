"""A lab goes through nights, in which its three benches go off at moments that a seed picks."""

from random import Random

import pytest

from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.node import PART_TIME
from edgek.api.pod import Pod
from edgek.controllers.jobs.records import JobRecord
from tests.simulation.cluster import manifests, pods
from tests.simulation.cluster.lab import (
    BENCHES,
    assert_settled,
    switch_off,
    switch_on,
    world,  # noqa: F401
)
from tests.simulation.cluster.operators import AT_MOST_ONCE
from tests.simulation.cluster.part_time import label
from tests.simulation.cluster.stateful_trials import isolate
from tests.support.benches.controllerkit import deployment_yaml

# ruff: noqa: F811
SERVICES = {"one": 1, "two": 2, "five": 5}


def on_benches(doc):
    spec = doc["spec"].get("jobTemplate", doc)["spec"]
    spec["template"]["spec"]["nodeSelector"] = {PART_TIME: "true"}
    return doc


def sweep(name, **limit):
    doc = on_benches(manifests.job(name, completionMode="Indexed"))
    doc["spec"] |= {"completions": 6, "parallelism": 6, **limit}
    return doc


def shut_down(world, machine):
    """Unlike at a power cut, the others hear of the ends before the host is gone."""
    world.cut_off_jobs(machine)
    machine.agent.wake()
    world.net.run(0.5)


def served_by_full_time_hosts(world):
    machines = (machine for machine in world.staying if machine.name not in BENCHES)
    return {box.key.name.split("-")[0] for m in machines for box in m.containers.values()}


@pytest.mark.parametrize("seed", range(3))
def test_nights_cost_no_retry_stop_no_service_and_pile_up_no_runs(world, seed, monkeypatch):
    rng, n1 = Random(seed), world.agents[0]
    monkeypatch.setattr(pods, "FAILING", 0.0)
    monkeypatch.setattr(pods, "JOB_S", (300.0,))
    label(n1, BENCHES)
    world.net.run(5)
    for name, replicas in SERVICES.items():
        world.people._apply(n1, deployment_yaml(name, replicas=replicas))
    sweeps = sweep("all", backoffLimit=1), sweep("each", backoffLimitPerIndex=1)
    world.operators.apply(n1, *sweeps, on_benches(manifests.cron_job("readout")))

    def jobs(prefix):
        return [job for job in n1.snapshot.list(Job) if job.key.name.startswith(prefix)]

    def has_begun(job):
        return any(pod.spec.node_name for pod in n1.snapshot.owned(Pod, job.metadata.uid))

    for _ in range(2):
        world.net.run(rng.uniform(30, 70))
        for bench in rng.sample(BENCHES, len(BENCHES)):
            if rng.random() < 0.5:
                shut_down(world, world.machines[bench])
            switch_off(world, [bench])
            assert served_by_full_time_hosts(world) >= SERVICES.keys()
            world.net.run(rng.choice((0.0, 2.0, 20.0)))
        world.net.run(rng.uniform(150, 200))
        assert sum(not has_begun(job) for job in jobs("readout")) == 1
        switch_on(world)

    world.operators.delete(n1, *n1.snapshot.list(CronJob))
    assert world._within(400, lambda: all(job.status.completion_time for job in jobs("")))
    for job in jobs(""):
        assert (job.status.succeeded, job.status.failed) == (6, None)
        assert JobRecord.of(job).interruptions
    assert served_by_full_time_hosts(world) >= SERVICES.keys()
    assert_settled(world)


def test_a_cron_job_that_is_created_anew_behind_a_cut_has_runs_of_its_own(world, monkeypatch):
    monkeypatch.setattr(pods, "FAILING", 0.0)
    monkeypatch.setattr(pods, "JOB_S", (3.0,))
    n1, n2, *_ = world.agents
    cron = manifests.cron_job("dump", **AT_MOST_ONCE)
    world.operators.apply(n1, cron)
    world.net.run(5)
    isolate(world, n2)
    world.net.run(20)
    world.operators.delete(n2, *n2.snapshot.list(CronJob))
    world.net.run(1)
    world.operators.apply(n2, cron)
    world.net.run(70)
    names = [name for _, name in world.ledger.scheduled]
    assert len(names) > len(set(names)), "each side has run its CronJob at the same time"
    world.heal_links()
    world.net.run(60)
    assert len(n1.snapshot.list(CronJob)) == 1
    assert_settled(world)
