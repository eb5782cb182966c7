"""volumes.contents: which files a volume that shows objects has."""

import base64

import pytest

from edgek.api.codec import structure, structure_as
from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.api.podspec import references
from edgek.api.quantity import Quantity
from edgek.api.volume import Volume
from edgek.errors import ConfigError
from edgek.host.mounts.contents import Sources, contents, has_downward_api
from edgek.host.mounts.pinned import Pinned
from edgek.host.mounts.variables.downward import format_map

CONFIGMAPS = {
    ("shop", "c"): ConfigMap(metadata=ObjectMeta(name="c"), data={"a": "1", "same": "config"})
}
SECRETS = {
    ("shop", "s"): Secret(
        metadata=ObjectMeta(name="s"), data={"same": base64.b64encode(b"secret").decode()}
    )
}
SOURCES = Sources(
    lambda *key: CONFIGMAPS.get(key),
    lambda *key: SECRETS.get(key),
    {"memory": Quantity.parse("1Gi"), "cpu": Quantity.parse("4")},
)


def make_pod(*volumes, **metadata):
    limits = {"memory": "64Mi", "cpu": "250m"}
    document = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web-0", "namespace": "shop", "uid": "u-1", **metadata},
        "spec": {
            "containers": [
                {"name": "main", "image": "i", "resources": {"limits": limits}},
                {"name": "free", "image": "i"},
            ],
            "volumes": list(volumes),
        },
    }
    pod = structure(document)
    assert isinstance(pod, Pod)
    return pod


def shown(volume, **metadata):
    """path -> (text, mode)"""
    pod = make_pod(**metadata)
    files = contents(pod, structure_as(Volume, {"name": "v", **volume}), SOURCES)
    assert files is not None
    return {path: (file.data.decode(), file.mode) for path, file in files.items()}


def field(path, name):
    return {"path": path, "fieldRef": {"fieldPath": name}}


def amount(path, resource, container="main", **more):
    return {
        "path": path,
        "resourceFieldRef": {"containerName": container, "resource": resource, **more},
    }


# --- downwardAPI ---------------------------------------------------------------------------


def test_labels_and_annotations_as_kubernetes_writes_them():
    assert format_map({}) == ""
    # from pkg/fieldpath/fieldpath_test.go and strconv's own rules
    said = {"b": 'say "hi"', "a": "1\n2\t\\", "c": "\x00\x7f\u00e9\u2028\U0001f600\U000e0001"}
    assert format_map(said).split("\n") == [
        r'a="1\n2\t\\"',
        r'b="say \"hi\""',
        r'c="\x00\x7f' + "\u00e9" + r"\u2028" + "\U0001f600" + r'\U000e0001"',
    ]


def test_a_pods_own_fields():
    items = [
        field("labels", "metadata.labels"),
        field("notes", "metadata.annotations"),
        field("deep/tier", "metadata.labels['tier']"),
        field("name", "metadata.name") | {"mode": 0o400},
        field("uid", "metadata.uid"),
    ]
    got = shown(
        {"downwardAPI": {"items": items, "defaultMode": 0o640}},
        labels={"tier": "front", "app": "web"},
        annotations={"note": "x"},
    )
    assert got == {
        "labels": ('app="web"\ntier="front"', 0o640),
        "notes": ('note="x"', 0o640),
        "deep/tier": ("front", 0o640),
        "name": ("web-0", 0o400),
        "uid": ("u-1", 0o640),
    }


def test_resources_of_a_container_and_what_the_node_has_where_none_are_set():
    items = [
        amount("cpu", "limits.cpu"),
        amount("millis", "limits.cpu", divisor="1m"),
        amount("mib", "limits.memory", divisor="1Mi"),
        amount("free", "limits.memory", "free", divisor="1Mi"),
        amount("request", "requests.cpu", "free"),
    ]
    got = shown({"downwardAPI": {"items": items}})
    assert {path: text for path, (text, _) in got.items()} == {
        "cpu": "1", "millis": "250", "mib": "64", "free": "1024", "request": "0",
    }  # fmt: skip


def test_a_path_never_leaves_the_volume():
    with pytest.raises(ConfigError, match="stay inside the volume"):
        shown({"downwardAPI": {"items": [field("../x", "metadata.name")]}})


# --- projected -----------------------------------------------------------------------------


def test_several_sources_fill_one_volume_and_the_last_one_stands():
    sources = [
        {"configMap": {"name": "c"}},
        {"secret": {"name": "s"}},
        {"downwardAPI": {"items": [field("pod/name", "metadata.name")]}},
        {"configMap": {"name": "none", "optional": True}},
    ]
    assert shown({"projected": {"sources": sources, "defaultMode": 0o440}}) == {
        "a": ("1", 0o440),
        "same": ("secret", 0o440),
        "pod/name": ("web-0", 0o440),
    }


@pytest.mark.parametrize(
    ("source", "words"),
    [
        ({"configMap": {"name": "none"}}, 'configmap "none" not found'),
        ({"secret": {"name": "none"}}, 'secret "none" not found'),
        ({"secret": {"name": "s", "items": [{"key": "x", "path": "x"}]}}, "non-existent key: x"),
        ({"configMap": {"name": "c", "items": [{"key": "a", "path": "same/x"}]}}, "lies below"),
    ],
)
def test_what_is_wrong_with_a_projection_is_said(source, words):
    with pytest.raises(ConfigError, match=words):
        shown({"projected": {"sources": [{"secret": {"name": "s"}}, source]}})


def test_a_volume_that_shows_no_objects_has_no_contents():
    assert (
        contents(make_pod(), structure_as(Volume, {"name": "v", "emptyDir": {}}), SOURCES) is None
    )


# --- what it depends on --------------------------------------------------------------------


def test_references():
    sources = [{"configMap": {"name": "c"}}, {"secret": {"name": "s"}}, {"downwardAPI": {}}]
    pod = make_pod(
        {"name": "a", "projected": {"sources": sources}},
        {"name": "b", "configMap": {"name": "d"}},
        {"name": "c", "secret": {"secretName": "t"}},
    )
    assert {(ref.kind, ref.name) for ref in references.of_pod(pod.spec)} == {
        ("ConfigMap", "c"), ("ConfigMap", "d"), ("Secret", "s"), ("Secret", "t"),
    }  # fmt: skip
    assert has_downward_api(pod)
    assert has_downward_api(make_pod({"name": "a", "downwardAPI": {}}))
    assert not has_downward_api(make_pod({"name": "a", "projected": {"sources": sources[:2]}}))


def test_immutable_objects_are_looked_at_once():
    now = {"text": "1", "immutable": None}

    def look_up(namespace, name):
        meta = ObjectMeta(namespace=namespace, name=name)
        return ConfigMap(metadata=meta, data={"k": now["text"]}, immutable=now["immutable"])

    pinned, key = Pinned(look_up, lambda *_: None), ObjectKey("ConfigMap", "shop", "c")

    def read():
        found = pinned.configmap("shop", "c")
        assert found is not None
        return found.data["k"]

    assert read() == "1"
    now["text"] = "2"
    assert read() == "2"
    assert key not in pinned
    now["immutable"] = True
    assert read() == "2"
    now.update(text="3", immutable=None)  # deleted, and another one made
    assert read() == "2"
    assert key in pinned
    assert pinned.secret("shop", "c") is None
