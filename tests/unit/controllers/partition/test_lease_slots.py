"""Pods of sets under `onPartition: witness`: which may run at once, whoever made them and where."""

from __future__ import annotations

import pytest

from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import BACK_S, Away, NodeLiveness
from edgek.controllers import policies as partition
from edgek.controllers.partition import lease_slots
from edgek.controllers.partition.lease_slots import SLOT, identity
from edgek.controllers.policies import LOST_AFTER_S
from edgek.controllers.workloads.replicaset import REPLACES
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import deployment_yaml

POLICY = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: once}
spec: {targets: {selector: {matchLabels: {app: web}}}, onPartition: witness}
"""
RECREATE = "  strategy: {type: Recreate}\n"


def places(cluster):
    """The slot numbers of the live pods."""
    return sorted(identity(p).rpartition("/")[2] for p in cluster.live())


@pytest.fixture
def cluster():
    made = Cluster()
    made.apply(POLICY, deployment_yaml(replicas=3, extra=RECREATE))
    made.run_all()
    return made


def update(cluster, image="img:2"):
    def change(doc):
        doc["spec"]["template"]["spec"]["containers"][0]["image"] = image

    cluster.edit(Deployment, "web", change)


def test_each_has_a_slot_of_its_own(cluster):
    assert all(partition.needs_lease(p, cluster.snapshot) for p in cluster.live())
    assert {identity(p) for p in cluster.live()} == {f"Deployment/default/web/{n}" for n in "012"}


def test_after_a_scale_down_the_first_slots_are_taken(cluster):
    (first,) = (p for p in cluster.live() if identity(p).endswith("/0"))
    cluster.delete(Pod, first.metadata.name, grace_s=30)
    cluster.scale("web", 2)
    cluster.serve()
    assert places(cluster) == ["0", "1"]


def test_a_replacement_gets_the_slot_of_the_lost_pod(cluster):
    (lost,) = cluster.on("n2")
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    (made,) = (p for p in cluster.live() if p.metadata.annotations.get(REPLACES))
    assert identity(made) == identity(lost), "it waits until the lost one's lease is over"
    message = partition.away_message(lost, cluster.snapshot, cluster.now)
    assert "replaced on another node when its lease expires" in message


def test_a_replacement_gets_the_slot_of_a_terminating_pod(cluster):
    (victim,) = cluster.on("n2")
    cluster.delete(Pod, victim.metadata.name, grace_s=30)
    cluster.settle()
    assert identity(victim) in {identity(p) for p in cluster.live()}


def test_a_node_that_is_cut_off_leaves_it_to_the_others(cluster):
    before = {p.metadata.uid for p in cluster.live()}
    gone = {n: Away(cluster.now) for n in ("n2", "n3")}
    cluster.cache.present(NodeLiveness(away=gone, cut_off=Away(cluster.now)))
    cluster.advance(3600)
    assert {p.metadata.uid for p in cluster.live()} == before
    theirs = cluster.on("n2")[0]
    assert "(onPartition: witness)" in partition.away_message(theirs, cluster.snapshot, cluster.now)


def test_of_a_new_version_and_a_lost_old_one_not_both_run(cluster):
    (lost,) = cluster.on("n2")
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    update(cluster)
    cluster.serve()
    new = [p for p in cluster.live() if p.spec.containers[0].image == "img:2"]
    assert len(new) == 3
    assert identity(lost) in {identity(p) for p in new}


def test_a_rolling_update_may_overlap_as_its_strategy_says():
    cluster = Cluster()
    cluster.apply(POLICY, deployment_yaml(replicas=2))
    cluster.run_all()
    before = {identity(p) for p in cluster.live()}
    update(cluster)
    cluster.settle()
    assert len({identity(p) for p in cluster.live()}) == len(cluster.live()) == 3
    cluster.run_all()
    assert places(cluster) == ["0", "1"]
    assert not before & {identity(p) for p in cluster.live()}


def test_of_two_with_one_slot_the_one_that_runs_keeps_it(cluster):
    """Both sides of a partition have scaled up, and each gave the next slot away."""
    first, second, third = sorted(cluster.live(), key=lambda p: p.metadata.name)
    slot = {"metadata": {"annotations": {SLOT: identity(first)}}}
    cluster.edit(Pod, third.metadata.name, lambda d: d["metadata"]["annotations"].update(
        slot["metadata"]["annotations"]))  # fmt: skip
    cluster.run_pod(third, ready=False)
    cluster.settle()
    after = {p.metadata.name: identity(p) for p in cluster.live()}
    assert after[first.metadata.name] == identity(first)
    assert after[second.metadata.name] == identity(second)
    assert places(cluster) == ["0", "1", "2"]


def test_a_policy_that_comes_later_gives_slots_to_those_that_run():
    cluster = Cluster()
    cluster.apply(deployment_yaml(replicas=2))
    cluster.run_all()
    assert not any(SLOT in p.metadata.annotations for p in cluster.live())
    cluster.apply(POLICY)
    cluster.settle()
    assert places(cluster) == ["0", "1"]


def test_a_node_that_has_not_heard_of_the_policy_fences_the_pod_all_the_same(cluster):
    assert all(lease_slots.is_fenced(pod, Index()) for pod in cluster.live())


def test_without_their_policy_they_need_no_lease_any_more(cluster):
    cluster.delete(WorkloadPolicy, "once")
    cluster.settle()
    assert not any(lease_slots.is_fenced(pod, cluster.snapshot) for pod in cluster.live())


def test_on_return_whoever_has_the_lease_stays(cluster):
    (lost,) = cluster.on("n2")
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()  # its lease is over: the replacement runs
    cluster.back("n2")
    cluster.run_pod(lost, ready=False)  # the fencer has ended it, and it gets no lease
    cluster.advance(BACK_S)
    cluster.everybody()
    cluster.serve()
    assert lost.metadata.uid not in {p.metadata.uid for p in cluster.live()}
    assert places(cluster) == ["0", "1", "2"]
    assert all(map(podstate.is_ready, cluster.live()))


@pytest.mark.parametrize("written", ["x" * 10_000, "Pod/default/db", ""])
def test_what_people_write_there_harms_nobody(cluster, written):
    victim = cluster.live()[0]
    cluster.edit(Pod, victim.metadata.name, lambda d: d["metadata"]["annotations"].update(
        {SLOT: written}))  # fmt: skip
    found = cluster.snapshot.get(Pod, "default", victim.metadata.name)
    assert len(identity(found)) <= lease_slots.SLOT_CHARS_MAX
    cluster.settle()
    assert places(cluster) == ["0", "1", "2"]
