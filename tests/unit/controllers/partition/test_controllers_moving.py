"""A fenced pod whose node is away: when it is made again, by whom, and when it is left alone."""

import attrs
import pytest

from edgek.api.codec import unstructure_part
from edgek.api.meta import ObjectKey
from edgek.api.pod import ContainerState, ContainerStateRunning, ContainerStatus, Pod
from edgek.cluster.store.api import Delete, PutStatus
from edgek.controllers.admission import chain
from edgek.controllers.admission.steps.podsecurity import ENFORCE
from edgek.controllers.partition import failover
from edgek.controllers.policies import away_message
from edgek.errors import Forbidden
from tests.unit.controllers.partition.fenced_cluster import DB, OVER_S, POLICY, Cluster


@pytest.fixture
def cluster():
    made = Cluster()
    made.apply(POLICY, DB)
    made.run_all()
    assert made.db.spec.node_name == "n2"
    return made


def test_it_is_made_again_when_its_lease_must_be_over(cluster):
    before = cluster.db
    cluster.away("n2")
    cluster.advance(OVER_S - 0.1)
    assert cluster.db == before
    cluster.advance(0.2)
    after = cluster.db
    assert after.metadata.uid != before.metadata.uid
    assert cluster.store.tombstoned(before.metadata.uid), "wherever the old one is, it must go"
    assert after.spec.node_name in ("n1", "n3")
    assert attrs.evolve(after.spec, node_name=None) == attrs.evolve(before.spec, node_name=None)
    assert after.metadata.labels == {"app": "db"}
    assert after.metadata.annotations["of"] == "person"
    assert "Moved" in {reason for reason, _ in cluster.events()}


def test_a_stricter_namespace_does_not_refuse_a_failover(cluster):
    labels = f"{{{ENFORCE}: restricted}}"
    cluster.apply(
        f"{{apiVersion: v1, kind: Namespace, metadata: {{name: default, labels: {labels}}}}}"
    )
    assert "PodSecurity" in chain.refusal(cluster.db, cluster.snapshot).message
    cluster.away("n2")
    cluster.advance(OVER_S + 0.1)
    assert cluster.db.spec.node_name in ("n1", "n3")


def test_a_failover_that_a_step_refuses_keeps_the_old_pod(cluster, monkeypatch):
    def deny(request):
        raise Forbidden("no")

    monkeypatch.setattr(chain, "STEPS", (*chain.STEPS, deny))
    before = cluster.db
    cluster.away("n2")
    cluster.advance(OVER_S + 0.1)
    assert cluster.db == before


def test_who_never_heard_of_the_policy_runs_it_on_without_a_lease():
    made = Cluster()
    made.apply(DB)
    made.run_all()
    made.run_pod(made.db)
    assert made.db.spec.node_name == "n2"
    made.away("n2")
    made.advance(600)
    before = made.db
    made.apply(POLICY)
    made.advance(600)
    assert made.db == before
    assert "stays bound to that node" in away_message(before, made.snapshot, made.now)


def test_what_has_begun_without_a_lease_is_not_made_again_though_it_is_pending():
    made = Cluster()
    made.apply(DB)
    made.run_all()
    pod = made.db
    running = ContainerState(running=ContainerStateRunning())
    status = attrs.evolve(
        pod.status, container_statuses=(ContainerStatus(name="c", state=running),)
    )
    made.commit(PutStatus(pod.key, unstructure_part(status)))
    made.apply(POLICY)
    made.away("n2")
    made.advance(600)
    assert made.db.metadata.uid == pod.metadata.uid


def test_once_made_it_stays(cluster):
    cluster.away("n2")
    cluster.advance(OVER_S + 1)
    uid = cluster.db.metadata.uid
    cluster.run_all()
    cluster.advance(60)
    cluster.everybody()
    cluster.advance(60)
    assert cluster.db.metadata.uid == uid


def test_a_node_that_is_back_within_the_lease_keeps_it(cluster):
    before = cluster.db
    cluster.away("n2")
    cluster.advance(OVER_S - 1)
    cluster.everybody()
    cluster.advance(60)
    assert cluster.db.metadata.uid == before.metadata.uid


def test_where_no_majority_of_voters_is_reached_it_stays_until_one_is(cluster):
    before = cluster.db
    cluster.votes.say(None)
    cluster.away("n2")
    cluster.advance(600)
    assert cluster.db == before, "it may well be running there"
    cluster.votes.say(OVER_S)
    cluster.settle()
    assert cluster.db.metadata.uid != before.metadata.uid


def test_a_node_that_is_cut_off_moves_nothing(cluster):
    before = cluster.db
    cluster.away("n2", "n3", cut_off=True)
    cluster.advance(600)
    assert cluster.db == before
    cluster.away("n2")
    cluster.advance(OVER_S + 1)
    assert cluster.db.metadata.uid != before.metadata.uid


def test_a_longer_belief_of_the_policy_counts(cluster):
    key = ObjectKey("WorkloadPolicy", "default", "once")
    cluster.commit(Delete(key))
    cluster.apply(POLICY.replace("witness}", 'witness, lostAfter: "5m"}'))
    before = cluster.db
    cluster.away("n2")
    cluster.advance(299)
    assert cluster.db.metadata.uid == before.metadata.uid
    cluster.advance(2)
    assert cluster.db.metadata.uid != before.metadata.uid


@pytest.mark.parametrize("what", ["deleting", "finalizer", "ended", "no policy"])
def test_what_is_left_as_it_is(cluster, what):
    pod = cluster.db
    match what:
        case "deleting":
            cluster.commit(Delete(pod.key, uid=pod.metadata.uid, grace_s=30))
        case "finalizer":
            cluster.edit(Pod, "db", lambda doc: doc["metadata"].update(finalizers=["a.b/c"]))
        case "ended":
            cluster.fail_pod(pod)
        case "no policy":
            cluster.commit(Delete(ObjectKey("WorkloadPolicy", "default", "once")))
    cluster.away("n2")
    cluster.advance(600)
    assert cluster.db is not None
    assert cluster.db.metadata.uid == pod.metadata.uid


def test_those_that_wait_for_voters_are_bounded(cluster, monkeypatch):
    monkeypatch.setattr(failover, "WAITING_MAX", 0)
    before = cluster.db
    cluster.votes.say(None)
    cluster.away("n2")
    cluster.advance(60)
    cluster.votes.say(OVER_S)
    cluster.advance(60)
    assert cluster.db == before, "not remembered; the next change of its node looks again"
    cluster.everybody()
    cluster.away("n2")
    cluster.advance(OVER_S + 1)
    assert cluster.db.metadata.uid != before.metadata.uid
