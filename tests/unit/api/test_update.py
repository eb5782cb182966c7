"""Admission: what may change in an object that lives."""

from __future__ import annotations

import copy
from typing import Any

import pytest
from hypothesis import event, given
from hypothesis import strategies as st

from edgek.api import codec
from edgek.api.decoding.decode import admit
from edgek.api.decoding.defaults import default
from edgek.api.decoding.validation import accepts_update, validate_update
from edgek.api.registry import KINDS
from edgek.errors import Invalid
from tests.support.objects.apikit import container, deployment, obj, pod, refused, service


def stored(doc: dict[str, Any]) -> dict[str, Any]:
    return admit(doc, create=True)


def changed(doc: dict[str, Any], **spec: Any) -> dict[str, Any]:
    return {**doc, "spec": {**doc["spec"], **spec}}


@pytest.mark.parametrize("doc", [pod(), deployment(), service(), obj("ConfigMap"), obj("Secret")])
def test_an_unchanged_object_may_be_put_back(doc):
    old = stored(doc)
    assert admit(old, create=False, old=old) == old
    assert admit(doc, create=False, old=old) == old


def test_what_may_not_change():
    old = stored(deployment())
    other = deployment(selector={"matchLabels": {"app": "web", "x": "y"}})
    other["spec"]["template"]["metadata"]["labels"]["x"] = "y"
    assert list(refused(other, old)) == ["spec.selector"]
    admit(other, create=True, old=old)  # an apply in place of a creation is not an update

    old = stored(service(clusterIP="10.43.0.7"))
    assert list(refused(service(clusterIP="10.43.0.8"), old)) == ["spec.clusterIP"]
    admit(service(), create=False, old=old)
    assert list(refused(service(ipFamilies=["IPv6"]), old)) == ["spec.ipFamilies[0]"]
    both = {"ipFamilies": ["IPv6", "IPv4"], "clusterIP": "fd00::7"}
    old = stored(service(**both, ipFamilyPolicy="PreferDualStack"))
    admit(service(**both, ipFamilyPolicy="SingleStack"), create=False, old=old)
    assert list(refused(service(ipFamilies=["IPv4"]), old)) == ["spec.ipFamilies[0]"]

    old = stored(obj("Secret"))
    assert list(refused(obj("Secret", type="x/y"), old)) == ["type"]
    assert list(refused(obj("ConfigMap", "y"), stored(obj("ConfigMap")))) == ["metadata.name"]


def test_what_is_being_deleted_is_not_held_back_again():
    old = obj("ConfigMap", data={"a": "b"})
    old["metadata"] |= {"finalizers": ["x.y/a"], "deletionTimestamp": "2026-01-01T00:00:00Z"}
    more = obj("ConfigMap", data={"a": "c"})
    more["metadata"]["finalizers"] = ["x.y/a", "x.y/b"]
    assert "cannot add x.y/b" in refused(more, old)["metadata.finalizers"]
    more["metadata"]["finalizers"] = []
    admit(more, create=False, old=old)


def test_immutable_data():
    old = stored(obj("ConfigMap", data={"a": "b"}, immutable=True))
    assert list(refused(obj("ConfigMap", data={"a": "c"}, immutable=True), old)) == ["data"]
    assert list(refused(obj("ConfigMap", data={"a": "b"}), old)) == ["immutable"]
    labelled = obj("ConfigMap", data={"a": "b"}, immutable=True)
    labelled["metadata"]["labels"] = {"x": "y"}
    admit(labelled, create=False, old=old)


SEALABLE = st.builds(
    lambda kind, name, data, immutable, type_: obj(
        kind,
        name,
        data=data,
        immutable=immutable,
        **({"type": type_} if kind == "Secret" else {}),
    ),
    st.sampled_from(["ConfigMap", "Secret"]),
    st.sampled_from(["x", "x", "y"]),
    st.sampled_from([{}, {"a": "eA=="}, {"a": "eQ=="}]),
    st.booleans(),
    st.sampled_from(["Opaque", "x/y"]),
)


@given(SEALABLE, SEALABLE)
def test_where_no_rule_is_asked_none_would_have_refused(was, becomes):
    if was["kind"] != becomes["kind"]:
        return
    old, new = stored(was), default(codec.structure_lenient(stored(becomes)))
    open_ = accepts_update(old, stored(becomes))
    event("open" if open_ else "asked")
    if open_:
        assert validate_update(default(codec.structure_lenient(old)), new) == []


@pytest.mark.parametrize("kind", ["Deployment", "ReplicaSet", "DaemonSet"])
def test_only_a_workload_that_keeps_its_selector_and_stays_is_not_compared(kind):
    def workload(labels, **metadata):
        template = {"metadata": {"labels": labels}, "spec": {"containers": [container()]}}
        spec = {"selector": {"matchLabels": labels}, "template": template}
        doc = {**deployment(), "kind": kind, "spec": spec}
        return {**doc, "metadata": {**doc["metadata"], **metadata}}

    old = stored(workload({"a": "b"}))
    assert accepts_update(old, stored(changed(old, minReadySeconds=3)))
    assert list(refused(workload({"a": "c"}), old)) == ["spec.selector"]
    old["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    held = workload({"a": "b"}, finalizers=["x.y/a"])
    assert list(refused(held, old)) == ["metadata.finalizers"]


def test_a_pod_changes_only_images_and_added_tolerations():
    first = pod(tolerations=[{"key": "a", "operator": "Exists"}])
    old = stored(first)
    bound = changed(old, nodeName="n1")
    admit(first, create=False, old=bound)  # a binding that is left out is no change
    image = changed(
        old, containers=[container(image="localhost/i:2", imagePullPolicy="IfNotPresent")]
    )
    admit(image, create=False, old=old)
    more = [*old["spec"]["tolerations"], {"key": "b", "operator": "Exists"}]
    admit(changed(old, tolerations=more), create=False, old=old)
    assert list(refused(changed(old, tolerations=[]), old)) == ["spec.tolerations"]
    assert list(refused(changed(bound, nodeName="n2"), bound)) == ["spec.nodeName"]
    grace = "terminationGracePeriodSeconds"
    assert list(refused(changed(old, **{grace: 5}), old)) == [f"spec.{grace}"]
    assert list(refused(changed(old, containers=[container(command=["x"])]), old)) == [
        "spec.containers"
    ]


def test_an_admitted_document_is_typed_again_as_it_is():
    for doc in (pod(), deployment(), service(), obj("Secret", stringData={"a": "b"})):
        admitted = admit(doc, create=True)
        again = codec.unstructure(codec.structure_lenient(admitted))
        if KINDS.by_name[doc["kind"]].status:
            again.pop("status", None)
        assert again == admitted


def test_what_a_newer_edgek_wrote_is_carried_through():
    old = stored(pod(container(), container(name="d")))
    old["future"] = {"a": 1}
    old["metadata"]["future"] = [1]
    old["spec"]["containers"][1] |= {"future": "x", "resources": {"future": 2}}
    new = copy.deepcopy(old)
    new["metadata"]["labels"] = {"a": "b"}
    assert admit(new, create=False, old=old) == new
    new["spec"]["containers"][1]["future"] = "y"  # a change is no echo
    assert list(refused(new, old)) == ["spec.containers[1].future"]
    with pytest.raises(Invalid):
        admit(old, create=True)


def test_what_is_carried_follows_its_entry():
    old = stored(obj("Service", spec={"ports": [{"port": 1, "name": "a"}]}))
    old["spec"]["ports"][0]["future"] = 5
    new = copy.deepcopy(old)
    new["spec"]["ports"].insert(0, {"port": 2, "name": "b"})
    admitted = admit(new, create=False, old=old)
    assert [p.get("future") for p in admitted["spec"]["ports"]] == [None, 5]


@pytest.mark.parametrize(
    ("where", "value"),
    [("futureField", {"a": [1]}), ("hostnameOverride", "other"), ("hostIPC", True)],
)
def test_what_a_newer_edgek_wrote_stays_when_an_older_one_takes_a_change(where, value):
    """Unknown here, or refused here by name: only when it is not what is stored already."""
    old = changed(stored(pod()), **{where: value})
    labelled = copy.deepcopy(old)
    labelled["metadata"]["labels"] = {"touched": "here"}
    taken = admit(labelled, create=False, old=old)
    assert (taken["spec"][where], taken["metadata"]["labels"]) == (value, {"touched": "here"})
    refused(changed(old, **{where: "another"}), old=old)
