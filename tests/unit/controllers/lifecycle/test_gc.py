"""What goes when an owner has gone: by tombstone only, in the background, foreground, orphaned."""

import pytest

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import ConfigMap, Namespace, Node
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import Bind, Create, Delete
from edgek.controllers.lifecycle.namespace import CONTENT_STAYS_S
from tests.support.benches.controllerkit import Bench, deployment_yaml, service_yaml


@pytest.fixture
def bench():
    b = Bench()
    b.apply(deployment_yaml())
    b.run_all()
    return b


def config_map(name, *owners, finalizers=()):
    """`owners`: (uid, name, blocks)."""
    refs = [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": n, "uid": u, "blockOwnerDeletion": b}
        for u, n, b in owners
    ]
    meta = {"name": name, "namespace": "default", "ownerReferences": refs}
    if finalizers:
        meta["finalizers"] = list(finalizers)
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"k": "v"}}
    return Create(ObjectKey("ConfigMap", "default", name), doc)


def maps(bench):
    return [m.metadata.name for m in bench.snapshot.list(ConfigMap, "default")]


def uid(bench, name):
    return bench.snapshot.get(ConfigMap, "default", name).metadata.uid


def test_deleting_a_deployment_takes_its_sets_and_pods(bench):
    bench.delete(Deployment, "web")
    bench.settle()
    assert bench.sets() == ()
    assert all(p.metadata.deletion_timestamp for p in bench.pods())
    bench.finish_deletions()
    bench.settle()
    assert bench.pods() == ()


def test_an_owner_that_was_never_seen_keeps_its_dependents(bench):
    bench.commit(config_map("child", ("00000000-0000-0000-0000-000000000000", "gone", True)))
    bench.settle()
    bench.advance(3600)
    assert maps(bench) == ["child"]


def test_a_namesake_of_the_dead_owner_is_not_the_owner(bench):
    bench.commit(config_map("parent"))
    old = uid(bench, "parent")
    bench.commit(config_map("child", (old, "parent", False)))
    bench.delete(ConfigMap, "parent")
    bench.commit(config_map("parent"))
    bench.settle()
    assert maps(bench) == ["parent"]


def test_a_child_that_arrives_after_its_owner_died_is_collected(bench):
    bench.commit(config_map("parent"))
    old = uid(bench, "parent")
    bench.delete(ConfigMap, "parent")
    bench.settle()
    bench.commit(config_map("late", (old, "parent", False)))
    bench.settle()
    assert maps(bench) == []


def test_one_of_two_owners_gone_only_loses_its_reference(bench):
    bench.commit(config_map("a"), config_map("b"))
    bench.commit(config_map("child", (uid(bench, "a"), "a", False), (uid(bench, "b"), "b", False)))
    bench.delete(ConfigMap, "a")
    bench.settle()
    child = bench.snapshot.get(ConfigMap, "default", "child")
    assert [r.name for r in child.metadata.owner_references] == ["b"]
    bench.delete(ConfigMap, "b")
    bench.settle()
    assert maps(bench) == []


def test_in_the_foreground_the_children_go_first_all_the_way_down(bench):
    bench.delete(Deployment, "web", add_finalizers=("foregroundDeletion",))
    bench.settle()
    assert bench.deployment() is not None
    assert bench.sets()[0].metadata.deletion_timestamp is not None
    assert "foregroundDeletion" in bench.sets()[0].metadata.finalizers
    bench.finish_deletions()
    bench.settle()
    assert (bench.deployment(), bench.sets(), bench.pods()) == (None, (), ())


def test_in_the_foreground_only_blocking_children_are_waited_for(bench):
    bench.commit(config_map("parent"))
    owner = uid(bench, "parent")
    bench.commit(
        config_map("blocks", (owner, "parent", True), finalizers=("x.example/hold",)),
        config_map("free", (owner, "parent", False), finalizers=("x.example/hold",)),
    )
    bench.delete(ConfigMap, "parent", add_finalizers=("foregroundDeletion",))
    bench.settle()
    assert "parent" in maps(bench)
    bench.edit(ConfigMap, "blocks", lambda d: d["metadata"].pop("finalizers"))
    bench.settle()
    assert maps(bench) == ["free"]


def test_orphaned_children_stay_without_the_reference(bench):
    bench.delete(Deployment, "web", add_finalizers=("orphan",))
    bench.settle()
    assert bench.deployment() is None
    assert [rs.metadata.owner_references for rs in bench.sets()] == [()]
    assert len(bench.live()) == 3


def test_in_the_foreground_an_absent_owner_keeps_the_dependent(bench):
    bench.commit(config_map("a"))
    bench.commit(config_map("child", (uid(bench, "a"), "a", True), ("unheard-of", "b", True)))
    bench.delete(ConfigMap, "a", add_finalizers=("foregroundDeletion",))
    bench.settle()
    (child,) = bench.snapshot.list(ConfigMap, "default")
    assert [ref.name for ref in child.metadata.owner_references] == ["b"]


@pytest.mark.parametrize(
    ("policies", "left"),
    [
        ((("foregroundDeletion",), ("foregroundDeletion",)), []),
        ((("foregroundDeletion",), ()), []),
        ((("orphan",), ()), ["child"]),
        (((), ("orphan",)), ["child"]),
        ((("orphan",), ("foregroundDeletion",)), ["child"]),
    ],
)
def test_two_owners_are_deleted_at_once(bench, policies, left):
    bench.commit(config_map("a"), config_map("b"))
    bench.commit(config_map("child", *((uid(bench, name), name, True) for name in "ab")))
    bench.settle()
    for name, finalizers in zip("ab", policies, strict=True):
        bench.delete(ConfigMap, name, add_finalizers=finalizers)
    bench.settle()
    assert maps(bench) == left


@pytest.mark.parametrize(("ring", "deleted"), [("a", "a"), ("ab", "a"), ("abc", "abc")])
def test_a_ring_of_owners_goes_in_the_foreground(bench, ring, deleted):
    bench.commit(*map(config_map, ring))
    for owner, name in zip(ring, ring[1:] + ring[0], strict=True):
        meta = config_map(name, (uid(bench, owner), owner, True)).doc["metadata"]
        bench.edit(ConfigMap, name, lambda doc, meta=meta: doc["metadata"].update(meta))
    for name in deleted:
        bench.delete(ConfigMap, name, add_finalizers=("foregroundDeletion",))
    bench.settle()
    assert maps(bench) == []


def test_a_restart_in_the_middle_of_a_cascade_finishes_it(bench):
    bench.delete(Deployment, "web")
    bench.boot()
    bench.run_all()
    assert (bench.sets(), bench.pods()) == ((), ())


# --- pods that no node will finish -----------------------------------------------------------


def test_a_pod_deleted_before_it_was_bound_goes_at_once():
    bench = Bench()
    bench.edit(Node, "n1", lambda d: d["spec"].update(unschedulable=True), namespace="")
    bench.apply(deployment_yaml())
    bench.settle()
    name = bench.pods()[0].metadata.name
    bench.delete(Pod, name, grace_s=30)
    bench.settle()
    assert bench.snapshot.get(Pod, "default", name) is None


def other_node(bench, name="n2"):
    meta = {"name": name, "finalizers": ["edgek.dev/pods"]}
    doc = {"apiVersion": "v1", "kind": "Node", "metadata": meta, "spec": {}}
    bench.commit(Create(ObjectKey("Node", "", name), doc))


def stray_pod(bench, name, node, namespace="default"):
    meta = {"name": name, "namespace": namespace}
    spec = {"containers": [{"name": "c", "image": "i"}]}
    key = ObjectKey("Pod", namespace, name)
    bench.commit(Create(key, {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}))
    bench.commit(Bind(key, node))


def test_the_pods_of_a_node_that_a_person_removes_go_with_it():
    bench = Bench()
    other_node(bench)
    stray_pod(bench, "far", "n2")
    stray_pod(bench, "near", "n1")
    bench.delete(Node, "n2", namespace="")
    bench.settle()
    assert bench.node("n2") is None
    assert [p.metadata.name for p in bench.pods()] == ["near"]


def test_a_node_that_is_merely_absent_removes_nothing():
    bench = Bench()
    stray_pod(bench, "far", "n9")
    bench.boot()
    bench.settle()
    bench.advance(86_400)
    assert [p.metadata.name for p in bench.live()] == ["far"]


def test_deleting_this_hosts_own_node_registers_it_afresh_and_keeps_its_pods(bench):
    before = bench.node()
    bench.delete(Node, "n1", namespace="")
    bench.settle()
    after = bench.node()
    assert after.metadata.uid != before.metadata.uid
    assert after.spec.pod_cidr == before.spec.pod_cidr
    assert len(bench.live()) == 3


# --- namespaces ------------------------------------------------------------------------------


def test_two_namespaces_always_exist_and_carry_the_finalizer():
    bench = Bench()
    found = bench.snapshot.list(Namespace)
    assert [n.metadata.name for n in found] == ["default", "kube-system"]
    assert all(n.metadata.finalizers == ("kubernetes",) for n in found)
    assert all(n.status.phase == "Active" for n in found)
    assert found[0].metadata.labels["kubernetes.io/metadata.name"] == "default"


def namespace(bench, name="team"):
    bench.commit(
        Create(
            ObjectKey("Namespace", "", name),
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}},
        )
    )


def test_a_namespace_takes_everything_in_it_and_goes_last():
    bench = Bench()
    namespace(bench)
    bench.settle()
    for text in (deployment_yaml(), service_yaml()):
        bench.apply(text.replace("metadata: {name: web}", "metadata: {name: web, namespace: team}"))
    bench.settle()
    assert len(bench.pods("team")) == 3
    bench.delete(Namespace, "team", namespace="")
    bench.settle()
    team = bench.snapshot.get(Namespace, "", "team")
    assert team.status.phase == "Terminating"
    assert "pods has 3" in team.status.conditions[0].message
    bench.advance(CONTENT_STAYS_S)
    for pod in bench.pods("team"):
        bench.commit(Delete(pod.key))
    bench.settle()
    assert bench.snapshot.get(Namespace, "", "team") is None
    assert not [o for o in bench.snapshot.all() if o.metadata.namespace == "team"]


NEEDED_BY_PODS = """
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot, namespace: team}}
---
{apiVersion: v1, kind: Secret, metadata: {name: key, namespace: team}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: nobody
  namespace: team
  ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: OWNER}]
spec: {podSelector: {}, policyTypes: [Ingress]}
"""
MAKES_PODS = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: tick, namespace: team}
spec:
  schedule: "*/30 * * * *"
  jobTemplate:
    spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: tick}]}}}
"""


def test_what_pods_need_stays_in_a_deleted_namespace_until_the_last_has_ended():
    def kinds():
        return {o.KIND for o in bench.snapshot.all() if o.metadata.namespace == "team"}

    bench = Bench()
    namespace(bench)
    other_node(bench)
    bench.settle()
    bench.apply(deployment_yaml().replace("{name: web}", "{name: web, namespace: team}", 1))
    owner = bench.snapshot.get(Deployment, "team", "web").metadata.uid
    bench.apply(NEEDED_BY_PODS.replace("OWNER", owner))
    bench.apply(MAKES_PODS)
    stray_pod(bench, "far", "n2", "team")
    bench.settle()
    bench.delete(Namespace, "team", namespace="")
    bench.advance(CONTENT_STAYS_S)
    bench.commit(*(Delete(pod.key) for pod in bench.pods("team") if pod.spec.node_name == "n1"))
    bench.advance(3600)  # The host of the last pod is dead.
    assert kinds() == {"Pod", "ServiceAccount", "Secret", "NetworkPolicy"}
    (condition,) = bench.snapshot.get(Namespace, "", "team").status.conditions
    assert "the pods must end first" in condition.message
    bench.delete(Node, "n2", namespace="")
    bench.settle()
    assert (kinds(), bench.snapshot.get(Namespace, "", "team")) == (set(), None)


def test_what_is_in_a_namespace_stays_a_moment_for_whoever_deletes_both():
    bench = Bench()
    namespace(bench)
    bench.settle()
    text = deployment_yaml().replace("{name: web}", "{name: web, namespace: team}", 1)
    bench.apply(text)
    bench.delete(Namespace, "team", namespace="")
    bench.settle()
    bench.delete(Deployment, "web", namespace="team")
    bench.advance(CONTENT_STAYS_S)
    assert bench.snapshot.get(Namespace, "", "team") is None


def test_an_empty_namespace_that_a_finalizer_keeps_is_terminating():
    bench = Bench()
    bench.apply(
        "{apiVersion: v1, kind: Namespace, metadata: {name: team, finalizers: [x.example/a]}}"
    )
    bench.settle()
    bench.delete(Namespace, "team", namespace="")
    bench.settle()
    team = bench.snapshot.get(Namespace, "", "team")
    assert (team.status.phase, team.metadata.finalizers) == ("Terminating", ("x.example/a",))


def test_what_keeps_a_namespace_is_waited_for_and_named():
    bench = Bench()
    namespace(bench)
    bench.settle()
    doc = config_map("kept", finalizers=("x.example/hold",)).doc
    doc = {**doc, "metadata": {**doc["metadata"], "namespace": "team"}}
    key = ObjectKey("ConfigMap", "team", "kept")
    bench.commit(Create(key, doc))
    bench.delete(Namespace, "team", namespace="")
    bench.advance(CONTENT_STAYS_S)
    assert (
        "configmaps has 1" in bench.snapshot.get(Namespace, "", "team").status.conditions[0].message
    )
    bench.edit(ConfigMap, "kept", lambda d: d["metadata"].pop("finalizers"), namespace="team")
    bench.settle()
    assert bench.snapshot.get(Namespace, "", "team") is None


def test_default_comes_back_when_deleted():
    bench = Bench()
    before = bench.snapshot.get(Namespace, "", "default").metadata.uid
    bench.delete(Namespace, "default", namespace="")
    bench.settle()
    assert bench.snapshot.get(Namespace, "", "default").metadata.uid != before


def test_absence_of_a_namespace_deletes_nothing():
    bench = Bench()
    bench.commit(config_map("there"))
    doc = {**config_map("x").doc, "metadata": {"name": "x", "namespace": "nowhere"}}
    bench.commit(Create(ObjectKey("ConfigMap", "nowhere", "x"), doc))
    bench.boot()
    bench.settle()
    assert bench.snapshot.get(ConfigMap, "nowhere", "x") is not None


def test_collected_sets_do_not_make_pods_again(bench):
    bench.delete(Deployment, "web")
    bench.settle()
    assert len(bench.pods()) == 3
    assert bench.snapshot.list(ReplicaSet, "default") == ()


@pytest.mark.parametrize(
    "finalizer",
    [
        "service.kubernetes.io/load-balancer-cleanup",
        "kubernetes.io/pvc-protection",
        "networking.k8s.io/service-cidr-finalizer",
        "kubernetes",
    ],
)
def test_finalizers_of_kubernetes_controllers_do_not_block_a_deletion(bench, finalizer):
    bench.commit(config_map("exported", finalizers=[finalizer]))
    bench.settle()
    assert bench.snapshot.get(ConfigMap, "default", "exported").metadata.finalizers == (finalizer,)
    bench.delete(ConfigMap, "exported")
    bench.settle()
    assert maps(bench) == []


def test_finalizers_of_other_programs_still_block_a_deletion(bench):
    others = {"example.com/backup", "cluster.x-k8s.io/machine", "notkubernetes.io/a", "k8s.io"}
    bench.commit(config_map("held", finalizers=[*others, "kubernetes.io/pv-protection"]))
    bench.delete(ConfigMap, "held")
    bench.settle()
    assert set(bench.snapshot.get(ConfigMap, "default", "held").metadata.finalizers) == others
