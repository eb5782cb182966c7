"""Admission: what Kubernetes refuses, and that every mistake is told once."""

from __future__ import annotations

import base64

import pytest
import yaml

from edgek.api.decoding.decode import admit, examine
from edgek.errors import Invalid
from tests.support.objects.apikit import (
    container,
    deployment,
    obj,
    one_refusal,
    pod,
    refused,
    service,
)

C = "spec.containers[0]"


# --- names and labels ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("kind", "name", "good"),
    [
        ("ConfigMap", "a", True),
        ("ConfigMap", "a.b-c.0", True),
        ("ConfigMap", "x" * 253, True),
        ("ConfigMap", "x" * 300, False),
        ("ConfigMap", "A", False),
        ("ConfigMap", "ü", False),
        ("ConfigMap", "a..b", False),
        ("ConfigMap", "../etc", False),
        ("ConfigMap", "a/b", False),
        ("ConfigMap", "a\n", False),
        ("ConfigMap", "-a", False),
        ("Namespace", "a.b", False),
        ("Namespace", "x" * 63, True),
        ("Namespace", "x" * 64, False),
        ("Service", "1a", False),
        ("Service", "a-1", True),
    ],
)
def test_names(kind, name, good):
    doc = obj(kind, name)
    if kind == "Service":
        doc["spec"] = {"ports": [{"port": 1}]}
    if good:
        admit(doc, create=True)
    else:
        assert list(refused(doc)) == ["metadata.name"]


def test_namespaces():
    doc = obj("ConfigMap")
    del doc["metadata"]["namespace"]
    one_refusal(doc, "metadata.namespace", "required")
    one_refusal({**doc, "metadata": {"name": "x", "namespace": "A"}}, "metadata.namespace", "lower")
    node = obj("Node")
    node["metadata"]["namespace"] = "default"
    one_refusal(node, "metadata.namespace", "is not namespaced")
    one_refusal({**doc, "metadata": {"namespace": "default"}}, "metadata.name", "required")
    admit({**doc, "metadata": {"generateName": "web-", "namespace": "default"}}, create=True)


def test_labels_and_annotations():
    doc = obj("ConfigMap")
    doc["metadata"]["labels"] = {"a/b/c": "x", "ok.io/a_B": "", "b": "x" * 64, "-": "y", "c": "a b"}
    doc["metadata"]["annotations"] = {"bad key": "x", "ok": "anything at all \n"}
    doc["metadata"]["finalizers"] = ["x.io/a", "x.io/a"]
    assert set(refused(doc)) == {
        "metadata.labels[a/b/c]",
        "metadata.labels.b",
        "metadata.labels[-]",
        "metadata.labels.c",
        "metadata.annotations[bad key]",
        "metadata.finalizers[1]",
    }
    doc = obj("ConfigMap")
    doc["metadata"]["annotations"] = {"a": "x" * (256 << 10)}
    one_refusal(doc, "metadata.annotations", "at most 262144 bytes")


def test_owners():
    doc = obj("ConfigMap")
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "", "controller": True}
    doc["metadata"]["ownerReferences"] = [owner, {**owner, "uid": "u"}]
    assert set(refused(doc)) == {"metadata.ownerReferences[0].uid", "metadata.ownerReferences"}


# --- deployments, services, data -------------------------------------------------------------


@pytest.mark.parametrize("kind", ["Deployment", "ReplicaSet", "StatefulSet", "DaemonSet"])
@pytest.mark.parametrize("given", [{}, {"selector": {}}])
def test_the_hint_for_a_missing_selector_works_as_printed(kind, given):
    template = deployment()["spec"]["template"]
    template["metadata"]["labels"] = {"app": "web", "edition": "1"}
    doc = obj(kind, spec={"template": template, **given})
    with pytest.raises(Invalid) as caught:
        admit(doc, create=True)
    (error,) = caught.value.errors
    doc["spec"] |= yaml.safe_load(error.hint.split("`")[1])
    admit(doc, create=True)


@pytest.mark.parametrize("kind", ["ReplicaSet", "ReplicationController"])
def test_a_template_without_labels_cannot_be_selected(kind):
    with pytest.raises(Invalid) as caught:
        admit(obj(kind, spec={"template": {"spec": {"containers": [container()]}}}), create=True)
    assert caught.value.errors[0].hint.startswith("give the pods a label")


@pytest.mark.parametrize(
    ("spec", "path", "part"),
    [
        ({"replicas": -1}, "spec.replicas", "at least 0"),
        ({"replicas": 2**31}, "spec.replicas", "at most"),
        ({"selector": None}, "spec.selector", "required"),
        ({"selector": {}}, "spec.selector", "not empty"),
        (
            {"selector": {"matchLabels": {"app": "db"}}},
            "spec.template.metadata.labels",
            "must match spec.selector",
        ),
        (
            {"selector": {"matchExpressions": [{"key": "app", "operator": "Is"}]}},
            "spec.selector.matchExpressions[0].operator",
            "one of In",
        ),
        (
            {"selector": {"matchExpressions": [{"key": "app", "operator": "In"}]}},
            "spec.selector.matchExpressions[0].values",
            "required",
        ),
        ({"strategy": {"type": "Rolling"}}, "spec.strategy.type", "one of RollingUpdate"),
        (
            {"strategy": {"type": "Recreate", "rollingUpdate": {}}},
            "spec.strategy.rollingUpdate",
            "only with",
        ),
        (
            {"strategy": {"rollingUpdate": {"maxSurge": "a quarter"}}},
            "spec.strategy.rollingUpdate.maxSurge",
            "percentage",
        ),
        (
            {"strategy": {"rollingUpdate": {"maxSurge": 0, "maxUnavailable": "0%"}}},
            "spec.strategy.rollingUpdate.maxUnavailable",
            "cannot be 0",
        ),
        (
            {"strategy": {"rollingUpdate": {"maxUnavailable": "101%"}}},
            "spec.strategy.rollingUpdate.maxUnavailable",
            "at most 100%",
        ),
        ({"revisionHistoryLimit": -1}, "spec.revisionHistoryLimit", "at least 0"),
        (
            {"progressDeadlineSeconds": 5, "minReadySeconds": 5},
            "spec.progressDeadlineSeconds",
            "more than minReadySeconds",
        ),
    ],
)
def test_deployments(spec, path, part):
    one_refusal(deployment(**spec), path, part)


def test_templates():
    doc = deployment()
    doc["spec"]["template"]["spec"] |= {"restartPolicy": "Never", "nodeName": "n"}
    assert set(refused(doc)) == {"spec.template.spec.restartPolicy"}


@pytest.mark.parametrize(
    ("ports", "spec", "path", "part"),
    [
        ([{"port": 0}], {}, "spec.ports[0].port", "65535"),
        ([{"port": 1}, {"port": 2, "name": "b"}], {}, "spec.ports[0].name", "several"),
        ([{"port": 1, "name": "a"}, {"port": 2, "name": "a"}], {}, "spec.ports[1].name", "twice"),
        ([{"port": 1, "name": "a"}, {"port": 1, "name": "b"}], {}, "spec.ports[1].port", "twice"),
        ([{"port": 1, "targetPort": -1}], {}, "spec.ports[0].targetPort", "65535"),
        ([{"port": 1, "targetPort": "A"}], {}, "spec.ports[0].targetPort", "port name"),
        ([{"port": 1, "nodePort": 30000}], {}, "spec.ports[0].nodePort", "is not allowed with"),
        ([], {"type": "ExternalName"}, "spec.externalName", "required"),
        ([], {"type": "ExternalName", "externalName": "a b"}, "spec.externalName", "lower-case"),
        ([{"port": 1}], {"externalName": "x.org"}, "spec.externalName", "type ExternalName"),
        ([{"port": 1}], {"sessionAffinity": "Cookie"}, "spec.sessionAffinity", "None, ClientIP"),
        (
            [{"port": 1}],
            {"sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 5}}},
            "spec.sessionAffinityConfig",
            "only with ClientIP",
        ),
        (
            [{"port": 1}],
            {
                "sessionAffinity": "ClientIP",
                "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 86401}},
            },
            "spec.sessionAffinityConfig.clientIP.timeoutSeconds",
            "at most 86400",
        ),
        (
            [{"port": 1}],
            {"externalTrafficPolicy": "Local"},
            "spec.externalTrafficPolicy",
            "is not allowed with",
        ),
        ([{"port": 1}], {"externalIPs": ["127.0.0.1"]}, "spec.externalIPs[0]", "routable unicast"),
        ([{"port": 1}], {"externalIPs": ["fe80::1"]}, "spec.externalIPs[0]", "routable unicast"),
        (
            [{"port": 1}],
            {"type": "LoadBalancer", "loadBalancerSourceRanges": ["all"]},
            "spec.loadBalancerSourceRanges[0]",
            "192.0.2.0/24",
        ),
        ([{"port": 1}], {"type": "Cluster"}, "spec.type", "one of ClusterIP"),
        ([{"port": 1}], {"type": "NodePort", "clusterIP": "None"}, "spec.clusterIP", "headless"),
        (
            [{"port": 1}],
            {"type": "LoadBalancer", "clusterIP": "None"},
            "spec.clusterIP",
            "headless",
        ),
        ([{"port": 1}], {"loadBalancerIP": "192.0.2.9"}, "spec.loadBalancerIP", "LoadBalancer"),
        (
            [{"port": 1}],
            {"type": "LoadBalancer", "loadBalancerIP": "x"},
            "spec.loadBalancerIP",
            "an IP address",
        ),
        ([{"port": 1}], {"clusterIP": "10.0.0"}, "spec.clusterIP", "an address"),
        ([{"port": 1}], {"clusterIP": "fe80::1%eth0"}, "spec.clusterIP", "an address"),
        ([{"port": 1}], {"ipFamilyPolicy": "Dual"}, "spec.ipFamilyPolicy", "PreferDualStack"),
        ([{"port": 1}], {"ipFamilies": ["IPv4", "ipv6"]}, "spec.ipFamilies[1]", "IPv6"),
        ([{"port": 1}], {"ipFamilies": ["IPv6", "IPv6"]}, "spec.ipFamilies[1]", "twice"),
        (
            [{"port": 1}],
            {"clusterIPs": ["10.43.0.5", "10.43.0.6"]},
            "spec.clusterIPs",
            "one address of each family",
        ),
        (
            [{"port": 1}],
            {"clusterIP": "10.43.0.5", "clusterIPs": ["fd00::5", "10.43.0.5"]},
            "spec.clusterIPs",
            "expected the clusterIP",
        ),
        (
            [{"port": 1}],
            {"clusterIP": "fd00::5", "ipFamilies": ["IPv4"]},
            "spec.clusterIPs[0]",
            "as ipFamilies says",
        ),
        ([{"port": 1}], {"clusterIPs": ["None", "fd00::5"]}, "spec.clusterIPs[1]", "headless"),
        ([{"port": 1}], {"clusterIPs": ["10.43.0.5", "x"]}, "spec.clusterIPs[1]", "an address"),
        ([{"port": 1}], {"selector": {"a b": "c"}}, "spec.selector[a b]", "a key"),
    ],
)
def test_services(ports, spec, path, part):
    one_refusal(service(*ports, **spec), path, part)


def test_services_that_are_good():
    admit(
        service({"port": 53, "name": "u", "protocol": "UDP"}, {"port": 53, "name": "t"}),
        create=True,
    )
    headless = service(clusterIP="None")
    headless["spec"]["ports"] = []
    admit(headless, create=True)
    admit(service({"port": 80, "nodePort": 30080}, type="NodePort"), create=True)
    admit(service({"port": 80, "appProtocol": "kubernetes.io/h2c"}), create=True)
    wrong = service({"port": 80, "appProtocol": "h t t p"})
    one_refusal(wrong, "spec.ports[0].appProtocol", "letters")
    one_refusal(service() | {"spec": {}}, "spec.ports", "at least one")


def test_data():
    doc = obj(
        "ConfigMap", data={"a/b": "", "..x": "", "ok": "x"}, binaryData={"ok": "eA==", "b": "%"}
    )
    assert set(refused(doc)) == {"data[a/b]", "data[..x]", "binaryData.ok", "binaryData.b"}
    one_refusal(
        obj("ConfigMap", data={"a": "x" * (1 << 20) + "y"}), "data", "at most 1048576 bytes"
    )
    admit(obj("ConfigMap", data={"a": "x" * (1 << 20)}), create=True)
    one_refusal(obj("Secret", data={"a": "plain text"}), "data.a", "expected base64")
    one_refusal(
        obj("Secret", type="kubernetes.io/tls", data={"tls.crt": ""}), "data[tls.key]", "required"
    )
    big = base64.b64encode(b"x" * (1 << 20)).decode()
    admit(obj("Secret", data={"a": big}), create=True)
    one_refusal(obj("Secret", data={"a": big, "b": "eA=="}), "data", "at most")


def test_nodes_slices_and_events():
    taint = {"key": "a", "effect": "NoSchedule"}
    one_refusal(obj("Node", spec={"taints": [taint, taint]}), "spec.taints[1]", "twice")
    one_refusal(
        obj("Node", spec={"taints": [{"key": "a", "effect": "x"}]}),
        "spec.taints[0].effect",
        "one of",
    )
    slice_ = obj("EndpointSlice", addressType="IPv4", endpoints=[{"addresses": ["1.2.3"]}, {}])
    assert set(refused(slice_)) == {"endpoints[0].addresses[0]", "endpoints[1].addresses"}
    one_refusal(obj("EndpointSlice", addressType="FQDN"), "addressType", "not implement yet")
    six = {"addressType": "IPv6", "endpoints": [{"addresses": ["fd00::5"]}]}
    one_refusal(obj("EndpointSlice", **six), "addressType", "list the IPv4 endpoints")
    owner = {"apiVersion": "v1", "kind": "Service", "name": "w", "uid": "u", "controller": True}
    ours = obj("EndpointSlice", **six)  # as its controller made it, and a person labels it
    ours["metadata"]["ownerReferences"] = [owner]
    admit(ours, create=True)
    ours["endpoints"] = [{"addresses": ["10.0.0.1"]}]
    one_refusal(ours, "endpoints[0].addresses[0]", "an IPv6 address")
    many = obj("EndpointSlice", endpoints=[{"addresses": ["10.0.0.1"]}] * 1001)
    one_refusal(many, "endpoints", "at most 1000")
    one_refusal(obj("Event", type="Bad"), "type", "one of Normal")


# --- all at once -----------------------------------------------------------------------------


def test_types_and_rules_are_judged_together():
    doc = pod(container(imag="x", imagePullPolicy="No", tty=5), restartPolicy="no")
    assert set(refused(doc)) == {
        f"{C}.imag",
        f"{C}.imagePullPolicy",
        f"{C}.tty",
        "spec.restartPolicy",
    }


def test_an_error_has_no_echo():
    doc = deployment(template={"metadta": {"labels": {"app": "web"}}, "spec": {"containers": [{}]}})
    assert set(refused(doc)) == {
        "spec.template.metadta",
        "spec.template.spec.containers[0].name",
        "spec.template.spec.containers[0].image",
    }
    assert set(refused(deployment(selector=5))) == {"spec.selector"}
    understood, errors = examine({"kind": "Pod"})
    assert understood is None
    assert [e.path for e in errors] == ["apiVersion"]
