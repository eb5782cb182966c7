"""Admission: the rules of pods."""

from __future__ import annotations

import pytest

from edgek.api.decoding.decode import admit
from tests.support.objects.apikit import container, one_refusal, pod, refused

C = "spec.containers[0]"


@pytest.mark.parametrize(
    ("said", "path", "part"),
    [
        ({"image": ""}, f"{C}.image", "required"),
        ({"image": "a b"}, f"{C}.image", "without spaces"),
        ({"image": "https://x/y"}, f"{C}.image", "expected an image"),
        ({"name": "C"}, f"{C}.name", "lower-case"),
        ({"imagePullPolicy": "always"}, f"{C}.imagePullPolicy", "expected one of Always"),
        ({"ports": [{"containerPort": 0}]}, f"{C}.ports[0].containerPort", "1 to 65535"),
        ({"ports": [{"containerPort": 65536}]}, f"{C}.ports[0].containerPort", "1 to 65535"),
        ({"ports": [{"containerPort": 1, "name": "A"}]}, f"{C}.ports[0].name", "port name"),
        ({"ports": [{"containerPort": 1, "name": "80"}]}, f"{C}.ports[0].name", "a letter in it"),
        ({"ports": [{"containerPort": 1, "name": "x" * 16}]}, f"{C}.ports[0].name", "at most 15"),
        (
            {"ports": [{"containerPort": 1, "protocol": "SCTP"}]},
            f"{C}.ports[0].protocol",
            "not implement yet",
        ),
        (
            {"ports": [{"containerPort": 1, "name": "a"}, {"containerPort": 2, "name": "a"}]},
            f"{C}.ports[1].name",
            "twice",
        ),
        ({"env": [{"name": "A\n"}]}, f"{C}.env[0].name", "printable ASCII"),
        ({"env": [{"name": "A=B"}]}, f"{C}.env[0].name", "variable name"),
        ({"env": [{"name": "A", "value": "\0"}]}, f"{C}.env[0].value", "NUL"),
        ({"command": ["a\0"]}, f"{C}.command[0]", "NUL"),
        ({"env": [{"name": "A", "valueFrom": {}}]}, f"{C}.env[0].valueFrom", "is required"),
        ({"envFrom": [{}]}, f"{C}.envFrom[0]", "is required"),
        (
            {"env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodename"}}}]},
            f"{C}.env[0].valueFrom.fieldRef.fieldPath",
            "expected one of",
        ),
        (
            {"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "cpu"}}}]},
            f"{C}.env[0].valueFrom.resourceFieldRef.resource",
            "one of limits.cpu",
        ),
        (
            {
                "env": [
                    {
                        "name": "A",
                        "valueFrom": {
                            "resourceFieldRef": {"resource": "limits.cpu", "divisor": "1Mi"}
                        },
                    }
                ]
            },
            f"{C}.env[0].valueFrom.resourceFieldRef.divisor",
            "one of 1, 1m, got 1Mi",
        ),
        (
            {"env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s", "key": ""}}}]},
            f"{C}.env[0].valueFrom.secretKeyRef.key",
            "required",
        ),
        ({"resources": {"requests": {"cpu": "-1"}}}, f"{C}.resources.requests.cpu", "at least 0"),
        ({"resources": {"limits": {"cpu": "0.0001"}}}, f"{C}.resources.limits.cpu", "thousandths"),
        ({"resources": {"limits": {"memory": "100m"}}}, f"{C}.resources.limits.memory", "whole"),
        ({"resources": {"limits": {"memory": "9e99"}}}, f"{C}.resources.limits.memory", "at most"),
        ({"resources": {"limits": {"memroy": "1"}}}, f"{C}.resources.limits.memroy", "one of"),
        (
            {"resources": {"limits": {"hugepages-2Mi": 1}}},
            f"{C}.resources.limits.hugepages-2Mi",
            "not implement",
        ),
        (
            {"resources": {"limits": {"nvidia.com/gpu": "500m"}}},
            f"{C}.resources.limits[nvidia.com/gpu]",
            "whole number of devices",
        ),
        (
            {"resources": {"requests": {"nvidia.com/gpu": 1}}},
            f"{C}.resources.limits[nvidia.com/gpu]",
            "must be requested in limits",
        ),
        (
            {"resources": {"limits": {"a.b/c": 2}, "requests": {"a.b/c": 1}}},
            f"{C}.resources.requests[a.b/c]",
            "must equal the limit",
        ),
        (
            {"resources": {"limits": {"cpu": "1"}, "requests": {"cpu": "1001m"}}},
            f"{C}.resources.requests.cpu",
            "at most the limit (1)",
        ),
        (
            {"volumeMounts": [{"name": "v", "mountPath": "/x"}]},
            f"{C}.volumeMounts[0].name",
            "no volume",
        ),
        (
            {"securityContext": {"capabilities": {"add": ["CAP_NET_RAWW"]}}},
            f"{C}.securityContext.capabilities.add[0]",
            "NET_RAW",
        ),
        (
            {"securityContext": {"privileged": True, "allowPrivilegeEscalation": False}},
            f"{C}.securityContext.allowPrivilegeEscalation",
            "together with privileged",
        ),
        (
            {"securityContext": {"seccompProfile": {"type": "Localhost"}}},
            f"{C}.securityContext.seccompProfile.localhostProfile",
            "required",
        ),
        ({"restartPolicy": "Always"}, f"{C}.restartPolicy", "one restartPolicy applies to all"),
        ({"lifecycle": {"preStop": {}}}, f"{C}.lifecycle.preStop", "exec, httpGet, sleep is req"),
        (
            {"lifecycle": {"preStop": {"sleep": {"seconds": 31}}}},
            f"{C}.lifecycle.preStop.sleep.seconds",
            "at most 30",
        ),
        (
            {"lifecycle": {"postStart": {"httpGet": {"port": "web"}}}},
            f"{C}.lifecycle.postStart.httpGet.port",
            "no port named",
        ),
        (
            {"lifecycle": {"postStart": {"tcpSocket": {"port": 1}}}},
            f"{C}.lifecycle.postStart.tcpSocket",
            "such a hook also fails",
        ),
        ({"lifecycle": {"stopSignal": "TERM"}}, f"{C}.lifecycle.stopSignal", "SIGTERM"),
        (
            {"livenessProbe": {}},
            f"{C}.livenessProbe",
            "one of exec, httpGet, tcpSocket, grpc is required",
        ),
        (
            {"livenessProbe": {"exec": {"command": ["a"]}, "tcpSocket": {"port": 1}}},
            f"{C}.livenessProbe",
            "only one of",
        ),
        ({"livenessProbe": {"exec": {}}}, f"{C}.livenessProbe.exec.command", "required"),
        (
            {"livenessProbe": {"tcpSocket": {"port": 1}, "successThreshold": 2}},
            f"{C}.livenessProbe.successThreshold",
            "must be 1",
        ),
        (
            {"readinessProbe": {"tcpSocket": {"port": 1}, "periodSeconds": -1}},
            f"{C}.readinessProbe.periodSeconds",
            "at least 1",
        ),
        (
            {"readinessProbe": {"tcpSocket": {"port": 0}}},
            f"{C}.readinessProbe.tcpSocket.port",
            "65535",
        ),
        (
            {"readinessProbe": {"tcpSocket": {"port": "htp"}}},
            f"{C}.readinessProbe.tcpSocket.port",
            "no port named",
        ),
        (
            {"readinessProbe": {"httpGet": {"port": 1, "scheme": "http"}}},
            f"{C}.readinessProbe.httpGet.scheme",
            "one of HTTP",
        ),
        (
            {
                "readinessProbe": {
                    "httpGet": {"port": 1, "httpHeaders": [{"name": "a:", "value": ""}]}
                }
            },
            f"{C}.readinessProbe.httpGet.httpHeaders[0].name",
            "header name",
        ),
    ],
)
def test_containers(said, path, part):
    one_refusal(pod(container(**said)), path, part)


@pytest.mark.parametrize(
    ("spec", "path", "part"),
    [
        ({"containers": []}, "spec.containers", "at least one"),
        ({"restartPolicy": "Sometimes"}, "spec.restartPolicy", "expected one of Always"),
        ({"dnsPolicy": "x"}, "spec.dnsPolicy", "expected one of"),
        ({"terminationGracePeriodSeconds": -1}, "spec.terminationGracePeriodSeconds", "at least 0"),
        (
            {"securityContext": {"supplementalGroups": [-1]}},
            "spec.securityContext.supplementalGroups[0]",
            "at least 0",
        ),
        ({"hostname": "a.b"}, "spec.hostname", "lower-case"),
        ({"schedulerName": "mine"}, "spec.schedulerName", "expected default-scheduler"),
        ({"serviceAccountName": "Robot"}, "spec.serviceAccountName", "lower-case"),
        ({"nodeSelector": {"a b": "c"}}, "spec.nodeSelector[a b]", "a key"),
        ({"nodeName": "A"}, "spec.nodeName", "lower-case"),
        (
            {"tolerations": [{"key": "a", "operator": "Is"}]},
            "spec.tolerations[0].operator",
            "one of Exists",
        ),
        ({"tolerations": [{"key": "a", "effect": "No"}]}, "spec.tolerations[0].effect", "one of"),
        ({"tolerations": [{"value": "a"}]}, "spec.tolerations[0].operator", "expected Exists"),
        (
            {"tolerations": [{"key": "a", "operator": "Exists", "value": "b"}]},
            "spec.tolerations[0].value",
            "must be empty",
        ),
        (
            {"tolerations": [{"key": "a", "tolerationSeconds": 5}]},
            "spec.tolerations[0].tolerationSeconds",
            "NoExecute",
        ),
        ({"volumes": [{"name": "v"}, {"name": "v"}]}, "spec.volumes[1].name", "twice"),
        (
            {"volumes": [{"name": "v", "emptyDir": {}, "hostPath": {"path": "/"}}]},
            "spec.volumes[0]",
            "only one source",
        ),
        (
            {"volumes": [{"name": "v", "hostPath": {"path": "x"}}]},
            "spec.volumes[0].hostPath.path",
            "absolute",
        ),
        (
            {"volumes": [{"name": "v", "hostPath": {"path": "/a/../b"}}]},
            "spec.volumes[0].hostPath.path",
            "'..'",
        ),
        (
            {"volumes": [{"name": "v", "hostPath": {"path": "/a", "type": "Dir"}}]},
            "spec.volumes[0].hostPath.type",
            "one of",
        ),
        (
            {"volumes": [{"name": "v", "configMap": {"name": "c", "defaultMode": 644}}]},
            "spec.volumes[0].configMap.defaultMode",
            "0o777",
        ),
        (
            {
                "volumes": [
                    {
                        "name": "v",
                        "secret": {"secretName": "s", "items": [{"key": "k", "path": "/k"}]},
                    }
                ]
            },
            "spec.volumes[0].secret.items[0].path",
            "relative",
        ),
        (
            {
                "volumes": [
                    {
                        "name": "v",
                        "secret": {"secretName": "s", "items": [{"key": "k", "path": "a/../../k"}]},
                    }
                ]
            },
            "spec.volumes[0].secret.items[0].path",
            "'..'",
        ),
        (
            {"initContainers": [container()]},
            "spec.containers[0].name",
            "twice",
        ),
        (
            {"initContainers": [container(name="i", readinessProbe={"tcpSocket": {"port": 1}})]},
            "spec.initContainers[0].readinessProbe",
            "cannot have probes",
        ),
        (
            {"initContainers": [container(name="i", lifecycle={"stopSignal": "SIGINT"})]},
            "spec.initContainers[0].lifecycle",
            "cannot have hooks",
        ),
        (
            {"initContainers": [container(name="i", restartPolicy="Never")]},
            "spec.initContainers[0].restartPolicy",
            "expected Always",
        ),
    ],
)
def test_pod_specs(spec, path, part):
    one_refusal(pod(**spec), path, part)


def test_the_number_of_containers_is_bounded():
    doc = pod(*(container(name=f"c{n}") for n in range(65)))
    one_refusal(doc, "spec.containers", "at most 64")


@pytest.mark.parametrize("path", ["x", "", "/a/../b", "/", "/a\0"])
def test_mount_paths(path):
    doc = pod(container(volumeMounts=[{"name": "v", "mountPath": path}]), volumes=[{"name": "v"}])
    assert list(refused(doc)) == [f"{C}.volumeMounts[0].mountPath"]


def test_a_mount_path_is_used_once():
    mounts = [{"name": "v", "mountPath": "/a"}, {"name": "v", "mountPath": "/a/"}]
    doc = pod(container(volumeMounts=mounts), volumes=[{"name": "v"}])
    one_refusal(doc, f"{C}.volumeMounts[1].mountPath", "twice")


def test_a_named_probe_port_of_the_container():
    said = {"ports": [{"containerPort": 80, "name": "http"}],
            "livenessProbe": {"httpGet": {"port": "http"}}}  # fmt: skip
    admit(pod(container(**said)), create=True)


def with_sysctls(*pairs, **spec):
    listed = [{"name": name, "value": value} for name, value in pairs]
    return pod(securityContext={"sysctls": listed}, **spec)


def test_safe_sysctls_are_accepted():
    admit(
        with_sysctls(("net.ipv4.tcp_rmem", "1 2 3"), ("net/ipv4/tcp_syncookies", "0")), create=True
    )
    admit(with_sysctls(("kernel.shm_rmid_forced", "1"), hostNetwork=True), create=True)


@pytest.mark.parametrize(
    ("pairs", "spec", "path", "part"),
    [
        ([("vm.swappiness", "1")], {}, "[0].name", "'vm.swappiness' is not one of"),
        ([("net.ipv4.ip_forward", "1")], {"hostNetwork": True}, "[0].name", "with hostNetwork"),
        ([("net.ipv4.tcp_rmem", "1")], {"hostNetwork": True}, "[0].name", "with hostNetwork"),
        ([("net.ipv4.ping_group_range", "1")], {}, "[0].value", "two numbers"),
        ([("net.ipv4.tcp_syncookies", "on")], {}, "[0].value", "a number"),
        ([("net.ipv4.tcp_rmem", "1"), ("net/ipv4/tcp_rmem", "2")], {}, "[1].name", "twice"),
    ],
)
def test_other_sysctls_are_refused(pairs, spec, path, part):
    one_refusal(with_sysctls(*pairs, **spec), f"spec.securityContext.sysctls{path}", part)


def test_a_pod_shares_processes_with_its_host_or_among_its_containers():
    both = pod(hostPID=True, shareProcessNamespace=True)
    one_refusal(both, "spec.shareProcessNamespace", "with hostPID")


def test_other_spellings_of_security_settings_are_stored_as_the_usual_ones():
    said = {
        "capabilities": {"add": ["CAP_NET_ADMIN", "net_raw"], "drop": ["all", "cap_mknod"]},
        "seLinuxOptions": {},
    }
    doc = pod(container(securityContext=said), securityContext={"seLinuxOptions": {}})
    usual = {"capabilities": {"add": ["NET_ADMIN", "NET_RAW"], "drop": ["ALL", "MKNOD"]}}
    assert admit(doc, create=True) == admit(pod(container(securityContext=usual)), create=True)


def test_no_spelling_hides_sys_admin():
    said = {"allowPrivilegeEscalation": False, "capabilities": {"add": ["cap_sys_admin"]}}
    at = f"{C}.securityContext"
    one_refusal(pod(container(securityContext=said)), f"{at}.allowPrivilegeEscalation", "SYS_ADMIN")


def test_an_selinux_label_is_not_stored_so_it_opens_nothing():
    said = {"seLinuxOptions": {"type": "spc_t"}, "runAsUser": 1}
    plain = pod(container(securityContext={"runAsUser": 1}))
    assert admit(pod(container(securityContext=said)), create=True) == admit(plain, create=True)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("appArmorProfile", {"type": "RuntimeDefault"}),
        ("appArmorProfile", {"type": "Localhost", "localhostProfile": "strict"}),
        ("supplementalGroupsPolicy", "Strict"),
        ("seLinuxOptions", "spc_t"),
    ],
)
def test_a_protection_that_would_be_lost_is_refused(name, value):
    one_refusal(pod(securityContext={name: value}), f"spec.securityContext.{name}", name)
