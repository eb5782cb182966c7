"""Admission: what Kubernetes fills in where a manifest is silent."""

from __future__ import annotations

import base64
import copy

import pytest
from hypothesis import HealthCheck, given, settings

from edgek.api.decoding.decode import admit
from edgek.api.decoding.defaults import default
from edgek.api.decoding.validation import validate
from edgek.api.podspec.defaults import pull_policy
from edgek.errors import Invalid
from tests.support.objects.apikit import container, deployment, obj, objects, pod, service


def test_what_is_filled_into_a_deployment():
    spec = admit(deployment(), create=True)["spec"]
    assert spec["replicas"] == 1
    assert spec["revisionHistoryLimit"] == 10
    assert spec["progressDeadlineSeconds"] == 600
    assert spec["strategy"] == {
        "type": "RollingUpdate",
        "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"},
    }
    pod_spec = spec["template"]["spec"]
    assert pod_spec["restartPolicy"] == "Always"
    assert pod_spec["dnsPolicy"] == "ClusterFirst"
    assert pod_spec["terminationGracePeriodSeconds"] == 30
    assert "resources" not in pod_spec["containers"][0]


def test_unstated_replicas_stay_unstated_when_asked():
    assert "replicas" not in admit(deployment(), create=True, stated_replicas=False)["spec"]
    stated = admit(deployment(replicas=0), create=True, stated_replicas=False)
    assert stated["spec"]["replicas"] == 0


def test_recreate_gets_no_rolling_update():
    spec = admit(deployment(strategy={"type": "Recreate"}), create=True)["spec"]
    assert spec["strategy"] == {"type": "Recreate"}


@pytest.mark.parametrize(
    ("image", "policy"),
    [
        ("nginx", "Always"),
        ("nginx:latest", "Always"),
        ("host:5000/nginx", "Always"),
        ("nginx:1.27", "IfNotPresent"),
        ("host:5000/nginx:1", "IfNotPresent"),
        ("nginx@sha256:" + "0" * 64, "IfNotPresent"),
        (None, "IfNotPresent"),
    ],
)
def test_pull_policy_follows_the_tag(image, policy):
    assert pull_policy(image) == policy


def test_what_is_filled_into_a_pod():
    doc = pod(
        container(
            ports=[{"containerPort": 80}],
            env=[{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
            resources={"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}},
            readinessProbe={"httpGet": {"port": 80}},
        ),
        volumes=[
            {"name": "a"},
            {"name": "b", "configMap": {"name": "c"}},
            {"name": "d", "secret": {"secretName": "s", "defaultMode": 256}},
            {"name": "e", "hostPath": {"path": "/x"}},
        ],
    )
    spec = admit(doc, create=True)["spec"]
    c = spec["containers"][0]
    assert c["ports"] == [{"containerPort": 80, "protocol": "TCP"}]
    assert c["env"][0]["valueFrom"]["fieldRef"]["apiVersion"] == "v1"
    assert c["resources"]["requests"] == {"cpu": "500m", "memory": "1Gi"}
    assert c["readinessProbe"] == {
        "httpGet": {"path": "/", "port": 80, "scheme": "HTTP"},
        "timeoutSeconds": 1,
        "periodSeconds": 10,
        "successThreshold": 1,
        "failureThreshold": 3,
    }
    assert spec["volumes"] == [
        {"name": "a", "emptyDir": {}},
        {"name": "b", "configMap": {"name": "c", "defaultMode": 0o644}},
        {"name": "d", "secret": {"secretName": "s", "defaultMode": 256}},
        {"name": "e", "hostPath": {"path": "/x", "type": ""}},
    ]


def test_what_is_filled_into_the_other_kinds():
    spec = admit(service({"port": 80}, clusterIP="None"), create=True)["spec"]
    assert spec["type"] == "ClusterIP"
    assert spec["clusterIPs"] == ["None"]
    assert spec["ports"] == [{"port": 80, "protocol": "TCP", "targetPort": 80}]
    assert admit(obj("Secret"), create=True)["type"] == "Opaque"
    labels = admit(obj("Namespace", "a"), create=True)["metadata"]["labels"]
    assert labels == {"kubernetes.io/metadata.name": "a"}


def test_what_says_no_more_than_nothing_is_not_kept():
    """A chart that spells it out must not make another template than one that does not."""
    plain = {"containers": [{"name": "c", "image": "i", "ports": [{"containerPort": 1}],
                             "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
             "volumes": [{"name": "v", "emptyDir": {}}]}  # fmt: skip
    said = copy.deepcopy(plain)
    said |= {"hostNetwork": False, "setHostnameAsFQDN": False, "dnsConfig": {}}
    said["containers"][0]["ports"][0] |= {"hostPort": 0, "hostIP": ""}
    said["containers"][0]["volumeMounts"][0] |= {"subPath": "", "mountPropagation": "None"}
    said["volumes"][0]["emptyDir"] = {"medium": ""}
    one, other = (admit(obj("Pod", spec=spec), create=True)["spec"] for spec in (plain, said))
    assert one == other


def test_empty_text_and_zero_are_silence():
    """What a chart makes of a value that nobody gave."""
    plain = {"containers": [{"name": "c", "image": "i",
                             "ports": [{"name": "a", "containerPort": 1},
                                       {"name": "b", "containerPort": 1}],
                             "livenessProbe": {"httpGet": {"port": "a"}}}]}  # fmt: skip
    said = copy.deepcopy(plain)
    said |= dict.fromkeys(("restartPolicy", "dnsPolicy", "schedulerName", "nodeName"), "")
    c = said["containers"][0]
    c |= dict.fromkeys(("imagePullPolicy", "terminationMessagePath"), "")
    c["ports"][0]["protocol"] = ""
    c["livenessProbe"]["httpGet"] |= {"path": "", "scheme": ""}
    numbers = ("timeoutSeconds", "periodSeconds", "successThreshold", "failureThreshold")
    c["livenessProbe"] |= dict.fromkeys(numbers, 0)
    one, other = (admit(obj("Pod", spec=spec), create=True)["spec"] for spec in (plain, said))
    assert one == other
    names = ("type", "clusterIP", "sessionAffinity", "externalTrafficPolicy", "ipFamilyPolicy")
    silent = dict.fromkeys(names, "")
    for target in ("", 0):
        port = {"port": 80, "protocol": "", "targetPort": target}
        spec = admit(service(port, **silent), create=True)["spec"]
        assert spec["type"] == "ClusterIP"
        assert spec["ports"] == [{"port": 80, "protocol": "TCP", "targetPort": 80}]
    assert admit(obj("Secret", type=""), create=True)["type"] == "Opaque"


@settings(suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large])
@given(objects())
def test_defaults_are_filled_once_and_rules_never_fail(obj_):
    filled = default(obj_)
    assert default(filled) == filled
    validate(filled)  # returns errors, whatever the object


def test_string_data_is_folded_into_data():
    doc = obj("Secret", data={"a": "YQ==", "b": "Yg=="}, stringData={"b": "new", "c": "ü"})
    admitted = admit(doc, create=True)
    assert {k: base64.b64decode(v).decode() for k, v in admitted["data"].items()} == {
        "a": "a",
        "b": "new",
        "c": "ü",
    }
    assert "stringData" not in admitted


def test_bookkeeping_and_status_are_dropped_and_the_input_is_left_alone():
    doc = deployment()
    doc["metadata"] |= {
        "managedFields": [{"manager": "kubectl"}],
        "selfLink": "/x",
        "creationTimestamp": None,
        "generation": 5,
        "resourceVersion": "7",
    }
    doc["status"] = {"from": "elsewhere"}
    before = copy.deepcopy(doc)
    admitted = admit(doc, create=True)
    assert admitted["metadata"] == {"name": "x", "namespace": "default", "resourceVersion": "7"}
    assert "status" not in admitted
    assert doc == before


def test_what_says_nothing_leaves_no_trace():
    """An edgek that did not know these fields dropped them: the template must stay the same."""
    plain = pod(container())
    empty = pod(container(securityContext={}, lifecycle={}))
    empty["spec"] |= {"securityContext": {}, "shareProcessNamespace": False}
    empty["spec"]["ephemeralContainers"] = []
    assert admit(empty, create=True) == admit(plain, create=True)


def test_what_kubernetes_adds_to_an_exported_manifest_is_accepted_and_not_stored():
    head = {"apiVersion": "v1", "metadata": {"name": "web", "namespace": "default"}}
    spec = {"containers": [{"name": "app", "image": "web:1"}], "serviceAccountName": "default"}
    stored = admit({**head, "kind": "Pod", "spec": spec}, create=True)
    assert "serviceAccountName" not in stored["spec"]
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}], "healthCheckNodePort": 31234}
    stored = admit({**head, "kind": "Service", "spec": spec}, create=True)
    assert "healthCheckNodePort" not in stored["spec"]
    with pytest.raises(Invalid, match="healthCheckNodePort"):
        admit({**head, "kind": "Service", "spec": spec | {"healthCheckNodePort": "x"}}, create=True)
