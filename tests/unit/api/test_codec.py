"""The codec: what goes out comes back, and nothing is guessed on the way in."""

from __future__ import annotations

import contextlib
from datetime import UTC, datetime

import orjson
import pytest
from hypothesis import HealthCheck, given, settings

from edgek.api import codec
from edgek.api.apps import Deployment
from edgek.api.core import ConfigMap
from edgek.api.machinery import fields
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodSpec
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS
from edgek.api.volume import EmptyDirVolumeSource, Volume
from edgek.errors import BadRequest, Invalid
from tests.support.objects.apikit import JSON, objects

SLOW_DATA = settings(suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large])


def pod(**container: object) -> dict:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "p"},
        "spec": {"containers": [{"name": "c", "image": "i:1"} | container]},
    }


def errors_of(doc: object) -> dict[str, str]:
    with pytest.raises(Invalid) as caught:
        codec.structure(doc)
    return {e.path: e.message for e in caught.value.errors}


@SLOW_DATA
@given(objects())
def test_what_is_written_is_read_back(obj):
    doc = codec.unstructure(obj)
    assert codec.structure(doc) == obj
    assert codec.structure_lenient(doc) == obj
    assert codec.loads(codec.dumps(doc)) == doc


@SLOW_DATA
@given(JSON)
def test_strict_reading_of_anything_raises_only_invalid(value):
    for kind in KINDS.kinds:
        doc = value
        if isinstance(value, dict):
            doc = {**value, "apiVersion": kind.api_version, "kind": kind.name, "spec": value}
        with contextlib.suppress(Invalid):
            codec.structure(doc)


def test_every_kind_has_a_document_of_its_own():
    for kind in KINDS.kinds:
        obj = kind.cls(metadata=ObjectMeta(name="x"))
        doc = codec.unstructure(obj)
        assert (doc["apiVersion"], doc["kind"]) == (kind.api_version, kind.name)
        assert doc["metadata"] == {"name": "x"}


@pytest.mark.parametrize(
    ("container", "path", "message"),
    [
        ({"name": 1}, "spec.containers[0].name", "expected a string, got the number 1"),
        ({"tty": "yes"}, "spec.containers[0].tty", "expected true or false, got 'yes'"),
        ({"stdin": 1}, "spec.containers[0].stdin", "expected true or false, got the number 1"),
        (
            {"ports": [{"containerPort": True}]},
            "spec.containers[0].ports[0].containerPort",
            "expected an integer, got true",
        ),
        (
            {"ports": [{"containerPort": 80.5}]},
            "spec.containers[0].ports[0].containerPort",
            "expected an integer, got the number 80.5",
        ),
        (
            {"ports": [{"containerPort": 2**63}]},
            "spec.containers[0].ports[0].containerPort",
            f"expected an integer of at most 64 bits, got the number {2**63}",
        ),
        ({"ports": {}}, "spec.containers[0].ports", "expected a list, got a mapping"),
        ({"command": "ls"}, "spec.containers[0].command", "expected a list, got 'ls'"),
        ({"env": [None]}, "spec.containers[0].env[0]", "expected a mapping, got nothing"),
        (
            {"resources": {"limits": {"cpu": "lots"}}},
            "spec.containers[0].resources.limits.cpu",
            "expected a quantity such as 250m, 64Mi or 1.5, got 'lots'",
        ),
        (
            {"resources": {"limits": {"cpu": True}}},
            "spec.containers[0].resources.limits.cpu",
            "expected a quantity such as 250m, 64Mi or 1.5, got true",
        ),
        (
            {"livenessProbe": {"tcpSocket": {"port": 80.0}}},
            "spec.containers[0].livenessProbe.tcpSocket.port",
            "expected an integer or a string, got the number 80.0",
        ),
        ({"imagee": "x"}, "spec.containers[0].imagee", "unknown field"),
    ],
)
def test_nothing_is_coerced(container, path, message):
    assert errors_of(pod(**container)) == {path: message}


def test_a_misspelled_field_names_the_nearest():
    with pytest.raises(Invalid) as caught:
        codec.structure(pod(imagee="x", resourcs={}, image_pull_policy="Always", xyzzy=1))
    hints = {e.path.rpartition(".")[2]: e.hint for e in caught.value.errors}
    assert hints == {
        "imagee": 'did you mean "image"?',
        "resourcs": 'did you mean "resources"?',
        "image_pull_policy": 'did you mean "imagePullPolicy"?',
        "xyzzy": "",
    }


def test_all_errors_are_told_at_once():
    doc = pod(name=1, env=[{"value": "x"}, {"name": "A", "valu": "b"}])
    doc["metadata"]["labels"] = {"a/b": 5}
    doc["spc"] = {}
    assert set(errors_of(doc)) == {
        "metadata.labels[a/b]",
        "spec.containers[0].name",
        "spec.containers[0].env[0].name",
        "spec.containers[0].env[1].valu",
        "spc",
    }


def test_errors_of_one_document_are_bounded():
    doc = pod(**{f"field{n}": 1 for n in range(10_000)})
    with pytest.raises(Invalid) as caught:
        codec.structure(doc)
    assert len(caught.value.errors) == 200


def test_null_means_not_said():
    doc = pod(env=None, resources=None, command=None)
    doc["metadata"]["labels"] = None
    doc["metadata"]["creationTimestamp"] = None
    doc["status"] = None
    assert codec.structure(doc) == codec.structure(pod())
    assert errors_of(pod(name=None)) == {"spec.containers[0].name": "required field is missing"}
    assert "metadata.labels.a" in errors_of(
        {**pod(), "metadata": {"name": "p", "labels": {"a": None}}}
    )


@pytest.mark.parametrize(
    ("doc", "path", "part"),
    [
        (None, "", "expected an object with apiVersion and kind, got nothing"),
        ([], "", "got a list"),
        ({}, "kind", "expected the name of a kind, got nothing"),
        ({"kind": 5}, "kind", "got the number 5"),
        ({"kind": "Deploymnet", "apiVersion": "apps/v1"}, "kind", "unknown kind 'Deploymnet'"),
        ({"kind": "Deployment"}, "apiVersion", "expected apps/v1 for a Deployment, got nothing"),
        ({"kind": "Pod", "apiVersion": "v2"}, "apiVersion", "expected v1 for a Pod, got 'v2'"),
        ({"kind": "PodTemplate", "apiVersion": "v1"}, "kind", "edgek does not implement yet"),
        ({"kind": "ServiceMonitor"}, "kind", "annotations prometheus.io/scrape"),
        ({"kind": "ScaledObject"}, "kind", "write an Autoscaler"),
        ({"kind": "Kustomization", "apiVersion": "kustomize.toolkit.fluxcd.io/v1"}, "kind", "Flux"),
        ({"kind": "HelmRelease", "apiVersion": "helm.toolkit.fluxcd.io/v2"}, "kind", "help helm"),
        ({"kind": "Bucket", "apiVersion": "source.toolkit.fluxcd.io/v1"}, "kind", "a GitSource"),
        ({"kind": "Application", "apiVersion": "argoproj.io/v1alpha1"}, "kind", "of Argo CD"),
        ({"kind": "Application", "apiVersion": "app.k8s.io/v1beta1"}, "kind", "unknown kind"),
        ({"kind": "Rollout", "apiVersion": "argoproj.io/v1alpha1"}, "kind", "unknown kind"),
    ],
)
def test_documents_of_no_kind(doc, path, part):
    ((at, message),) = errors_of(doc).items()
    assert at == path
    assert part in message


def test_a_kubernetes_field_that_is_not_there_is_refused_by_name():
    messages = errors_of(pod(restartPolicyRules=[{}], volumeDevices=[{"name": "a"}]))
    assert messages["spec.containers[0].restartPolicyRules"].startswith(
        "restartPolicyRules is a Kubernetes field that edgek does not implement yet: "
    )
    assert len(messages) == 2


def test_a_kubernetes_field_that_says_what_edgek_does_is_let_through():
    doc = pod(volumeDevices=[], resizePolicy=[], stdinOnce=True)  # as `kubectl run -i` says it
    doc["spec"] |= {"hostIPC": False, "affinity": None}
    assert codec.structure(doc) == codec.structure(pod())
    doc["spec"]["hostIPC"] = True
    assert set(errors_of(doc)) == {"spec.hostIPC"}
    doc["spec"]["hostIPC"] = 0  # no false
    assert set(errors_of(doc)) == {"spec.hostIPC"}


def test_lenient_reading_ignores_what_a_newer_edgek_wrote():
    doc = pod(futureField={"a": [1]})
    doc["futureTop"] = 1
    assert codec.structure_lenient(doc) == codec.structure(pod())
    with pytest.raises(Invalid):
        codec.structure_lenient({"kind": "Nothing"})
    with pytest.raises(Invalid):
        codec.structure_lenient(pod(ports=[{}]))


def test_what_is_empty_is_left_out_and_what_is_always_said_stays():
    p = Pod(
        metadata=ObjectMeta(name="p"),
        spec=PodSpec(volumes=(Volume(name="v", empty_dir=EmptyDirVolumeSource()),)),
    )
    assert codec.unstructure(p)["spec"] == {"volumes": [{"name": "v", "emptyDir": {}}]}
    assert codec.unstructure(Deployment())["status"] == {"replicas": 0}
    assert codec.unstructure(ConfigMap()) == {
        "apiVersion": "v1",
        "kind": "ConfigMap",
    }


def test_quantities_keep_their_spelling_and_take_numbers():
    doc = pod(resources={"limits": {"cpu": 0.5, "memory": 1024, "pids": "1e3"}})
    limits = codec.structure(doc).spec.containers[0].resources.limits
    assert {k: q.text for k, q in limits.items()} == {"cpu": "0.5", "memory": "1024", "pids": "1e3"}
    assert limits["pids"] == Quantity.parse("1000")


def test_times_have_whole_seconds_in_utc():
    doc = pod()
    doc["metadata"]["creationTimestamp"] = "2026-11-23T07:23:00.999999999+02:00"
    read = codec.structure(doc)
    assert read.metadata.creation_timestamp == datetime(2026, 11, 23, 5, 23, tzinfo=UTC)
    assert codec.unstructure(read)["metadata"]["creationTimestamp"] == "2026-11-23T05:23:00Z"
    doc["metadata"]["creationTimestamp"] = "yesterday"
    assert "metadata.creationTimestamp" in errors_of(doc)


def test_mappings_of_labels_do_not_alias_what_came_from_outside():
    labels = {"a": "b"}
    doc = pod()
    doc["metadata"]["labels"] = labels
    obj = codec.structure(doc)
    labels["a"] = "changed"
    assert obj.metadata.labels == {"a": "b"}
    codec.unstructure(obj)["metadata"]["labels"]["a"] = "changed"
    assert obj.metadata.labels == {"a": "b"}


def test_bytes_that_are_no_json():
    with pytest.raises(BadRequest):
        codec.loads(b'{"a":')
    with pytest.raises(BadRequest):
        codec.loads(b"[" * 100_000)
    assert codec.loads(codec.dumps({"a": "ü"})) == orjson.loads(b'{"a":"\xc3\xbc"}')


@pytest.mark.parametrize(
    ("word", "words", "found"),
    [
        ("hostpath", ("hostPath", "path"), "hostPath"),
        ("Image", ("image", "imagePullPolicy"), "image"),
        ("replica", ("replicas", "template"), "replicas"),
        ("env_from", ("env", "envFrom"), "envFrom"),
        ("volumemount", ("volumeMounts", "volumes"), "volumeMounts"),
        ("zzz", ("a", "b"), None),
        ("x" * 10_000, ("a",), None),
    ],
)
def test_nearest_name(word, words, found):
    assert fields.nearest(word, words) == found
