"""A newer kind, field or annotation waits until every member has its level."""

from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.store.api import Create
from edgek.config import Config
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.controllers.admission.steps import feature_level
from tests.fakes.store import MemoryStore
from tests.support.storefixture import highest_level

NEWER = {"volumes": [{"name": "a", "hostPath": {"path": "/dev/0:1"}}]}


def member(name, level=None, **meta):
    annotations = {} if level is None else {levels.ANNOTATION: level}
    return Member(metadata=ObjectMeta(name=name, annotations=annotations, **meta))


def check(kind, spec, *members, old=None, joined=False, **meta):
    doc = {"kind": kind, "metadata": {"name": "x", "namespace": "default", **meta}, "spec": spec}
    view = SimpleNamespace(list=lambda _: members)
    feature_level.check(AdmissionRequest(doc, old, view, Config(node_name="me", joined=joined)))


@pytest.mark.parametrize(
    ("kind", "spec", "path"),
    [
        ("Pod", NEWER, "spec"),
        ("Deployment", {"template": {"spec": NEWER}}, "spec.template.spec"),
        ("ReplicaSet", {"template": {"spec": NEWER}}, "spec.template.spec"),
    ],
)
def test_the_refusal_names_the_field_and_the_hosts(kind, spec, path):
    leaving = member("d", deletion_timestamp=datetime.now(UTC))
    members = member("me"), member("c", "two"), member("b", "8"), member("a", "7"), leaving
    with pytest.raises(Denied, match=r"every member: upgrade edgek on a, c \(") as caught:
        check(kind, spec, *members)
    assert caught.value.cause.path == f"{path}.volumes.*.hostPath.path=colon"
    check(kind, spec, member("me"), member("a", "8"), member("b", "9"))


def test_the_highest_level_of_several_features_decides(monkeypatch):
    monkeypatch.setitem(levels.POD_FIELDS, "future", 9)
    with pytest.raises(Denied, match=r"future needs feature level 9 on every member"):
        check("Pod", {**NEWER, "future": True}, member("a", "8"))


def test_this_host_counts_while_its_record_is_that_of_the_previous_version():
    with pytest.raises(Denied, match="upgrade edgek on me "):
        check("Pod", NEWER, member("me", "7"))
    check("Pod", NEWER, member("me", "8"))


def test_an_update_is_refused_only_for_what_it_adds():
    with pytest.raises(Denied):
        check("Pod", NEWER, member("a"), old={"spec": {}})
    check("Pod", NEWER, member("a"), old={"spec": NEWER})
    check("Pod", {"volumes": []}, member("a"))


def test_a_host_that_has_just_joined_waits_for_the_members():
    check("Pod", NEWER)
    with pytest.raises(Denied, match="has not received the list of members"):
        check("Pod", NEWER, joined=True)


def test_a_field_in_a_list_is_found(monkeypatch):
    monkeypatch.setitem(levels.POD_FIELDS, "volumes.*.claim", 8)
    spec = {"volumes": [{"emptyDir": {}}, {"claim": {}}]}
    job = {"spec": {"jobTemplate": {"spec": {"template": {"spec": spec}}}}}
    assert levels.needed("CronJob", job) == 8
    assert levels.needed("Pod", {"spec": {"volumes": [{"emptyDir": {}}]}}) == 1


@pytest.mark.parametrize(("path", "level"), [("/dev/by-path/a", 1), ("/dev/by-path/0:1", 8)])
def test_a_path_with_a_colon_needs_a_level(path, level):
    for kind, doc in (
        ("Job", {"spec": {"template": {"spec": {"volumes": [{"hostPath": {"path": path}}]}}}}),
        ("Pod", {"spec": {"containers": [{"volumeMounts": [{"mountPath": path}]}]}}),
        ("PersistentVolume", {"spec": {"local": {"path": path}}}),
        ("StorageClass", {"parameters": {"path": path}}),
    ):
        assert levels.needed(kind, doc) == level


def level_of_a_store_with(kind, doc):
    store = MemoryStore(cluster_id="c", node_key="n")
    store.commit_now([Create(ObjectKey(kind, "default", "x"), doc)])
    return store.level


@pytest.mark.parametrize(
    ("path", "newer", "older"),
    [("spec.new", True, False), ("spec.new=false", False, True), ('spec.new="B"', "B", "A")],
)
def test_one_line_gives_a_level_to_a_field_of_any_kind(monkeypatch, path, newer, older):
    monkeypatch.setitem(levels.KIND_FIELDS, "Service", {path: 8})
    with pytest.raises(Denied, match="level 8 on every member: upgrade edgek on a "):
        check("Service", {"new": newer}, member("a", "7"), member("b", "8"))
    check("Service", {"new": newer}, member("b", "8"))
    check("Service", {"new": older}, member("a", "7"))
    assert level_of_a_store_with("Service", {"spec": {"new": newer}}) == 8
    assert level_of_a_store_with("Service", {"spec": {"new": older}}) == 1


def test_an_annotation_waits_for_its_level_but_never_marks_a_store(monkeypatch):
    monkeypatch.setitem(levels.ANNOTATIONS, "Pod", {"example.org/login": 8})
    meta = {"annotations": {"example.org/login": ""}}
    spec = {"template": {"metadata": meta}}
    with pytest.raises(Denied, match=r" metadata.annotations\[example.org/login\] needs .* 8"):
        check("Pod", {}, member("a", "7"), **meta)
    with pytest.raises(Denied, match=r"spec.template.metadata.annotations\[example.org/login\]"):
        check("Deployment", spec, member("a", "7"))
    check("Pod", {}, member("a", "8"), **meta)
    check("Pod", {}, member("a", "7"), old={"metadata": meta}, **meta)
    check("Service", {}, member("a", "7"), **meta)
    assert level_of_a_store_with("Pod", {"metadata": meta, "spec": {}}) == 1
    assert level_of_a_store_with("Deployment", {"spec": spec}) == 1


def test_this_agent_has_the_level_of_everything_that_it_accepts():
    annotations = [level for names in levels.ANNOTATIONS.values() for level in names.values()]
    assert max([highest_level(), *annotations]) <= levels.LEVEL
