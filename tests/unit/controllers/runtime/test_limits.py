"""Named limits that only large or odd clusters reach, reached."""

import attrs

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import ConfigMap, Namespace, Node
from edgek.api.meta import ObjectKey, ObjectMeta, OwnerReference
from edgek.cluster.ownership import OWNERS_DEPTH_MAX, shard_of
from edgek.cluster.store.api import Bind, Create
from edgek.controllers.lifecycle import gc, namespace, podgc
from edgek.controllers.runtime.naming import ALPHABET, NAME_CHARS_MAX, child_name, short_hash
from edgek.controllers.workloads import deployment
from tests.support.benches.controllerkit import Bench, deployment_yaml


def config_map(name, namespace="default", owner=None):
    meta = {"name": name, "namespace": namespace}
    if owner:
        meta["ownerReferences"] = [
            {"apiVersion": "v1", "kind": "ConfigMap", "name": "parent", "uid": owner,
             "blockOwnerDeletion": True}
        ]  # fmt: skip
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta}
    return Create(ObjectKey("ConfigMap", namespace, name), doc)


def family(bench, children):
    bench.commit(config_map("parent"))
    uid = bench.snapshot.get(ConfigMap, "default", "parent").metadata.uid
    bench.commit(*(config_map(f"c{n:02}", owner=uid) for n in range(children)))


def count(bench):
    return len(bench.snapshot.list(ConfigMap, "default"))


def test_a_large_namespace_is_emptied_in_several_transactions(monkeypatch):
    monkeypatch.setattr(namespace, "DELETES_MAX", 4)
    bench = Bench()
    team = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "team"}}
    bench.commit(Create(ObjectKey("Namespace", "", "team"), team))
    bench.settle()
    bench.commit(*(config_map(f"c{n}", "team") for n in range(10)))
    bench.delete(Namespace, "team", namespace="")
    bench.step(["namespace"])
    bench.move_to(bench.mono + namespace.CONTENT_STAYS_S)
    bench.step(["namespace"])
    assert len(bench.snapshot.list(ConfigMap, "team")) == 6
    bench.settle()
    bench.advance(1)
    assert bench.snapshot.get(Namespace, "", "team") is None


def test_many_orphans_are_released_in_several_transactions(monkeypatch):
    monkeypatch.setattr(gc, "DEPENDENTS_MAX", 4)
    bench = Bench()
    family(bench, 10)
    bench.settle()
    bench.delete(ConfigMap, "parent", add_finalizers=("orphan",))
    bench.settle()
    bench.advance(1)
    assert count(bench) == 10
    left = bench.snapshot.list(ConfigMap, "default")
    assert not any(m.metadata.owner_references for m in left)
    assert bench.snapshot.get(ConfigMap, "default", "parent") is None


def test_many_dependents_go_first_in_several_transactions(monkeypatch):
    monkeypatch.setattr(gc, "DEPENDENTS_MAX", 4)
    bench = Bench()
    family(bench, 10)
    bench.settle()
    bench.delete(ConfigMap, "parent", add_finalizers=("foregroundDeletion",))
    bench.step(["gc"])
    assert count(bench) == 11 - 4
    bench.settle()
    bench.advance(1)
    assert count(bench) == 0


def test_the_pods_of_a_removed_node_go_in_several_transactions(monkeypatch):
    monkeypatch.setattr(podgc, "DELETES_MAX", 2)
    bench = Bench()
    meta = {"name": "n2", "finalizers": ["edgek.dev/pods"]}
    bench.commit(
        Create(ObjectKey("Node", "", "n2"), {"apiVersion": "v1", "kind": "Node", "metadata": meta})
    )
    for n in range(5):
        key = ObjectKey("Pod", "default", f"p{n}")
        spec = {"containers": [{"name": "c", "image": "i"}]}
        meta = {"name": key.name, "namespace": "default"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
        bench.commit(Create(key, pod), Bind(key, "n2"))
    bench.delete(Node, "n2", namespace="")
    bench.step(["podgc"])
    assert len(bench.pods()) == 3
    bench.settle()
    assert bench.pods() == ()
    assert bench.node("n2") is None


def test_when_every_name_of_a_template_is_taken_it_waits_and_heals(monkeypatch):
    monkeypatch.setattr(deployment, "COLLISIONS_MAX", 2)
    bench = Bench()
    names = []
    for _ in range(2):
        bench.apply(deployment_yaml())
        bench.settle(["deployment"])
        (rs,) = [r for r in bench.sets() if r.metadata.controller_ref()]
        names.append(rs.metadata.name)
        bench.delete(Deployment, "web")
        bench.run_all()
        spec = {
            "replicas": 0,
            "selector": {"matchLabels": {"x": "y"}},
            "template": {"metadata": {"labels": {"x": "y"}}, "spec": {"containers": []}},
        }
        meta = {"name": names[-1], "namespace": "default"}
        stranger = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": meta, "spec": spec}
        bench.commit(Create(ObjectKey("ReplicaSet", "default", names[-1]), stranger))
    bench.apply(deployment_yaml())
    bench.settle()
    assert bench.pods() == ()
    bench.advance(10)
    assert bench.pods() == ()
    bench.delete(ReplicaSet, names[0])
    bench.advance(10)
    assert len(bench.pods()) == 3


def test_a_long_revision_history_forgets_its_beginning():
    long = ",".join(str(n) for n in range(1, 900))
    meta = ObjectMeta(annotations={deployment.REVISION_HISTORY: long, deployment.REVISION: "900"})
    text = deployment._history(ReplicaSet(metadata=meta))
    assert len(text) <= deployment.HISTORY_CHARS_MAX
    assert text.endswith(",899,900")


def test_names_fit_a_host_name_and_keep_their_hash():
    name = child_name("x" * 300, 1, 2)
    assert len(name) == NAME_CHARS_MAX
    assert name.endswith("-" + short_hash(1, 2, length=5))
    assert set(short_hash("a", length=40)) <= set(ALPHABET)
    assert short_hash("a", "b", length=8) != short_hash("ab", length=8)


def test_a_chain_of_owners_that_never_ends_is_cut():
    def find(key):
        uid = str(int(key.name) + 1)
        ref = OwnerReference(api_version="v1", kind="X", name=uid, uid=uid, controller=True)
        return ConfigMap(metadata=ObjectMeta(name=key.name, uid=key.name, owner_references=(ref,)))

    start = find(ObjectKey("X", "", "0"))
    assert shard_of(attrs.evolve(start), find) == str(OWNERS_DEPTH_MAX)
