"""A queue of Jobs with several home nodes. Odd seeds have a member of a release."""

import pytest

from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from edgek.controllers.partition.home import home_of
from edgek.controllers.scheduler import controller, queue
from edgek.status.behaviours.registry import summary
from tests.simulation.cluster import job_queue, manifests, pods, released
from tests.simulation.cluster.world import ClusterWorld, small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.seeds import seeds
from tests.support import release


def one_round(seed):
    with small_limits():
        world = ClusterWorld(seed, 3, stateful=True)
        world.queue = job_queue.JobQueue(world, seed)
        world.calm()
        world.queue.round()
        world.calm()
        return world.queue


@pytest.mark.parametrize("seed", seeds(20))
def test_jobs_start_in_order_and_all_finish(seed):
    assert one_round(seed).longest > 3


def test_small_jobs_use_the_hosts_that_a_large_one_has_not_reserved():
    assert any(one_round(seed).passes for seed in (0, 2, 4))


def test_a_reservation_of_the_wrong_host_is_found(monkeypatch):
    lack = queue._lack
    monkeypatch.setattr(queue, "_lack", lambda pod, here: -lack(pod, here))
    with pytest.raises(Broken, match="reserved"):
        any(not one_round(seed) for seed in (0, 2, 4))


@pytest.mark.skipif(not release.is_available(), reason="it needs git's history")
def test_a_member_of_the_last_release_keeps_the_order_too():
    assert released.of_seed(1) == release.LAST
    assert one_round(1).longest > 3


@pytest.mark.long
def test_a_scheduler_without_a_queue_is_found(monkeypatch):
    monkeypatch.setattr(controller, "_by_turn", controller._by_priority)
    with pytest.raises(Broken, match=r"order|reserved|starved"):
        one_round(0)


def test_the_jobs_of_a_lost_home_take_one_line_and_hold_no_others_up():
    with small_limits():
        world = ClusterWorld(0, 3, stateful=True)
        jobs = job_queue.JobQueue(world, 0)
        world.calm()
        agent, _, lost = world.agents
        for each in (lost, lost, lost, agent):
            jobs._submit(each)
            world.net.run(1.0)
        world.stop(lost.machine, power=True)
        for seconds in (400.0, 300.0):
            world.net.run(seconds)
            snapshot = agent.snapshot
            assert len(snapshot.on_node("")) > 3
            assert len(summary(snapshot, agent.wall()).causes) <= 2  # with the node's line
        own = [job for job in snapshot.list(Job) if home_of(job, snapshot) == agent.name]
        assert sum(bool(job.status.succeeded) for job in own) >= 6


def submit(world, agent, name, cpu, host=None):
    doc = job_queue.requesting(manifests.job(job_queue.APP), cpu)
    doc["metadata"]["name"] = name
    doc["spec"] |= {"completions": 1, "parallelism": 1, "backoffLimit": 0}
    if host is not None:
        doc["spec"]["template"]["spec"]["nodeSelector"] = {"kubernetes.io/hostname": host.name}
    world.operators.apply(agent, doc)
    world.net.run(5.0)


def finish(world, host, uid):
    world.ledger.succeeded(host.name, host.machine.containers.pop(uid))
    host.machine.exited[uid] = "Succeeded"
    host.wake()


@pytest.mark.parametrize("seed", range(3))
def test_a_job_that_loses_the_race_for_an_unreserved_host_does_not_fail(seed, monkeypatch):
    """Two pods end in quick succession. The first makes room for `small`, and both for `large`."""
    monkeypatch.setattr(pods.Pods, "_finish_later", lambda *_: None)
    monkeypatch.setattr(pods, "EXIT_S", (0.01, 0.01))
    with small_limits():
        world = ClusterWorld(seed, 3, stateful=True)
        world.calm()
        first, second, wanted = world.agents
        running = ((first, "1300m"), (second, "2300m"), (wanted, "1800m"), (wanted, "1800m"))
        for number, (host, cpu) in enumerate(running):
            submit(world, host, f"running{number}", cpu, host)
        submit(world, first, "large", job_queue.LARGE)
        submit(world, second, "small", job_queue.SMALL)
        monkeypatch.setattr(type(world.net), "late_s", lambda *_: 0.3)
        for uid in list(wanted.machine.containers):
            finish(world, wanted, uid)
            world.net.run(0.2)
        for _ in range(3):
            world.net.run(10.0)
            for host in world.agents:
                for uid in list(host.machine.containers):
                    finish(world, host, uid)
        assert [pod.status.reason for pod in wanted.snapshot.list(Pod)].count("OutOfcpu") == 1
        jobs = wanted.snapshot.list(Job)
        assert [(job.status.succeeded, job.status.failed) for job in jobs] == [(1, None)] * 6
