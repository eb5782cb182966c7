"""A node goes and comes back: what counts, what is made, what is taken away, and what is said."""

import pytest
import yaml

from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.decoding.decode import admit
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.cluster.cache.node_liveness import BACK_S, Away, Back, NodeLiveness
from edgek.cluster.store.api import Bind, Create, Delete
from edgek.controllers import policies as partition
from edgek.controllers import settled
from edgek.controllers.networking.endpoints import serving_pods
from edgek.controllers.partition.lease_slots import identity
from edgek.controllers.policies import LOST_AFTER_S, is_lost, stop_in_s
from edgek.controllers.runtime.creator_grace import CREATOR_GRACE_S, MADE_BY
from edgek.controllers.workloads.replicaset import REPLACES, slot_of
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import deployment_yaml, service_yaml


@pytest.fixture
def cluster():
    made = Cluster()
    made.apply(deployment_yaml(replicas=3), service_yaml())
    made.run_all()
    assert {p.spec.node_name for p in made.live()} == {"n1", "n2", "n3"}
    return made


def test_the_pods_of_a_lost_node_run_elsewhere(cluster):
    (lost,) = cluster.on("n2")
    cluster.away("n2")
    cluster.settle()
    status = cluster.sets()[0].status
    assert (status.replicas, status.ready_replicas) == (3, 2), "believed, but not ready"
    assert len(cluster.live()) == 3
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    assert len(cluster.on("n1", "n3")) == 3
    assert cluster.on("n2") == [lost], "its object stays until the node returns or is removed"
    (extra,) = (p for p in cluster.live() if p.metadata.annotations.get(REPLACES))
    assert extra.metadata.annotations[REPLACES] == lost.metadata.uid
    assert slot_of(extra) == 3, "a slot of its own"
    status = cluster.deployment().status
    assert (status.replicas, status.available_replicas) == (3, 3)


def test_its_endpoints_are_not_ready_at_once(cluster):
    (lost,) = cluster.on("n2")
    assert len(cluster.addresses()) == 3
    cluster.away("n2")
    cluster.settle()
    assert cluster.addresses() == {p.status.pod_ip for p in cluster.on("n1", "n3")}
    listed = {a for s in cluster.slices() for e in s.endpoints for a in e.addresses}
    assert lost.status.pod_ip in listed


def test_on_return_the_stand_in_goes_and_the_healthy_pod_stays(cluster):
    before = {p.metadata.uid for p in cluster.live()}
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    cluster.advance(60)
    cluster.back("n2")
    cluster.serve()
    assert len(cluster.live()) == 4, "what it says may be as old as its absence"
    cluster.advance(BACK_S)
    cluster.everybody()
    cluster.serve()
    assert {p.metadata.uid for p in cluster.live()} == before
    assert len(cluster.addresses()) == 3


def test_a_stand_in_that_still_starts_stays_while_the_node_is_only_just_back(cluster):
    before = {p.metadata.uid for p in cluster.live()}
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S + 60)
    assert [p.status.phase for p in cluster.live()].count("Pending") == 1
    cluster.back("n2")
    cluster.advance(BACK_S - 0.1)
    assert len(cluster.live()) == 4, "the returned pod may only look ready"
    cluster.everybody()
    cluster.advance(BACK_S)
    assert {p.metadata.uid for p in cluster.live()} == before


def test_a_stand_in_that_found_no_node_gets_none_when_the_lost_one_returns():
    """Else both would run there for as long as nothing is surplus, on the same files."""
    cluster = Cluster()
    text = deployment_yaml(replicas=1, extra="  strategy: {type: Recreate}\n")
    cluster.apply(text + "      nodeSelector: {kubernetes.io/hostname: n2}\n")
    cluster.run_all()
    (lost,) = cluster.live()
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    assert len(cluster.live()) == 2, "one waits for n2"
    cluster.advance(60)
    cluster.back("n2")
    cluster.advance(BACK_S - 0.1)
    assert [p.metadata.uid for p in cluster.on("n2")] == [lost.metadata.uid]
    cluster.everybody()
    cluster.advance(BACK_S)
    assert [p.metadata.uid for p in cluster.live()] == [lost.metadata.uid]


def test_a_stand_in_is_bound_after_all_when_the_returned_pod_goes():
    cluster = Cluster()
    text = deployment_yaml(replicas=1)
    cluster.apply(text + "      nodeSelector: {kubernetes.io/hostname: n2}\n")
    cluster.run_all()
    (lost,) = cluster.live()
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.back("n2")
    cluster.settle()
    cluster.commit(Delete(lost.key, uid=lost.metadata.uid))
    cluster.advance(BACK_S)
    assert [bool(p.metadata.annotations.get(REPLACES)) for p in cluster.on("n2")] == [True]


def test_a_short_absence_moves_nothing(cluster):
    before = {p.metadata.uid for p in cluster.live()}
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S - 0.5)
    cluster.back("n2")
    cluster.advance(BACK_S)
    cluster.everybody()
    cluster.serve()
    assert {p.metadata.uid for p in cluster.live()} == before


def test_both_sides_of_a_partition_and_then_the_newest_go_first(cluster):
    """The other side made pods of its own; of six, the three that were there first stay."""
    before = {p.metadata.uid for p in cluster.live()}
    cluster.away("n2", "n3")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    assert len(cluster.on("n1")) == 3
    doc = cluster.doc(Pod, cluster.on("n1")[0].metadata.name)
    del doc["spec"]["nodeName"]
    lost = next(p for p in cluster.on("n2"))
    mine = next(p for p in cluster.on("n1") if p.metadata.uid in before)
    meta = {
        "name": "web-from-there", "namespace": "default",
        "labels": doc["metadata"]["labels"], "ownerReferences": doc["metadata"]["ownerReferences"],
        "annotations": {"edgek.dev/slot": "3", REPLACES: mine.metadata.uid},
    }  # fmt: skip
    made = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": doc["spec"]}
    key = ObjectKey("Pod", "default", "web-from-there")
    cluster.commit(Create(key, made), Bind(key, lost.spec.node_name))
    cluster.run_pod(cluster.snapshot.get(Pod, "default", "web-from-there"))
    cluster.advance(30)
    cluster.back("n2", "n3")
    cluster.advance(BACK_S)
    cluster.everybody()
    cluster.serve()
    assert {p.metadata.uid for p in cluster.live()} == before


def test_scaling_while_a_node_is_away(cluster):
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    cluster.scale("web", 1)
    cluster.serve()
    assert cluster.deployment().status.replicas == 1
    assert len(cluster.on("n2")) == 1
    cluster.everybody()
    cluster.advance(BACK_S)
    cluster.serve()
    assert len(cluster.live()) == 1


def test_of_too_many_pods_those_go_first_whose_node_is_away():
    made = Cluster()
    made.apply(
        deployment_yaml(replicas=3),
        "apiVersion: edgek.dev/v1\nkind: WorkloadPolicy\nmetadata: {name: patient}\n"
        "spec: {targets: {kind: Deployment, selector: {}}, lostAfter: 10m}\n",
    )
    made.run_all()
    made.away("n2")
    made.scale("web", 2)
    made.serve()
    assert not [p for p in made.on("n2") if not podstate.is_deleting(p)]
    assert len(made.on("n1", "n3")) == 2


def test_what_is_lost_elsewhere_is_made_again_once_a_host_is_no_longer_cut_off(cluster):
    cluster.apply(
        "apiVersion: edgek.dev/v1\nkind: WorkloadPolicy\nmetadata: {name: careful}\n"
        "spec: {targets: {kind: Deployment, selector: {}}, onPartition: stop}\n"
    )
    gone = {"n3": Away(cluster.now)}
    cluster.cache.present(NodeLiveness(away=gone, cut_off=Away(cluster.now)))
    cluster.advance(LOST_AFTER_S + 1)
    cluster.settle()
    assert not cluster.on("")
    cluster.cache.present(NodeLiveness(away=gone))  # a member was removed: one of two is half
    cluster.serve()
    assert len(cluster.on("n1", "n2")) == 3


def test_a_stand_in_that_fails_backs_off_in_its_own_slot(cluster):
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.settle()
    made = next(p for p in cluster.live() if p.metadata.annotations.get(REPLACES))
    cluster.fail_pod(made)
    cluster.settle()
    assert len([p for p in cluster.live() if podstate.is_active(p)]) == 3
    cluster.advance(11)
    assert len([p for p in cluster.live() if podstate.is_active(p)]) == 4


def test_a_lasting_rollout_does_not_wait_for_lost_pods(cluster):
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    cluster.edit(Deployment, "web", lambda d: d["spec"]["template"]["spec"]["containers"][0].update(
        image="img:2"))  # fmt: skip
    cluster.serve()
    status = cluster.deployment().status
    assert (status.updated_replicas, status.available_replicas, status.replicas) == (3, 3, 3)
    cluster.everybody()
    cluster.advance(BACK_S)
    cluster.serve()
    assert {p.spec.containers[0].image for p in cluster.live()} == {"img:2"}


def test_a_recreate_does_not_wait_for_lost_pods():
    cluster = Cluster()
    cluster.apply(deployment_yaml(replicas=3, extra="  strategy: {type: Recreate}\n"))
    cluster.run_all()
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    cluster.edit(Deployment, "web", lambda d: d["spec"]["template"]["spec"]["containers"][0].update(
        image="img:2"))  # fmt: skip
    cluster.serve()
    assert {p.spec.containers[0].image for p in cluster.on("n1", "n3")} == {"img:2"}


def test_a_recreate_goes_on_as_soon_as_an_old_pod_counts_as_lost():
    cluster = Cluster()
    policy = "spec: {targets: {selector: {matchLabels: {app: web}}}, lostAfter: 60s}\n"
    cluster.apply(
        f"apiVersion: edgek.dev/v1\nkind: WorkloadPolicy\nmetadata: {{name: slow}}\n{policy}",
        deployment_yaml(replicas=1, extra="  strategy: {type: Recreate}\n"),
    )
    cluster.run_all()
    (old,) = cluster.live()
    cluster.away(old.spec.node_name)
    cluster.advance(10)
    cluster.edit(Deployment, "web", lambda d: d["spec"]["template"]["spec"]["containers"][0].update(
        image="img:2"))  # fmt: skip
    cluster.advance(49)
    assert not cluster.live(), "it may still run"
    cluster.advance(2)
    assert [p.spec.containers[0].image for p in cluster.live()] == ["img:2"]


def bare_pod(cluster, name="solo", where="n2"):
    doc = yaml.safe_load("{apiVersion: v1, kind: Pod, spec: {containers: [{name: c, image: i}]}}")
    doc["metadata"] = {"name": name, "namespace": "default", "labels": {"app": "solo"}}
    key = ObjectKey("Pod", "default", name)
    cluster.commit(Create(key, admit(doc, create=True)), Bind(key, where))
    cluster.run_pod(cluster.snapshot.get(Pod, "default", name))
    return cluster.snapshot.get(Pod, "default", name)


def test_a_bare_pod_stays_where_it_is_and_says_why(cluster):
    pod = bare_pod(cluster)
    cluster.away("n2")
    cluster.advance(3600)
    assert cluster.snapshot.get(Pod, "default", "solo") == pod
    answer = behaviours.settled(pod, cluster.snapshot, cluster.now)
    assert answer.state == settled.UNSETTLED
    assert "node n2 is away since" in answer.reason
    assert "stays bound" in answer.reason


def test_what_is_said_while_a_node_is_away(cluster):
    (lost,) = cluster.on("n2")
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    lines = behaviours.explain(lost, cluster.snapshot, cluster.now)
    assert lines[0].startswith("node n2 is away since 2027-01-15T08:0")
    assert "is replaced on another node" in lines[0]
    made = next(p for p in cluster.live() if p.metadata.annotations.get(REPLACES))
    told = "\n".join(behaviours.explain(made, cluster.snapshot, cluster.now))
    assert f"replaces Pod {lost.metadata.name} on node n2" in told
    for obj in (cluster.deployment(), cluster.sets()[0], cluster.service()):
        assert behaviours.settled(obj, cluster.snapshot, cluster.now).state == settled.SETTLED, obj
    whole = behaviours.summary(cluster.snapshot, cluster.now)
    assert whole.state == settled.UNSETTLED
    assert "Node n2: node n2 is away since 2027-01-15T08:0" in whole.reason


def test_endpoints_of_a_node_that_is_only_just_back_serve_where_nobody_else_does(cluster):
    pod = bare_pod(cluster)
    presence = NodeLiveness(back={"n2": Back(0, 1)})
    others = cluster.on("n1")
    assert serving_pods([pod], presence) == [pod]
    assert serving_pods([pod, *others], presence) == others


POLICY = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: %s}
spec: {targets: {selector: {matchLabels: {app: web}}%s}, lostAfter: %s}
"""


def test_a_policy_says_how_long_a_node_is_believed(cluster):
    cluster.apply(POLICY % ("patient", "", "30s"))
    cluster.away("n2")
    cluster.advance(29)
    assert len(cluster.live()) == 3
    cluster.advance(1)
    assert len(cluster.live()) == 4


def test_the_older_policy_decides_and_a_kind_must_fit(cluster):
    cluster.apply(POLICY % ("bare", ", kind: Pod", "10m"))
    cluster.apply(POLICY % ("first", ", kind: Deployment", "30s"))
    cluster.advance(1)
    cluster.apply(POLICY % ("a-later", "", "5s"))
    (pod,) = cluster.on("n2")
    cluster.away("n2")
    assert not is_lost(pod, cluster.snapshot, cluster.now + 29)
    assert is_lost(pod, cluster.snapshot, cluster.now + 30)


def test_a_policy_that_comes_while_a_node_is_away_is_heeded(cluster):
    cluster.apply(POLICY % ("patient", "", "1h"))
    cluster.away("n2")
    cluster.advance(60)
    assert len(cluster.live()) == 3
    cluster.edit(WorkloadPolicy, "patient", lambda doc: doc["spec"].update(lostAfter="5s"))
    cluster.settle()
    assert len(cluster.live()) == 4


# --- a node that was removed -----------------------------------------------------------------


def test_the_pods_of_a_removed_node_are_collected(cluster):
    pod = bare_pod(cluster)
    cluster.away("n2")
    cluster.delete(Node, "n2", "")
    cluster.commit(Delete(ObjectKey("Member", "", "n2")))
    cluster.serve()
    assert cluster.node("n2") is None
    assert not cluster.on("n2")
    assert cluster.snapshot.get(Pod, "default", pod.metadata.name) is None
    assert len(cluster.on("n1", "n3")) == 3


def test_a_node_whose_host_is_there_registers_afresh_by_itself(cluster):
    cluster.delete(Node, "n2", "")
    cluster.settle()
    assert len(cluster.on("n2")) == 1, "its own agent answers to it"
    cluster.away("n2")
    cluster.settle()
    assert not cluster.on("n2")


def test_a_pod_that_turns_up_for_a_removed_node_goes_by_proof_only(cluster):
    stranger = bare_pod(cluster, "stranger", "n9")
    cluster.settle()
    assert cluster.snapshot.find(stranger.key) is not None, "absence proves nothing"
    cluster.commit(Delete(ObjectKey("Member", "", "n2")))
    cluster.away()
    cluster.delete(Node, "n2", "")
    cluster.serve()
    assert cluster.node("n2") is None
    late = bare_pod(cluster, "late", "n2")
    cluster.settle()
    assert cluster.snapshot.find(late.key) is None


# --- owners that disagree --------------------------------------------------------------------


def foreign(cluster, name="web-theirs", maker="n2"):
    """A pod of the set that another node has made just now."""
    doc = cluster.doc(Pod, cluster.on("n1")[0].metadata.name)
    del doc["spec"]["nodeName"]
    meta = {
        "name": name, "namespace": "default", "labels": doc["metadata"]["labels"],
        "ownerReferences": doc["metadata"]["ownerReferences"],
        "annotations": {"edgek.dev/slot": "3", MADE_BY: maker},
    }  # fmt: skip
    key = ObjectKey("Pod", "default", name)
    cluster.commit(Create(key, {**doc, "metadata": meta, "status": {"phase": "Pending"}}))
    return key


def test_what_another_node_has_just_made_is_not_surplus_yet(cluster):
    before = {p.metadata.uid for p in cluster.live()}
    foreign(cluster)
    cluster.advance(CREATOR_GRACE_S - 0.5)
    assert len(cluster.live()) == 4, "that node may see somebody away whom this one does not"
    cluster.advance(1)
    assert {p.metadata.uid for p in cluster.live()} == before


def test_what_another_node_has_just_made_is_left_to_it_to_bind(cluster):
    cluster.scale("web", 4)
    cluster.settle(["deployment"])
    key = foreign(cluster)
    cluster.settle()
    assert cluster.snapshot.find(key).spec.node_name is None
    cluster.advance(CREATOR_GRACE_S)
    assert cluster.snapshot.find(key).spec.node_name


def test_what_a_node_made_before_it_went_is_bound_at_once_and_what_it_made_since_is_not(cluster):
    cluster.scale("web", 5)
    cluster.settle(["deployment"])
    early = foreign(cluster)
    cluster.advance(2)
    cluster.away("n2")
    cluster.settle()
    assert cluster.snapshot.find(early).spec.node_name
    cluster.advance(3)
    late = foreign(cluster, "web-later")
    cluster.settle()
    assert cluster.snapshot.find(late).spec.node_name is None, "it is there after all"


# --- onPartition: stop -------------------------------------------------------------------------

STOP = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: careful}
spec: {targets: {selector: {matchLabels: {app: web}}}, lostAfter: 20s, onPartition: stop}
"""


def test_a_node_that_is_cut_off_makes_nothing_of_what_must_stop_there(cluster):
    cluster.apply(STOP)
    before = {p.metadata.uid for p in cluster.live()}
    gone = {n: Away(cluster.now) for n in ("n2", "n3")}
    cluster.cache.present(NodeLiveness(away=gone, cut_off=Away(cluster.now)))
    (mine,) = cluster.on("n1")
    assert stop_in_s(mine, cluster.snapshot, cluster.now) == 20
    cluster.advance(3600)
    assert stop_in_s(mine, cluster.snapshot, cluster.now) == 0
    assert {p.metadata.uid for p in cluster.live()} == before
    told = behaviours.explain(mine, cluster.snapshot, cluster.now)[0]
    assert "since 2027-01-15T08:0" in told
    assert "this node sees fewer than half of the members" in told
    assert "WorkloadPolicy careful keeps it stopped" in told
    answer = behaviours.settled(mine, cluster.snapshot, cluster.now)
    assert (answer.state, answer.reason) == (settled.UNSETTLED, told)
    theirs = behaviours.explain(cluster.on("n2")[0], cluster.snapshot, cluster.now)[0]
    assert "other nodes must replace the pod" in theirs


def test_a_node_that_is_cut_off_takes_no_stand_in_away(cluster):
    """It cannot tell any more which of the two is there."""
    cluster.apply(STOP)
    cluster.away("n2")
    cluster.advance(20)
    cluster.serve()
    before = {p.metadata.uid for p in cluster.live()}
    assert len(before) == 4
    gone = {n: Away(cluster.now) for n in ("n2", "n3")}
    cluster.cache.present(NodeLiveness(away=gone, cut_off=Away(cluster.now)))
    cluster.advance(60)
    assert {p.metadata.uid for p in cluster.live()} == before


def test_without_a_policy_or_without_being_cut_off_nothing_must_stop(cluster):
    (mine,) = cluster.on("n1")
    cut_off = NodeLiveness(cut_off=Away(cluster.now))
    cluster.cache.present(cut_off)
    assert stop_in_s(mine, cluster.snapshot, cluster.now) is None
    cluster.apply(STOP.replace("onPartition: stop", "onPartition: run"))
    assert stop_in_s(mine, cluster.snapshot, cluster.now) is None
    cluster.cache.present(NodeLiveness())
    cluster.apply(STOP)
    assert stop_in_s(mine, cluster.snapshot, cluster.now) is None


def test_the_majority_runs_what_the_others_stop(cluster):
    cluster.apply(STOP)
    cluster.away("n2")
    cluster.advance(20)
    cluster.serve()
    assert len(cluster.on("n1", "n3")) == 3


# --- onPartition: witness ----------------------------------------------------------------------

WITNESS = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: once}
spec: {targets: {kind: Pod, selector: {}}, onPartition: witness}
---
apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db}}
spec: {nodeName: n2, containers: [{name: main, image: "db:1"}]}
"""


def test_a_policy_for_bare_pods_is_for_no_others_and_their_name_is_their_identity(cluster):
    cluster.apply(WITNESS)
    db = cluster.snapshot.find(ObjectKey("Pod", "default", "db"))
    assert partition.needs_lease(db, cluster.snapshot)
    assert identity(db) == "Pod/default/db"
    others = [p for p in cluster.live() if p.metadata.name != "db"]
    assert others
    assert not any(partition.needs_lease(p, cluster.snapshot) for p in others)


def test_a_fenced_pod_is_no_business_of_a_node_that_is_cut_off(cluster):
    cluster.apply(WITNESS)
    db = cluster.snapshot.find(ObjectKey("Pod", "default", "db"))
    cluster.cache.present(NodeLiveness(cut_off=Away(cluster.now)))
    assert stop_in_s(db, cluster.snapshot, cluster.now) is None, "its lease ends it"
    cluster.away("n2")
    words = partition.away_message(db, cluster.snapshot, cluster.now)
    assert "the pod stops when its lease expires" in words
    assert "then moves to a node" in words
