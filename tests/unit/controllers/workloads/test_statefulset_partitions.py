"""A StatefulSet's pods while nodes are unreachable: an identity never runs twice."""

import pytest
import yaml

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME
from edgek.cluster.cache.node_liveness import BACK_S, Back, NodeLiveness
from edgek.cluster.store.api import Bind
from edgek.controllers.partition.lease_slots import FENCED, identity
from tests.support.benches.statefulsets import (
    claimed,
    claims,
    manifest,
    pod,
    policy,
    state,
    steps,
    sts,
)
from tests.support.objects.storagekit import report, storage
from tests.unit.controllers.partition.fenced_cluster import OVER_S, Cluster


def on_n2(*before):
    """Return three nodes with db-0 on n2. This node, n1, is the home node."""
    cluster = Cluster()
    cluster.apply(*before, manifest(replicas=1))
    cluster.settle(["statefulset"])
    cluster.commit(Bind(pod(cluster, 0).key, "n2"))
    cluster.run_all()
    cluster.log.clear()
    return cluster


def move_home(cluster, name):
    cluster.edit(StatefulSet, "db", lambda doc: doc["metadata"]["annotations"].update({HOME: name}))
    cluster.settle()


def test_a_pod_on_an_unreachable_node_is_neither_replaced_nor_updated():
    cluster = on_n2()
    cluster.away("n2")
    cluster.apply(manifest("img:2", replicas=1))
    cluster.advance(3600)
    assert steps(cluster) == ""
    assert sts(cluster).status.available_replicas == 0
    assert "n2" in state(cluster).reason
    cluster.delete(Pod, "db-0", grace_s=30)
    cluster.advance(3600)
    assert steps(cluster) == ""


def test_it_is_replaced_once_its_node_is_removed():
    cluster = on_n2()
    cluster.away("n2")
    cluster.delete(Member, "n2", "")
    cluster.delete(Node, "n2", "")
    cluster.advance(60)
    assert steps(cluster) == "+0"
    assert pod(cluster, 0).spec.node_name in ("n1", "n3")


def test_a_fenced_pod_moves_under_the_same_lease_even_from_its_home_node():
    cluster = on_n2(yaml.safe_dump(policy(onPartition="witness")))
    move_home(cluster, "n2")
    old = pod(cluster, 0)
    cluster.away("n2")
    cluster.advance(OVER_S - 1)
    assert pod(cluster, 0).metadata.uid == old.metadata.uid
    cluster.advance(15)
    new = pod(cluster, 0)
    assert new.spec.node_name in ("n1", "n3")
    assert identity(new) == identity(old) == "Pod/default/db-0"
    assert FENCED in new.metadata.annotations
    cluster.delete(WorkloadPolicy, "db")
    cluster.settle()
    assert FENCED not in pod(cluster, 0).metadata.annotations


def test_a_majority_does_not_create_a_pod_that_the_home_node_may_have_created():
    cluster = on_n2()
    move_home(cluster, "n3")
    cluster.scale("db", 2, StatefulSet)
    cluster.away("n3")
    cluster.advance(3600)
    assert steps(cluster) == ""
    assert "waiting for its home node n3" in state(cluster).reason
    move_home(cluster, "n1")
    assert steps(cluster) == "+1"


def test_a_home_node_in_the_minority_neither_creates_nor_deletes():
    cluster = on_n2()
    cluster.away("n2", "n3", cut_off=True)
    for replicas in (2, 0):
        cluster.scale("db", replicas, StatefulSet)
        cluster.advance(60)
        assert steps(cluster) == ""


def test_a_pod_with_a_local_volume_restarts_while_its_home_node_is_away():
    cluster = Cluster()
    report(cluster, storage=[storage()])
    cluster.apply(manifest(**claimed(replicas=1)))
    cluster.run_all()
    move_home(cluster, "n2")
    cluster.away("n2", "n3", cut_off=True)
    cluster.scale("db", 2, StatefulSet)
    cluster.delete(Pod, "db-0", grace_s=30)
    cluster.log.clear()
    cluster.run_all()
    assert steps(cluster) == "+0"
    assert (pod(cluster, 0).spec.node_name, pod(cluster, 0).status.phase) == ("n1", "Running")


def test_a_pod_whose_volume_was_on_a_removed_node_waits_until_its_claim_is_deleted():
    cluster = Cluster()
    report(cluster, storage=[storage(free=1 << 30)])
    report(cluster, "n2", storage=[storage()])
    cluster.apply(manifest(**claimed(replicas=1)))
    cluster.run_all()
    assert pod(cluster, 0).spec.node_name == "n2"
    cluster.away("n2")
    cluster.delete(Member, "n2", "")
    cluster.delete(Node, "n2", "")
    cluster.advance(60)
    assert not pod(cluster, 0).spec.node_name
    cluster.delete(PersistentVolumeClaim, "data-db-0")
    cluster.advance(60)
    assert pod(cluster, 0).spec.node_name == "n1"


def with_two_claims():
    cluster = Cluster()
    report(cluster, storage=[storage()])
    cluster.apply(manifest(**claimed("Delete", "Delete", replicas=2)))
    cluster.run_all()
    return cluster


def edit_claim(cluster, **metadata):
    cluster.edit(PersistentVolumeClaim, "data-db-1", lambda doc: doc["metadata"].update(metadata))


@pytest.mark.parametrize("saved", [True, False])
@pytest.mark.parametrize("owner", [(Pod, "db-1"), (StatefulSet, "db")])
def test_a_node_that_catches_up_deletes_no_claim_that_another_may_have_saved(owner, saved):
    cluster = with_two_claims()
    if owner[0] is Pod:
        cluster.scale("db", 1, StatefulSet)
        cluster.settle(["statefulset"])
    cluster.away("n2", "n3", cut_off=True)
    cluster.delete(*owner, grace_s=0)
    cluster.settle(["gc"])
    cluster.cache.present(NodeLiveness(back={"n3": Back(cluster.now, 60.0)}))
    cluster.settle(["gc"])
    assert "deletionTimestamp" not in cluster.doc(PersistentVolumeClaim, "data-db-1")["metadata"]
    if saved:  # This write was made before the owner's deletion, but arrives after it.
        edit_claim(cluster, ownerReferences=[])
    cluster.everybody()
    cluster.advance(BACK_S)
    cluster.run_all()
    assert ("data-db-1" in claims(cluster)) == saved


def test_a_pending_pod_gets_a_new_claim_if_a_node_that_did_not_know_it_deleted_the_old_one():
    cluster = with_two_claims()
    before = claims(cluster)
    cluster.delete(Pod, "db-1", grace_s=0)
    cluster.settle()
    assert (pod(cluster, 1).spec.node_name, pod(cluster, 1).status.phase) == ("n1", "Pending")
    cluster.delete(PersistentVolumeClaim, "data-db-1")
    edit_claim(cluster, finalizers=[])
    cluster.settle()
    assert claims(cluster)["data-db-1"] != before["data-db-1"]
    assert cluster.doc(PersistentVolumeClaim, "data-db-1")["status"]["phase"] == "Bound"
