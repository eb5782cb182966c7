"""The indexed snapshot against a dumb twin that scans everything."""

from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from edgek.api.apps import EndpointSlice, ReplicaSet, ReplicaSetSpec
from edgek.api.core import ConfigMap, Service, ServicePort, ServiceSpec
from edgek.api.meta import (
    LabelSelector,
    LabelSelectorRequirement,
    Object,
    ObjectKey,
    ObjectMeta,
    OwnerReference,
)
from edgek.api.pod import Pod, PodSpec, PodStatus
from edgek.api.selectors import matches
from edgek.cluster.cache.index import Index


def pod(name, namespace="default", *, labels=None, node=None, ip=None, owner=None):
    refs = (OwnerReference(api_version="v1", kind="X", name="x", uid=owner),) if owner else ()
    return Pod(
        metadata=ObjectMeta(
            name=name, namespace=namespace, uid=f"{namespace}/{name}", labels=labels or {},
            owner_references=refs,
        ),
        spec=PodSpec(node_name=node),
        status=PodStatus(pod_ip=ip),
    )  # fmt: skip


def test_get_list_and_pop():
    index = Index()
    for name, namespace in (("b", "x"), ("a", "x"), ("a", "w"), ("c", "xx")):
        index.put(pod(name, namespace))
    assert [p.key.name for p in index.list(Pod, "x")] == ["a", "b"]
    assert [(p.key.namespace, p.key.name) for p in index.list(Pod)] == [
        ("w", "a"), ("x", "a"), ("x", "b"), ("xx", "c"),
    ]  # fmt: skip
    assert index.get(Pod, "x", "a") is index.find(ObjectKey("Pod", "x", "a"))
    assert index.pop(ObjectKey("Pod", "x", "a")).metadata.name == "a"
    assert index.pop(ObjectKey("Pod", "x", "a")) is None
    assert index.get(Pod, "x", "a") is None
    assert index.find(ObjectKey("Nonsense", "", "a")) is None


def test_owned_by_class_and_by_any_class():
    index = Index()
    index.put(pod("a", owner="u1"))
    ref = OwnerReference(api_version="v1", kind="X", name="x", uid="u1")
    index.put(ConfigMap(metadata=ObjectMeta(name="c", namespace="d", owner_references=(ref,))))
    assert [o.metadata.name for o in index.owned(Pod, "u1")] == ["a"]
    assert {o.metadata.name for o in index.owned(Object, "u1")} == {"a", "c"}
    assert index.owned(Object, "u2") == ()


def test_a_changed_object_moves_between_postings():
    index = Index()
    index.put(pod("a", labels={"app": "x"}, ip="10.0.0.1"))
    old = index.put(pod("a", labels={"app": "y"}, node="n1"))
    assert old.status.pod_ip == "10.0.0.1"
    assert index.on_node("") == ()
    assert [p.metadata.name for p in index.on_node("n1")] == ["a"]
    assert index.indexed(Pod, "address", "10.0.0.1") == ()
    assert index.list(Pod, "default", LabelSelector(match_labels={"app": "x"})) == ()
    assert len(index.list(Pod, "default", LabelSelector(match_labels={"app": "y"}))) == 1


def test_selecting_finds_services_and_sets_by_the_labels_of_a_pod():
    index = Index()
    for name, selector in (("one", {"app": "a"}), ("two", {"app": "a", "tier": "x"}), ("none", {})):
        index.put(
            Service(
                metadata=ObjectMeta(name=name, namespace="d"), spec=ServiceSpec(selector=selector)
            )
        )
    exists = LabelSelector(
        match_expressions=(LabelSelectorRequirement(key="tier", operator="Exists"),)
    )
    index.put(
        ReplicaSet(
            metadata=ObjectMeta(name="r", namespace="d"), spec=ReplicaSetSpec(selector=exists)
        )
    )
    found = index.selecting(Service, "d", {"app": "a", "tier": "x", "more": "1"})
    assert [s.metadata.name for s in found] == ["one", "two"]
    assert [s.metadata.name for s in index.selecting(Service, "d", {"app": "a"})] == ["one"]
    assert index.selecting(Service, "other", {"app": "a"}) == ()
    assert len(index.selecting(ReplicaSet, "d", {"tier": "1"})) == 1
    assert index.selecting(ReplicaSet, "d", {"app": "a"}) == ()


def test_service_addresses_and_node_ports():
    index = Index()
    ports = (
        ServicePort(port=53, protocol="UDP", node_port=30053),
        ServicePort(port=80, node_port=30080),
    )
    spec = ServiceSpec(cluster_ip="10.43.0.9", cluster_ips=("10.43.0.9",), ports=ports)
    index.put(Service(metadata=ObjectMeta(name="s", namespace="d"), spec=spec))
    headless = ServiceSpec(cluster_ip="None", cluster_ips=("None",))
    index.put(Service(metadata=ObjectMeta(name="h", namespace="d"), spec=headless))
    assert len(index.indexed(Service, "address", "10.43.0.9")) == 1
    assert index.indexed(Service, "address", "None") == ()
    assert len(index.indexed(Service, "nodePort", "UDP/30053")) == 1
    assert index.indexed(Service, "nodePort", "TCP/30053") == ()


def test_slices_by_service_name():
    index = Index()
    for name in ("web", "db"):
        index.put(
            EndpointSlice(
                metadata=ObjectMeta(
                    name=f"{name}-1",
                    namespace="d",
                    labels={"kubernetes.io/service-name": name, "other": "x"},
                )
            )
        )
    selector = LabelSelector(match_labels={"kubernetes.io/service-name": "web"})
    assert [s.metadata.name for s in index.list(EndpointSlice, "d", selector)] == ["web-1"]
    other = LabelSelector(match_labels={"other": "x"})
    assert len(index.list(EndpointSlice, "d", other)) == 2


PODS = st.builds(
    pod,
    name=st.sampled_from("abc"),
    namespace=st.sampled_from(("x", "y")),
    labels=st.dictionaries(st.sampled_from("kl"), st.sampled_from("12")),
    node=st.sampled_from((None, "n1", "n2")),
    owner=st.sampled_from((None, "u1", "u2")),
)
CHANGES = st.lists(st.one_of(PODS, st.tuples(st.sampled_from("xy"), st.sampled_from("abc"))))


@given(CHANGES, st.dictionaries(st.sampled_from("kl"), st.sampled_from("12"), min_size=1))
def test_every_answer_equals_a_scan(changes, labels):
    index, twin = Index(), {}
    for change in changes:
        if isinstance(change, Pod):
            assert index.put(change) == twin.get(change.key)
            twin[change.key] = change
        else:
            key = ObjectKey("Pod", *change)
            assert index.pop(key) == twin.pop(key, None)
    held = [twin[key] for key in sorted(twin)]
    selector = LabelSelector(match_labels=labels)
    assert list(index.list(Pod)) == held
    for namespace in "xy":
        assert list(index.list(Pod, namespace, selector)) == [
            p for p in held
            if p.metadata.namespace == namespace and matches(selector, p.metadata.labels)
        ]  # fmt: skip
    for node in ("", "n1", "n2"):
        assert list(index.on_node(node)) == [p for p in held if (p.spec.node_name or "") == node]
    for uid in ("u1", "u2"):
        owned = [p for p in held if any(r.uid == uid for r in p.metadata.owner_references)]
        assert list(index.owned(Pod, uid)) == owned
    for key in list(twin):
        index.pop(key)
    table = index._tables["Pod"]
    assert not any(table.postings.values()), "postings left behind"


def test_evolve_keeps_identity_of_what_did_not_change():
    index = Index()
    before = pod("a", labels={"app": "x"})
    index.put(before)
    after = evolve(before, status=PodStatus(phase="Running"))
    assert index.put(after) is before


def test_a_frozen_index_keeps_its_objects_postings_and_history():
    index = Index()
    a, b = pod("a", node="n1"), pod("b", node="n1")
    index.put(a)
    index.put(b)
    index.history.series(a.key, "crashes", "CrashLoop", 60).add(1.0)
    frozen = index.frozen()
    index.pop(a.key)
    index.put(pod("c", node="n1"))
    index.history.forget(a.key)
    assert frozen.list(Pod) == frozen.on_node("n1") == (a, b)
    assert frozen.history.of(a.key).series["crashes"].times == (1.0,)
    assert [p.key.name for p in index.on_node("n1")] == ["b", "c"]


def test_a_memo_lasts_as_long_as_that_version_is_stored():
    index, built = Index(), []

    def build(obj):
        built.append(obj)
        return obj.spec.node_name

    old, new = pod("a"), pod("a", node="n1")
    index.put(old)
    assert [index.memo(build, old), index.memo(build, old)] == [None, None]
    index.put(new)
    assert (index.memo(build, new), index.memo(build, old)) == ("n1", None)
    assert built == [old, new, old]
    index.pop(new.key)
    assert not index._tables["Pod"].memos
