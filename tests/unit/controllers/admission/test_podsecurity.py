"""Pod Security Standards, in the words of Kubernetes' own admission."""

from __future__ import annotations

import pytest

from edgek.controllers.admission.steps.podsecurity import ENFORCE, VERSION, violations
from tests.support.pods.podman_rig import IMAGE, make_pod

GOOD = {
    "allowPrivilegeEscalation": False, "runAsNonRoot": True, "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}  # fmt: skip
RESTRICTED, BASELINE = {ENFORCE: "restricted"}, {ENFORCE: "baseline"}


def found(labels, context=None, **spec):
    container = {} if context is None else {"securityContext": context}
    return violations(labels, make_pod(container=container, **spec).spec)


def test_a_plain_pod_in_a_restricted_namespace():
    assert found(RESTRICTED) == (
        'violates PodSecurity "restricted:latest": '
        'allowPrivilegeEscalation != false (container "main" must set '
        "securityContext.allowPrivilegeEscalation=false), "
        'unrestricted capabilities (container "main" must set '
        'securityContext.capabilities.drop=["ALL"]), '
        'runAsNonRoot != true (pod or container "main" must set '
        "securityContext.runAsNonRoot=true), "
        'seccompProfile (pod or container "main" must set securityContext.seccompProfile.type '
        'to "RuntimeDefault" or "Localhost")'
    )


def test_what_keeps_the_rules():
    assert found(RESTRICTED, GOOD) == ""
    whole = {"runAsNonRoot": True, "seccompProfile": {"type": "Localhost", "localhostProfile": "a"}}
    own = {k: GOOD[k] for k in ("allowPrivilegeEscalation", "capabilities")}
    assert found(RESTRICTED, own, securityContext=whole) == ""
    for labels in ({}, {ENFORCE: "privileged"}, {ENFORCE: "nonsense"}, BASELINE):
        assert found(labels) == ""


def test_a_debugger_is_held_to_the_rules_too():
    debugger = {"name": "d", "image": IMAGE, "securityContext": {"privileged": True}}
    assert "privileged" in found(BASELINE, ephemeralContainers=[debugger])


@pytest.mark.parametrize(
    ("context", "words"),
    [
        ({"privileged": True}, 'privileged (container "main" must not set'),
        ({"runAsUser": 0}, 'runAsUser=0 (container "main" must not set runAsUser=0)'),
        ({"runAsNonRoot": False}, 'container "main" must not set securityContext.runAsNonRoot=fal'),
        (
            {"capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE", "NET_RAW"]}},
            'container "main" must not include "NET_RAW" in securityContext.capabilities.add',
        ),
        (
            {"seccompProfile": {"type": "Unconfined"}},
            'seccompProfile (container "main" must not set securityContext.seccompProfile.type to',
        ),
    ],
)
def test_what_breaks_them(context, words):
    assert words in found(RESTRICTED, {**GOOD, **context})


def test_baseline_and_names_of_several():
    other = {"name": "init", "image": IMAGE, "securityContext": {"privileged": True}}
    volumes = [{"name": "v", "hostPath": {"path": "/"}}]
    said = found(BASELINE, {"privileged": True}, initContainers=[other], volumes=volumes)
    assert said == (
        'violates PodSecurity "baseline:latest": hostPath volumes (volume "v"), '
        'privileged (containers "init", "main" must not set securityContext.privileged=true)'
    )
    assert '"baseline:v1.33"' in found({**BASELINE, VERSION: "v1.33"}, {"privileged": True})


def test_only_the_restricted_standard_refuses_nfs():
    volumes = [{"name": "v", "nfs": {"server": "nas", "path": "/"}}]
    assert not found(BASELINE, {}, volumes=volumes)
    assert 'volume "v" uses restricted volume type "nfs"' in found(RESTRICTED, {}, volumes=volumes)


def test_ports_of_the_host():
    port = {"ports": [{"containerPort": 80, "hostPort": 8080}]}
    said = violations(BASELINE, make_pod(container=port).spec)
    assert 'hostPort (container "main" uses hostPort 8080)' in said
    assert "host namespaces (hostNetwork=true)" in found(BASELINE, hostNetwork=True)


def test_the_hosts_network():
    said = violations(BASELINE, make_pod(hostNetwork=True).spec)
    assert said.count("host namespaces (hostNetwork=true)") == 1
    assert "(hostNetwork=true, hostPID=true)" in found(BASELINE, hostNetwork=True, hostPID=True)


def test_capabilities_are_judged_whatever_their_spelling():
    for name in ("CAP_SYS_ADMIN", "sys_admin", "all", "CAP_ALL"):
        assert "must not include" in found(BASELINE, {"capabilities": {"add": [name]}})
    lower = {"capabilities": {"drop": ["all"], "add": ["CAP_NET_BIND_SERVICE"]}}
    assert found(RESTRICTED, GOOD | lower) == ""


@pytest.mark.parametrize("labels", [BASELINE, RESTRICTED])
def test_an_unsafe_sysctl_is_forbidden(labels):
    def with_sysctl(name):
        return found(labels, GOOD, securityContext={"sysctls": [{"name": name, "value": "1"}]})

    assert "forbidden sysctls (net/ipv4/ip_forward)" in with_sysctl("net/ipv4/ip_forward")
    assert with_sysctl("net.ipv4.tcp_syncookies") == ""
