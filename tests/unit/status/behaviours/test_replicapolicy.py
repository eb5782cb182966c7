"""A ReplicaPolicy gives the claims of this node, n1, their replicas, and never takes one away."""

import pytest

from edgek.api.kinds.replicapolicy import ReplicaPolicy
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete
from tests.support.objects.storagekit import (
    claim_yaml,
    manifest,
    on,
    state,
    three_nodes,
    workload_yaml,
)
from tests.unit.status.behaviours.delivered.cases_protection import app, waiver


def policy(**spec):
    return manifest("ReplicaPolicy", "all", "edgek.dev/v1", spec=spec)


def replica(name, claim):
    return manifest("VolumeReplica", name, "edgek.dev/v1", spec={"claimName": claim})


def run(cluster, *manifests):
    cluster.apply(*manifests)
    cluster.serve()


def replicated(cluster):
    return sorted(each.spec.claim_name for each in cluster.snapshot.list(VolumeReplica))


@pytest.fixture
def cluster():
    cluster = three_nodes()
    run(cluster, claim_yaml(), app("data"))
    return cluster


def test_present_and_later_claims_get_one_replica(cluster):
    run(cluster, policy(interval="1m"))
    run(cluster, claim_yaml("later"), app("later", name="later"))
    assert replicated(cluster) == ["data", "later"]
    assert {str(each.spec.interval) for each in cluster.snapshot.list(VolumeReplica)} == {"1m"}
    assert state(cluster, cluster.snapshot.get(ReplicaPolicy, "", "all")).startswith("Settled")


@pytest.mark.parametrize("before", [[waiver("data"), policy()], [policy(namespaces=["other"])]])
def test_a_waived_or_unselected_claim_gets_none(cluster, before):
    for each in before:
        run(cluster, each)
    assert replicated(cluster) == []


def test_a_persons_replica_counts_and_keeps_its_name(cluster):
    run(cluster, claim_yaml("db"), app("db", name="db"), replica("data", "db"))
    run(cluster, policy())
    assert replicated(cluster) == ["data", "db"]
    assert cluster.snapshot.get(VolumeReplica, "default", "data").spec.claim_name == "db"


def test_only_the_volumes_node_creates_it(cluster):
    run(cluster, policy(), claim_yaml("far"), workload_yaml("far", ["far"], **on("n2")))
    assert replicated(cluster) == ["data"]


def test_it_outlasts_the_workload_and_the_policy_and_ends_with_the_claim(cluster):
    run(cluster, policy())
    (made,) = cluster.snapshot.list(VolumeReplica)
    for key in (ObjectKey("Deployment", "default", "web"), ObjectKey("ReplicaPolicy", "", "all")):
        cluster.commit(Delete(key))
        cluster.serve()
        assert cluster.snapshot.list(VolumeReplica) == (made,)
    run(cluster, policy())
    cluster.commit(Delete(ObjectKey("PersistentVolumeClaim", "default", "data")))
    cluster.serve()
    assert replicated(cluster) == []
