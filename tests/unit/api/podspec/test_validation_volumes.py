"""Admission: the rules of volumes that show objects."""

from __future__ import annotations

import pytest

from edgek.api.decoding.decode import admit
from tests.support.objects.apikit import container, one_refusal, pod

V = "spec.volumes[0]"
OWN = {"path": "n", "fieldRef": {"fieldPath": "metadata.name"}}


def own(**said):
    return {"downwardAPI": {"items": [{"path": "n", **said}]}}


def amount(**said):
    return own(resourceFieldRef={"containerName": "c", "resource": "limits.cpu", **said})


@pytest.mark.parametrize(
    ("volume", "path", "part"),
    [
        (own(), "items[0]", "one of fieldRef, resourceFieldRef"),
        (own(fieldRef={"fieldPath": "status.podIP"}), "items[0].fieldRef.fieldPath", "one of"),
        (own(fieldRef={"fieldPath": "spec.nodeName"}), "items[0].fieldRef.fieldPath", "one of"),
        (own(**OWN | {"path": "../x"}), "items[0].path", "begin with '..'"),
        (own(**OWN | {"mode": 644}), "items[0].mode", "0o777"),
        (amount(resource="cpu"), "items[0].resourceFieldRef.resource", "one of limits.cpu"),
        (amount(divisor="1Mi"), "items[0].resourceFieldRef.divisor", "one of 1, 1m"),
        (amount(containerName="d"), "items[0].resourceFieldRef.containerName", "no container"),
        ({"downwardAPI": {"items": [OWN, OWN]}}, "items[1].path", "twice"),
    ],
)
def test_downward_api(volume, path, part):
    doc = pod(container(name="c"), volumes=[{"name": "v", **volume}])
    one_refusal(doc, f"{V}.downwardAPI.{path}", part)


@pytest.mark.parametrize(
    ("sources", "path", "part"),
    [
        ([{}], "sources[0]", "is required"),
        (
            [{"secret": {"name": "s"}, "configMap": {"name": "c"}}],
            "sources[0]",
            "only one of",
        ),
        ([{"secret": {"name": "S"}}], "sources[0].secret.name", "lower-case"),
        (
            [{"serviceAccountToken": {"path": "token", "expirationSeconds": 599}}],
            "sources[0].serviceAccountToken.expirationSeconds",
            "600",
        ),
        (
            [
                {"downwardAPI": {"items": [OWN]}},
                {"secret": {"name": "s", "items": [{"key": "k", "path": "n"}]}},
            ],
            "sources[1].secret.items[0].path",
            "twice, first at spec.volumes[0].projected.sources[0].downwardAPI.items[0].path",
        ),
    ],
)
def test_projected(sources, path, part):
    doc = pod(volumes=[{"name": "v", "projected": {"sources": sources}}])
    one_refusal(doc, f"{V}.projected.{path}", part)


def test_defaults():
    projected = {"sources": [{"downwardAPI": {"items": [OWN]}}]}
    volumes = [
        {"name": "a", "downwardAPI": {"items": [OWN]}},
        {"name": "b", "projected": projected},
    ]
    own, both = admit(pod(volumes=volumes), create=True)["spec"]["volumes"]
    assert own["downwardAPI"]["defaultMode"] == 0o644
    assert own["downwardAPI"]["items"][0]["fieldRef"]["apiVersion"] == "v1"
    assert both["projected"]["defaultMode"] == 0o644
    (part,) = both["projected"]["sources"]
    assert part["downwardAPI"]["items"][0]["fieldRef"]["apiVersion"] == "v1"
    assert "emptyDir" not in own


@pytest.mark.parametrize(
    ("said", "path", "part"),
    [
        ({"subPath": "/a"}, "subPath", "relative path"),
        ({"subPath": "a/../b"}, "subPath", "without '..'"),
        ({"subPathExpr": "../$(A)"}, "subPathExpr", "without '..'"),
        ({"subPath": "a", "subPathExpr": "b"}, "subPathExpr", "either subPath or subPathExpr"),
        ({"mountPropagation": "Bidirectional"}, "mountPropagation", "do not propagate"),
        ({"mountPropagation": "all"}, "mountPropagation", "HostToContainer"),
    ],
)
def test_parts_of_volumes(said, path, part):
    mounts = [{"name": "v", "mountPath": "/x", **said}]
    doc = pod(container(volumeMounts=mounts), volumes=[{"name": "v"}])
    one_refusal(doc, f"spec.containers[0].volumeMounts[0].{path}", part)


def test_no_part_at_all_is_the_whole_volume():
    said = {"subPath": "", "subPathExpr": "", "mountPropagation": "None"}
    mounts = [{"name": "v", "mountPath": "/x", **said}]
    assert admit(pod(container(volumeMounts=mounts), volumes=[{"name": "v"}]), create=True)
